//! The whole source configuration at once: as a file, and back.
//!
//! A backup is made of one view, so it is one version, whichever node gives it (I3). A restore is a
//! change set of what differs, applied only onto the source configuration that it was found to differ from:
//! nothing that was written meanwhile is overwritten unseen, and versions rise as with any write (D1).
//! One that is sent again because its answer was lost gets that answer, whatever differs now (I9).
//!
//! What must hold: a backup that breaks off does not look like a whole one (the file ends with a
//! footer over all of it, and the connection is cut).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, HeaderValue};
use pennon_client::api;
use pennon_editing::restore::{self, Wanted};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Digest, Fault, Version, document, json_kind};
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::command::{Kind, ObjectId, Outcome, RequestId, WriteResult};
use pennon_raft_store::deduplication::Known;
use pennon_raft_store::exposures::{Loss, LossCause};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::Request;
use pennon_raft_store::raft::Blocking;
use tokio::sync::mpsc;

use super::write::{self, Submitted};
use super::{changes, losses, preview};
use crate::core::Core;
use crate::core::losses::default_limits;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug, named};
use crate::http::framework::read::{self, Consistency, Read};

/// What a backup is sent as.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.pennon.backup";

/// Pieces of a backup on their way at most; a piece is a block of the file.
const PIECES_MAX: usize = 4;

/// How often what differs is looked at anew when something was written meanwhile.
pub(super) const LOOKS_MAX: usize = 10;

