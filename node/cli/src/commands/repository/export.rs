//! What changed in the cluster, brought into the files.
//!
//! What must hold: what somebody wrote into a file stays, field by field, and what was changed in the cluster by hand comes in
//! beside it; where both changed the same field the file stays and says so. Only what the cluster is known to have
//! deleted loses its file: what a token may not see is not gone. A file knows a version only when everything
//! that happened up to it is in the file, or was left out in favour of what somebody wrote there.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_editing::edits::files::{Applier, Past};
use pennon_editing::visibility;
use pennon_evaluator::document::{Document, Flag};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Value, json};

use super::cluster::{Cluster, Held, past_of};
use super::files::{Exported, File, Files, Step, write};
use super::{ASKED_MAX, mirror, records};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{Paint, SHOWN_MAX, counted, shown};
use crate::remote::connection::CliContext;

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
pub(super) async fn export_to(
    context: &CliContext,
    root: &Path,
    name: Option<String>,
    projects: Option<Vec<String>>,
    force: bool,
) -> Result<(), Failure> {
    let mut files = Files::before_export(root)?;
    let mut cluster = Cluster::read(context, &files).await?;
    cluster.leave_out_previews(&files);
    cluster.spell_out_visibility();
    if let Some(name) = name {
        rename(context, &mut files.exported, name).await?;
    }
    let name = files.exported.name.clone();
    if files.objects.is_empty() {
        files.exported.first_name.clone_from(&name);
    }
    if let Some(mut projects) = projects {
        projects.retain(|name| !name.is_empty());
        cluster.check_projects(&projects)?;
        files.exported.projects = projects;
    }
    cluster.leave_out_other_projects(&files);
    if !files.objects.is_empty() && records::has_any(context, mirror::NAME).await? {
        return report(
            context,
            root,
            &mirror::export(root, &files, &cluster, force)?,
            &[],
        );
    }
    let other = files
        .exported
        .cluster
        .clone()
        .filter(|known| *known != cluster.id);
    // A cluster that has the directory's records continues the one that it was exported from, as after a restore.
    let continues = match (&other, &name) {
        (Some(_), Some(name)) => records::has_any(context, name).await?,
        _ => false,
    };
    let foreign = other.is_some() && !continues;
    if let Some(known) = other.filter(|_| foreign && !force) {
        return Err(of_another(root, &known, &cluster.id));
    }
    if continues {
        files.objects.values_mut().for_each(|file| file.version = 0);
    }
    // A new export takes everything, and so does one that continues it.
    let is_update = !files.objects.is_empty() && !files.exported.is_unfinished && !foreign;
    let mut owned = match name.as_deref().filter(|_| is_update) {
        Some(name) => records::owned_without_file(context, &cluster, &files, name).await?,
        None => BTreeMap::new(),
    };
    // The removal of a file is an edit like any other.
    owned.retain(|_, is_own| !*is_own || !force);
    let new = cluster
        .objects
        .keys()
        .filter(|object| !files.objects.contains_key(object) && !owned.contains_key(object));
    let objects = files.objects.keys().chain(new);
    let fates = stream::iter(objects).map(async |object| {
        let (file, held) = (files.objects.get(object), cluster.objects.get(object));
        let fate = match (foreign, held) {
            (true, None) => (Step::Remove, Word::Nothing),
            _ => fate(context, &cluster, &files.exported, object, file, force).await?,
        };
        Ok::<_, Failure>((object.clone(), fate))
    });
    let mut fates = fates.buffered(ASKED_MAX);
    let (mut steps, mut words) = (BTreeMap::new(), Vec::new());
    while let Some((object, (step, word))) = fates.try_next().await? {
        words.extend((word != Word::Nothing).then(|| (object.to_string(), word)));
        // A version of the other cluster could lift a kill switch of this one.
        let step = if continues && step == Step::Stay && files.objects.contains_key(&object) {
            Step::Know(0)
        } else {
            step
        };
        steps.extend((step != Step::Stay).then_some((object, step)));
    }
    drop(fates);
    let (removed, others): (Vec<_>, Vec<_>) = owned.iter().partition(|(_, is_own)| **is_own);
    words.extend(
        removed
            .iter()
            .map(|(object, _)| (object.to_string(), Word::Own)),
    );
    if !others.is_empty() {
        let count = counted(others.len(), "object");
        let names = super::disables::names(others.iter().map(|(object, _)| *object));
        context.terminal.note(format!(
            "note: left out, because other directories own them: {count} ({names})"
        ));
    }
    drop(cluster.objects);
    let from = Exported {
        cluster: Some(cluster.id),
        is_unfinished: false,
        ..files.exported.clone()
    };
    write(root, &files, &steps, &from)?;
    for (policy, record) in &cluster.kill_switches {
        if steps.contains_key(policy) {
            let text = format!(
                "note: an edit of its file can now enable the {policy}, which was {record}"
            );
            context.terminal.note(shown(&text));
        }
    }
    report(context, root, &steps, &words)
}

