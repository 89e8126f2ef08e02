//! What changed in the cluster, brought into the files.
//!
//! What must hold: what somebody wrote into a file stays, field by field, and what was changed in the cluster by hand comes in
//! beside it; where both changed the same field the file stays and says so. Only what the cluster is known to have
//! deleted loses its file: what a token may not see is not gone. A file knows a version only when everything
//! that happened up to it is in the file, or was left out in favour of what somebody wrote there.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_raft_store::command::ObjectId;
use serde_json::{Map, Value, json};

use super::ASKED_MAX;
use super::cluster::{Cluster, Held, Past};
use super::files::{Exported, File, Files, Step, write};
use super::plan::{by_hand, differing};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{Paint, SHOWN_MAX, counted, shown};
use crate::remote::connection::Asking;

/// What there is to say of a file that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Word {
    Nothing,
    /// It says something that is not in the cluster.
    Own,
    /// So it does, and of the same the cluster says something new.
    Both,
}

/// Makes a directory say what a cluster has.
pub(super) async fn export_to(asking: &Asking, root: &Path, force: bool) -> Result<(), Failure> {
    let files = Files::before_export(root)?;
    let cluster = Cluster::read(asking, &files).await?;
    let known = files.exported.as_ref().map(|from| from.cluster.as_str());
    let foreign = known.is_some_and(|known| known != cluster.id);
    if foreign && !force {
        return Err(of_another(root, known.unwrap_or_default(), &cluster.id));
    }
    let new = cluster
        .objects
        .keys()
        .filter(|object| !files.objects.contains_key(object));
    let objects = files.objects.keys().chain(new);
    let fates = stream::iter(objects).map(async |object| {
        let (file, held) = (files.objects.get(object), cluster.objects.get(object));
        let fate = match (foreign, held) {
            (true, None) => (Step::Remove, Word::Nothing),
            _ => fate(asking, object, file, held, force).await?,
        };
        Ok::<_, Failure>((object.clone(), fate))
    });
    let mut fates = fates.buffered(ASKED_MAX);
    let (mut steps, mut words) = (BTreeMap::new(), Vec::new());
    while let Some((object, (step, word))) = fates.try_next().await? {
        words.extend((word != Word::Nothing).then(|| (object.to_string(), word)));
        steps.extend((step != Step::Stay).then_some((object, step)));
    }
    drop(fates);
    drop(cluster.objects);
    let from = Exported {
        cluster: cluster.id,
        is_whole: true,
    };
    write(root, &files, &steps, &from)?;
    report(asking, root, &steps, &words)
}

fn of_another(root: &Path, known: &str, this: &str) -> Failure {
    let root = root.display();
    let text = format!("{root} is an export of cluster {known}, but this cluster is {this}");
    Failure::new(Exit::Conflict, text)
        .hint(format!(
            "To compare it with this cluster: pennon diff -f {root}. To import it: pennon apply."
        ))
        .hint(
            "To overwrite it, use --force. This deletes the files of objects \
                     that this cluster does not have.",
        )
}

async fn fate(
    asking: &Asking,
    object: &ObjectId,
    file: Option<&File>,
    held: Option<&Held>,
    force: bool,
) -> Result<(Step, Word), Failure> {
    let saved = |held: &Held| Step::Save(held.value.clone(), held.version);
    let (file, held) = match (file, held) {
        (Some(file), Some(held)) => (file, held),
        (Some(file), None) => return gone(asking, object, file, force).await,
        (None, held) => return Ok((held.map_or(Step::Stay, saved), Word::Nothing)),
    };
    match (file.value == held.value, file.version == held.version) {
        (true, true) => return Ok((Step::Stay, Word::Nothing)),
        (true, false) => return Ok((Step::Know(held.version), Word::Nothing)),
        _ if force => return Ok((saved(held), Word::Nothing)),
        (false, true) => return Ok((Step::Stay, Word::Own)),
        (false, false) => {}
    }
    let mut past = Past::of(asking, object, file.version).await?;
    // What came after it was read is for the next time.
    past.changes
        .retain(|(change, _)| change.version.get() <= held.version);
    // With a hole in the history nobody knows what came from files.
    let known = past.is_whole.then(|| past.said_by_files());
    let (mine, theirs) = (file.value.value(), held.value.value());
    let (merged, both) = merged(&mine, &theirs, known.as_ref());
    // A switch that was flipped there and back is as it was, and still somebody flipped it.
    if both || !by_hand(Some(&theirs), Some(&merged), &past).is_empty() {
        return Ok((Step::Stay, Word::Both));
    }
    let word = match merged == theirs {
        true => Word::Nothing,
        false => Word::Own,
    };
    let step = match merged == mine {
        true => Step::Know(held.version),
        false => Step::Save(merged.into(), held.version),
    };
    Ok((step, word))
}