/// Gives everything, with the history, as a file.
pub(crate) async fn backup(call: Call) -> Result<Answer, Problem> {
    let Read { view, decided } = read::global(&call, Consistency::Linearizable).await?;
    let core = call.core()?;
    let (sender, pieces) = mpsc::channel::<io::Result<Bytes>>(PIECES_MAX);
    let name = format!("attachment; filename=\"pennon-{}.backup\"", decided.version);
    let body = match core.blocking {
        // Nobody could read while it is written.
        Blocking::Inline => {
            let written = core.raft.backup(view, Vec::new()).await;
            let (bytes, _) = written.map_err(|why| Problem::internal(&why.to_string()))?;
            Body::from(bytes)
        }
        Blocking::Threads => {
            let (core, app) = (core.clone(), call.app.clone());
            tokio::spawn(async move {
                let out = Pieces(sender.clone());
                match core.raft.backup(view, out).await {
                    Ok(_) => app.metrics().backup_sent(core.replica.clock.unix_ms()),
                    Err(why) => {
                        tracing::warn!(%why, "backup interrupted");
                        let _ = sender.send(Err(why)).await;
                    }
                }
            });
            let pieces = stream::unfold(pieces, |mut pieces| async move {
                pieces.recv().await.map(|piece| (piece, pieces))
            });
            Body::from_stream(pieces.boxed())
        }
    };
    let answer = Answer::new(StatusCode::OK, MEDIA_TYPE, body)
        .decided(decided)
        .header(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(match HeaderValue::from_str(&name) {
        Ok(name) => answer.header(CONTENT_DISPOSITION, name),
        Err(_) => answer,
    })
}

/// Hands a thread's bytes to a connection.
struct Pieces(mpsc::Sender<io::Result<Bytes>>);

impl io::Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes the source configuration exactly what is in the body, or says what that would change.
pub(crate) async fn restore(call: Call) -> Result<Answer, Problem> {
    let mut wanted = changes::read_body(&call, objects).await?;
    let is_record = |object: &ObjectId, _: &mut Arc<str>| object.kind() == Kind::AppliedFile;
    let records = Arc::new(Wanted::from_iter(wanted.extract_if(.., is_record)));
    wanted.retain(|object, _| !object.kind().is_operational()); // They stay as they are now. (I12)
    let backed_up = Arc::new(wanted);
    let backup_version = call.version("backup_version")?;
    let onto = match call.param("onto").map(str::parse::<Digest>) {
        None => None,
        Some(Ok(digest)) => Some(digest),
        Some(Err(why)) => return Err(Problem::parameter("onto", why.to_string())),
    };
    let dry_run = call.param("dry_run") == Some("true");
    let core = &call.core()?.clone();
    let request = write::request_id(&call)?.filter(|_| !dry_run);
    let mut first_look = None;
    for _ in 0..LOOKS_MAX {
        let Read { view, decided } = read::global(&call, Consistency::Linearizable).await?;
        let began = *first_look.get_or_insert(view.version());
        let found = view.digest();
        let skipping = {
            let (view, backed_up, records) = (view.clone(), backed_up.clone(), records.clone());
            let defaults = default_limits(core);
            let history = core.raft.changes();
            core.compute(move || {
                let mut wanted = Wanted::clone(&backed_up);
                // A history that cannot be read must not stop a restore.
                let deleted = |object: &ObjectId| {
                    let deletion = history.as_of(object, view.version()).ok()??;
                    let last = history.replaced_by(&deletion).ok()??;
                    serde_json::from_str(&last.value?).ok()
                };
                let adapted =
                    restore::adapt(&view, &mut wanted, backup_version, defaults, &deleted);
                let recorded = restore::applied_files(&view, &records, &backed_up, &wanted);
                (Arc::new(wanted), adapted, recorded)
            })
        };
        let (wanted, adapted, recorded) = skipping.await.map_err(|why| Problem::internal(&why))?;
        let skipped = adapted.notes;
        let before = request.as_ref().and_then(|id| done_before(&view, id));
        let differing = match before {
            Some(results) => made(&results, &wanted),
            None if onto.is_some_and(|onto| onto != found) => {
                return Err(Problem::state_moved().decided(decided));
            }
            None => {
                let (view, wanted) = (view.clone(), wanted.clone());
                let look = core.compute(move || differences(&view, &wanted)).await;
                let mut differing = look.map_err(|why| Problem::internal(&why))?;
                differing.extend(adapted.cancellations);
                differing
            }
        };
        if dry_run || differing.is_empty() && recorded.is_empty() {
            let writes = Vec::from_iter(differing.iter().map(Difference::to_write));
            let mut warnings = Vec::from_iter(skipped);
            if !writes.is_empty() {
                let mut request = Request::new(writes, write::origin(&call)?);
                request.onto = Some(found);
                // A large restore must not find out halfway.
                losses::check(&call, &view, &request).await?;
                // The list of differences is of use even if the restore would be refused.
                warnings.extend(
                    match preview::summary(&call, view.clone(), request, preview::Extent::Warnings)
                        .await
                    {
                        Ok(preview) => preview.warnings,
                        Err(problem) => vec![Code::Validation.warning(format!(
                            "the restore would be refused: {}",
                            problem.detail()
                        ))],
                    },
                );
            }
            let notes = (None, warnings);
            let mut restored = restored(&view, onto, decided, &wanted, &differing, notes);
            // A caller that sends the restore in parts needs the values that are not the backup's.
            for (shown, one) in restored.objects.iter_mut().zip(&differing) {
                let adapted = one
                    .then
                    .as_ref()
                    .filter(|text| backed_up.get(&one.object) != Some(text));
                shown.value = adapted.and_then(|text| serde_json::from_str(text).ok());
            }
            return Ok(Answer::json(decided, json::text(&restored)));
        }
        if differing.iter().any(|one| is_disabled_after(one, began)) {
            return Err(Problem::state_moved().decided(decided));
        }
        let writes = differing
            .iter()
            .map(Difference::to_write)
            .chain(recorded)
            .collect();
        match write::submit_noting(&call, writes, Some(found), true, skipped).await {
            Ok(Submitted::Deferred(answer)) => return Ok(answer),
            Ok(Submitted::Done(done)) => {
                let (decided, made) = (done.decided, made(&done.results, &wanted));
                let notes = (done.delivery, done.warnings);
                let restored = restored(&view, onto, decided, &wanted, &made, notes);
                return Ok(Answer::json(decided, json::text(&restored)));
            }
            Err(problem) if problem.slug() == Slug::StateMoved && onto.is_none() => {}
            Err(problem) => return Err(problem),
        }
    }
    Err(Problem::state_moved())
}

/// Whether a kill switch may have passed the restore, which must not undo it by comparing again.
fn is_disabled_after(difference: &Difference, began: Version) -> bool {
    let mut now = difference.now.iter();
    difference.object.kind() == Kind::Policy
        && now.any(|(version, policy)| {
            *version > began && document::is_enabled(policy) == Some(false)
        })
}

/// Marks the results of the experiments that a restore has created, unless their events are still here.
pub(super) fn note_missing_events(core: &Core, results: &[WriteResult]) {
    let Ok(store) = core.exposures().store() else {
        return;
    };
    let created = results
        .iter()
        .filter(|one| one.object.kind() == Kind::Experiment && one.previous.is_none());
    for (environment, key) in
        created.filter_map(|one| Some((one.object.environment()?.as_str(), one.object.key())))
    {
        // The events of a deleted environment may not have been dropped yet.
        let is_kept = store.has_begun(environment, core.view().event_epoch(environment))
            && store
                .counts(environment, None)
                .iter()
                .any(|(counted, _)| counted.experiment.as_deref() == Some(key));
        if !is_kept {
            store.record_loss(
                &Loss::new(LossCause::Restore, 0, core.sharing.time_ms())
                    .only(environment, Some(key)),
            );
        }
    }
}

/// What a request did when it came before.
fn done_before(view: &MachineView, request: &RequestId) -> Option<Vec<WriteResult>> {
    match view.window().look_up(request) {
        Known::Repeat(first) => match &first.outcome {
            Outcome::Written { results, .. } => Some(results.clone()),
            Outcome::Refused { .. } => None,
        },
        Known::New | Known::Mismatch => None,
    }
}

/// What writes changed; the values that they replaced are left out.
fn made(results: &[WriteResult], wanted: &BTreeMap<ObjectId, Arc<str>>) -> Vec<Difference> {
    let is_listed = |kind: Kind| !kind.is_operational() || kind == Kind::Overlay;
    let made = results
        .iter()
        .filter(|result| is_listed(result.object.kind()))
        .map(|result| Difference {
            object: result.object.clone(),
            now: result.previous.map(|version| (version, "".into())),
            then: wanted.get(&result.object).cloned(),
        });
    made.collect()
}

fn restored(
    found: &MachineView,
    onto: Option<Digest>,
    decided: Decided,
    wanted: &BTreeMap<ObjectId, Arc<str>>,
    differing: &[Difference],
    (delivery, warnings): (Option<api::WriteDelivery>, Vec<Warning>),
) -> api::Restored {
    let op = |one: &Difference| match (&one.now, &one.then) {
        (None, _) => "create",
        (Some(_), Some(_)) => "change",
        (Some(_), None) => "delete",
    };
    let count = |word: &str| differing.iter().filter(|one| op(one) == word).count();
    let shown = differing.iter().map(|one| {
        build!(api::RestoredObject {
            object: named(&one.object),
            op: op(one).into(),
            version: one.now.as_ref().map(|(version, _)| *version)
        })
    });
    let (created, changed, deleted) = (count("create"), count("change"), count("delete"));
    build!(api::Restored {
        version: decided.version,
        onto: onto.unwrap_or_else(|| found.digest()).to_string(),
        created,
        changed,
        deleted,
        unchanged: wanted.len() - created - changed,
        tokens_kept: found.count(Kind::Token),
        objects: shown.collect(),
        delivery,
        warnings
    })
}

/// Reads `{"objects": [{kind, environment?, key, value}]}`.
fn objects(body: &str) -> Result<BTreeMap<ObjectId, Arc<str>>, Vec<Fault>> {
    let Some(mut fields) = changes::fields(body) else {
        let message = format!(
            "must be {{\"objects\": […]}}, not {}",
            json_kind(&changes::outline(body))
        );
        return Err(vec![Fault::new("", message)]);
    };
    let items = fields.remove("objects").map(|text| text.get());
    if let Some(name) = fields.keys().next() {
        let message = format!("unknown field {name:?}; allowed: objects");
        return Err(vec![Fault::new("", message)]);
    }
    match items.and_then(changes::items) {
        Some(items) if items.is_empty() => {
            let message = "must not be empty: everything would be deleted";
            Err(vec![Fault::new("/objects", message)])
        }
        Some(items) => changes::named_values("/objects", items),
        None => {
            let kind = items.map_or("nothing", |text| json_kind(&changes::outline(text)));
            let message = format!("must be a list of objects, not {kind}");
            Err(vec![Fault::new("/objects", message)])
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn objects(body: Value) -> Result<BTreeMap<ObjectId, Arc<str>>, Vec<Fault>> {
        super::objects(&body.to_string())
    }

    #[test]
    fn a_state_is_read_and_every_fault_in_it_named() {
        let read = objects(json!({"objects": [
            {"kind": "flag", "key": "a", "value": {"z": 1, "a": 2}},
            {"kind": "policy", "environment": "e", "key": "a", "value": {}},
        ]}));
        let read: Vec<_> = read.unwrap().into_iter().collect();
        assert_eq!(read[0], (ObjectId::flag("a"), r#"{"z":1,"a":2}"#.into()));
        let pointers = |body: Value| -> Vec<String> {
            let faults = objects(body).unwrap_err().into_iter();
            faults.map(|fault| fault.pointer).collect()
        };
        assert_eq!(pointers(json!([])), [""]);
        assert_eq!(pointers(json!({"objects": [], "more": 1})), [""]);
        assert_eq!(pointers(json!({"objects": {}})), ["/objects"]);
        assert_eq!(pointers(json!({"objects": []})), ["/objects"]);
        let twice = json!({"kind": "flag", "key": "a", "value": {}});
        let body = json!({"objects": [
            twice, twice, 7, {"kind": "flag", "key": "b"}, {"kind": "flag", "key": "b", "value": 1, "op": "put"},
        ]});
        let expected = [
            "/objects/1",
            "/objects/2",
            "/objects/3/value",
            "/objects/4/op",
        ];
        assert_eq!(pointers(body), expected);
    }
}
