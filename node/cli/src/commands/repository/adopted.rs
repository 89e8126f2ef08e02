//! Records where the files have adopted a manual change.
//!
//! Nothing differs there, so `apply` has nothing to write. But without a trace in the history, a later commit that goes
//! back to the exported value would look like no edit at all.

use std::collections::BTreeMap;

use pennon_client::api::{Change, ChangesWritten, WriteOperation, ops};
use pennon_editing::edits::files::{Past, is_applied};
use pennon_editing::present::named;
use pennon_evaluator::Version;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::legacy::origin::APPLIED_REASON;
use pennon_raft_store::values::AppliedFile;
use serde_json::json;

use super::cluster::Held;
use super::records;
use crate::commands::change_sets::Write;
use crate::output::terminal::shown;
use crate::remote::connection::Asking;
use crate::remote::documents::id_of;
use pennon_editing::compact::Compact;

/// Each line of a change set stores all of its marks.
const MARKS_MAX: usize = 100;
/// The next run records the rest.
const CHANGE_SETS_MAX: usize = 10;

/// The objects that were changed by hand since their files were exported.
#[derive(Default)]
pub(super) struct Adopted(BTreeMap<ObjectId, Watched>);

struct Watched {
    file: Compact,
    past: Past,
    /// Before this run.
    before: Compact,
    now: Held,
}

impl Adopted {
    pub(super) fn watch(&mut self, object: &ObjectId, file: &Compact, held: &Held, past: Past) {
        if past.changes.iter().any(|line| !is_applied(&line.origin)) {
            let watched = Watched {
                file: file.clone(),
                past,
                before: held.value.clone(),
                now: held.clone(),
            };
            self.0.insert(object.clone(), watched);
        }
    }

    /// Follows what this run writes.
    pub(super) fn note_written<'a>(
        &mut self,
        writes: impl Iterator<Item = Write<'a>>,
        written: &ChangesWritten,
    ) {
        for write in writes {
            if let (Some(watched), Some(value)) = (self.0.get_mut(write.object), write.after) {
                watched.now.value = value;
            }
        }
        for result in &written.results {
            if let Some(watched) = id_of(&result.object)
                .ok()
                .and_then(|object| self.0.get_mut(&object))
            {
                watched.now.version = result.version.get();
            }
        }
    }

    /// Writes each such object again, unchanged. That needs no approval.
    pub(super) async fn record(&self, asking: &Asking) {
        let mut sets: Vec<(Vec<Change>, Vec<String>)> = Vec::new();
        for (
            object,
            Watched {
                file,
                past,
                before,
                now,
            },
        ) in &self.0
        {
            let value = now.value.value();
            let mut marks = past.agreed(object, &file.value(), [&before.value(), &value]);
            if marks.is_empty() {
                continue;
            }
            marks.truncate(MARKS_MAX);
            if sets
                .last()
                .is_none_or(|(_, all)| all.len() + marks.len() > MARKS_MAX)
            {
                sets.push(Default::default());
            }
            if let Some((changes, all)) = sets.last_mut() {
                changes.push(Change::new(
                    named(object),
                    Some(value),
                    Version::new(now.version),
                ));
                // A write from files without its record would invalidate that. An older node has none, and says so.
                if let Ok(Some(record)) = records::find(asking, AppliedFile::SHARED, object).await {
                    let id = AppliedFile::id(AppliedFile::SHARED, object);
                    changes.push(Change::new(named(&id), Some(json!(record)), None));
                }
                all.extend(marks.iter().map(u32::to_string));
            }
        }
        let reason = format!("{APPLIED_REASON}: they now include a manual change");
        for (changes, marks) in sets.iter().take(CHANGE_SETS_MAX) {
            let post = ops::PostChanges::new(&json!(changes)).agreed(&*marks.join(","));
            if let Err(failure) = asking.call(post.applies_files(true).reason(&*reason)).await {
                let why = shown(&failure.refusal().detail);
                asking.terminal.note(format!(
                    "warning: could not record that the files include a manual change, \
                     so undoing it there would count as drift; run pennon export: {why}"
                ));
            }
        }
    }
}