/// What becomes of the file of an object that the cluster does not have, or does not show.
async fn gone(
    asking: &Asking,
    object: &ObjectId,
    file: &File,
    force: bool,
) -> Result<(Step, Word), Failure> {
    let past = match Past::of(asking, object, file.version).await {
        // Whatever is there, this token may not see it.
        Err(failure) if failure.exit() == Exit::Denied => return Ok((Step::Stay, Word::Own)),
        past => past?,
    };
    Ok(match past.changes.first() {
        None if past.is_whole => (Step::Stay, Word::Own),
        Some((deleted, _)) if force || deleted.before.value() == Some(&file.value.value()) => {
            (Step::Remove, Word::Nothing)
        }
        _ => (Step::Stay, Word::Both),
    })
}

/// What a file says once it has what was changed in the cluster; and whether both changed the same field, which the
/// file keeps. `known` is what files said last that was in the cluster, too.
fn merged(file: &Value, held: &Value, known: Option<&Map<String, Value>>) -> (Value, bool) {
    let (Value::Object(mine), Value::Object(theirs), Some(known)) = (file, held, known) else {
        return (file.clone(), true);
    };
    let (mut merged, mut both) = (mine.clone(), false);
    for field in differing(Some(file), Some(held)) {
        let (was, is) = (known.get(&field), theirs.get(&field));
        if was == mine.get(&field) {
            match is {
                Some(value) => merged.insert(field, value.clone()),
                None => merged.shift_remove(&field),
            };
        } else if was != is {
            both = true;
        }
    }
    (Value::Object(merged), both)
}

fn report(
    asking: &Asking,
    root: &Path,
    steps: &BTreeMap<ObjectId, Step>,
    words: &[(String, Word)],
) -> Result<(), Failure> {
    let terminal = &asking.terminal;
    let done = |wanted: fn(&Step) -> bool| -> Vec<String> {
        let done = steps.iter().filter(|(_, step)| wanted(step));
        done.map(|(object, _)| object.to_string()).collect()
    };
    let written = done(|step| matches!(step, Step::Save(..)));
    let removed = done(|step| *step == Step::Remove);
    let said = |wanted: Word| -> Vec<String> {
        let of = words.iter().filter(|(_, word)| *word == wanted);
        of.map(|(object, _)| object.clone()).collect()
    };
    let (own, both) = (said(Word::Own), said(Word::Both));
    if terminal.is_table() {
        for (word, paint, objects) in [
            ("write", Paint::Good, &written),
            ("remove", Paint::Bad, &removed),
            ("not applied yet", Paint::Warn, &own),
        ] {
            for object in objects.iter().take(SHOWN_MAX) {
                terminal.line(format!("{} {}", terminal.paint(word, paint), shown(object)))?;
            }
            terminal.more(objects.len())?;
        }
        terminal.line(format!(
            "{}: {} written, {} removed",
            root.display(),
            counted(written.len(), "file"),
            removed.len()
        ))?;
    } else {
        terminal.value(&json!({
            "written": written, "removed": removed, "not_applied": own,
                "changed_on_both_sides": both,
        }))?;
    }
    if both.is_empty() {
        return Ok(());
    }
    let text =
        "these objects changed both in the cluster and locally; their files were not modified";
    let mut failure = Failure::new(Exit::Conflict, text);
    for object in both.iter().take(SHOWN_MAX) {
        failure = failure.hint(object);
    }
    Err(failure.hint(
        "Review them with pennon diff. To keep the local values: \
         pennon apply --force. To keep the cluster's: pennon export --force, which \
         overwrites all files.",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changed_there_comes_in_beside_what_was_written_here() {
        let merged =
            |here: &Value, there: &Value, known: &Value| merged(here, there, known.as_object());
        let known = json!({"enabled": true, "rules": 1, "note": "x"});
        let here = json!({"enabled": true, "rules": 2, "note": "x"});
        let there = json!({"enabled": false, "rules": 1, "targets": []});
        let both = json!({"enabled": false, "rules": 2, "targets": []});
        assert_eq!(merged(&here, &there, &known), (both, false));
        let other = json!({"enabled": true, "rules": 3, "note": "x"});
        assert_eq!(merged(&here, &other, &known), (here.clone(), true));
        assert_eq!(merged(&here, &other, &Value::Null), (here.clone(), true));
    }

    #[test]
    fn what_came_from_files_since_is_known_too() {
        let value = |enabled: bool, rules: u64| json!({"enabled": enabled, "rules": rules});
        let change = |reason: &str, before: Value, value: Value| {
            let json = json!({"version": 1, "updated_at": "t", "updated_by": "ana",
                "reason": reason, "before": before, "value": value});
            (serde_json::from_value(json.clone()).unwrap(), json)
        };
        let past = Past {
            changes: vec![
                change("incident", value(true, 2), value(false, 2)),
                change("applied from files: x", value(false, 1), value(true, 2)),
            ],
            is_whole: true,
            began_as: Some(value(false, 1)),
        };
        let known = past.said_by_files();
        assert_eq!(Value::from(known.clone()), value(true, 2));
        // It is on by files, and somebody switched it off.
        assert_eq!(
            merged(&value(true, 2), &value(false, 2), Some(&known)),
            (value(false, 2), false)
        );
        // It was on by files, and somebody wrote that it is to be off.
        assert_eq!(
            merged(&value(false, 2), &value(true, 2), Some(&known)),
            (value(false, 2), false)
        );
    }
}