/// A directory that gets another name may be a copy for another team, so it takes over no records by itself.
async fn rename(
    context: &CliContext,
    exported: &mut Exported,
    name: String,
) -> Result<(), Failure> {
    if let Some(old) = exported.name.as_ref().filter(|old| **old != name)
        && exported.former_name.name().is_none()
        && records::has_any(context, old).await?
    {
        context.terminal.note(format!(
            r#"note: if this renames {old}, add "was": "{old}" to pennon.json"#
        ));
    }
    exported.name = Some(name);
    Ok(())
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
    context: &CliContext,
    cluster: &Cluster,
    exported: &Exported,
    object: &ObjectId,
    file: Option<&File>,
    force: bool,
) -> Result<(Step, Word), Failure> {
    let saved = |held: &Held| Step::Save(held.value.clone(), cluster.file_version(object, held));
    let past = async |file: &File| {
        let applier = records::applier(context, cluster, exported, object, file.version).await?;
        past_of(context, object, file.version, applier).await
    };
    let (file, held) = match (file, cluster.objects.get(object)) {
        (Some(file), Some(held)) => (file, held),
        (Some(file), None) => return gone(past(file).await, file, force),
        (None, held) => return Ok((held.map_or(Step::Stay, saved), Word::Nothing)),
    };
    let version = cluster.file_version(object, held);
    if matches!(object.kind(), Kind::Flag | Kind::Retention) && file.value != held.value {
        let mut completed = file.value.value();
        pennon_editing::omitted::complete(object.kind(), &mut completed, &held.value.value());
        if completed == held.value.value() {
            return Ok((saved(held), Word::Nothing));
        }
    }
    match (file.value == held.value, file.version == version) {
        (true, true) => return Ok((Step::Stay, Word::Nothing)),
        // The file now knows a kill switch, so it counts as written.
        (true, false) if version > held.version => return Ok((saved(held), Word::Nothing)),
        (true, false)
            if file.version == 0 && has_lost_creation(context, cluster, object).await? =>
        {
            return Ok((saved(held), Word::Nothing));
        }
        (true, false) => return Ok((Step::Know(version), Word::Nothing)),
        _ if force => return Ok((saved(held), Word::Nothing)),
        (false, true) => return Ok((Step::Stay, Word::Own)),
        (false, false) => {}
    }
    let flag = cluster.objects.get(&ObjectId::flag(object.key_arc()));
    let flag = flag.and_then(|flag| Flag::from_json(&flag.value.value()).ok());
    let off_variant = flag.map(|flag| flag.off_variant);
    let mut past = past(file).await?.with_off_variant(off_variant);
    // What came after it was read is for the next time.
    past.changes
        .retain(|change| change.version.get() <= held.version);
    let (mine, theirs) = (file.value.value(), held.value.value());
    let merged = past.merge(object, &mine, file.version > 0, &theirs);
    // With the new version, an edit that the author made before a kill switch would lift it.
    let is_newer = cluster
        .kill_switches
        .get(object)
        .is_some_and(|record| record.version > file.version);
    if merged.has_conflict() || is_newer && merged.value["enabled"] == true {
        return Ok((Step::Stay, Word::Both));
    }
    let merged = merged.value;
    let word = match merged == theirs {
        true => Word::Nothing,
        false => Word::Own,
    };
    let step = match merged == mine {
        true => Step::Know(version),
        false => Step::Save(merged.into(), version),
    };
    Ok((step, word))
}

/// A file without a version stays as it was written, for as long as the history can say what it began as.
async fn has_lost_creation(
    context: &CliContext,
    cluster: &Cluster,
    object: &ObjectId,
) -> Result<bool, Failure> {
    // This saves a request for each file where the history has its default size.
    if !cluster.objects.contains_key(&ObjectId::setting(
        pennon_evaluator::Setting::History.as_str(),
    )) {
        return Ok(false);
    }
    let past = past_of(context, object, 0, Applier::default()).await?;
    Ok(past
        .changes
        .last()
        .is_none_or(|oldest| oldest.previous_version.is_some()))
}

/// What becomes of the file of an object that the cluster does not have, or does not show.
fn gone(past: Result<Past, Failure>, file: &File, force: bool) -> Result<(Step, Word), Failure> {
    let past = match past {
        // Whatever is there, this token may not see it.
        Err(failure) if failure.exit() == Exit::Denied => return Ok((Step::Stay, Word::Own)),
        past => past?,
    };
    let mine = file.value.value();
    let was_stored = past.changes.iter().any(|change| {
        change
            .before
            .value()
            .is_some_and(|stored| visibility::is_file_of(&mine, stored))
    });
    Ok(match past.changes.first() {
        _ if past.recorded() == Some(&mine) => (Step::Remove, Word::Nothing),
        _ if past.recorded() == Some(&Value::Null) && !force => (Step::Stay, Word::Own),
        None if past.is_whole => (Step::Stay, Word::Own),
        Some(_) if force || was_stored => (Step::Remove, Word::Nothing),
        _ => (Step::Stay, Word::Both),
    })
}

fn report(
    context: &CliContext,
    root: &Path,
    steps: &BTreeMap<ObjectId, Step>,
    words: &[(String, Word)],
) -> Result<(), Failure> {
    let terminal = &context.terminal;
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
    Err(failure
        .hint(super::SETTLE)
        .hint("To discard all unapplied edits: pennon export --force."))
}
