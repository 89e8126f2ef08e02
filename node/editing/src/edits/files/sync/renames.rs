//! A directory that has a new name takes over the records of its former one. Without them it could not tell its own
//! edits from manual changes, and would keep what its files have removed.

use pennon_client::api;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::AppliedFile;
use serde_json::json;

use super::{Planner, has_key};
use crate::edits::{EditError, invalid};
use crate::present::named;

pub(super) fn former_name(request: &api::SyncRequest) -> Result<Option<&str>, EditError> {
    let Some(name) = request.was.as_deref() else {
        return Ok(None);
    };
    AppliedFile::check_name(name).map_err(invalid)?;
    if request.directory == AppliedFile::SHARED {
        return Err(invalid("was is only for a named directory"));
    }
    Ok((name != request.directory).then_some(name))
}

impl Planner<'_> {
    /// Finds the directory that this one seems to continue, if this is the first run under its name.
    pub(super) fn note_resemblance(&mut self, request: &api::SyncRequest) {
        let view = self.view;
        let directory = request.directory.as_str();
        // A former name without records is mistyped, or was given for another cluster.
        let has_former = self
            .was
            .is_some_and(|name| view.applied_by(name).next().is_some());
        if has_former || self.has_records(directory) {
            return;
        }
        let mut others = view.directories();
        others.retain(|name| *name != AppliedFile::SHARED);
        for name in others {
            let owns = |object: &ObjectId| {
                let record = view.applied_file(name, object);
                record.is_some_and(|record| record.owns())
            };
            if 2 * self.files.keys().filter(|object| owns(object)).count() <= self.files.len() {
                continue;
            }
            // Two directories may have the same files on purpose. While all agree, nothing can be lost.
            let has_removed_file = request.project.is_none()
                && view.applied_by(name).any(|object| {
                    has_key(request, object.key())
                        && !self.files.contains_key(&object)
                        && self.caller.may_see(&object)
                        && owns(&object)
                });
            if has_removed_file || !self.merges.is_empty() {
                self.plan.resembles = Some(name.into());
                return;
            }
            self.plan.notes.push(format!(
                "the directory {name} has these files too; \
                 if it no longer exists, because this is its new name, \
                 add it as \"was\" to pennon.json"
            ));
        }
    }

    /// Moves the former name's records of the objects that this run leaves as they are, such as those without a file.
    pub(super) fn move_other_records(&self, request: &api::SyncRequest) -> Vec<api::Change> {
        let Some(former) = self.was else {
            return Vec::new();
        };
        let mut changes = Vec::new();
        for object in self.view.applied_by(former) {
            // Recording a file takes over no placeholder, so that goes here too.
            let is_taken_over = self.files.contains_key(&object)
                && self.view.applied_file(former, &object).is_some();
            let is_other = has_key(request, object.key()) && !is_taken_over;
            if !is_other || !self.caller.may_see(&object) || !self.may_record(&object) {
                continue;
            }
            let old = AppliedFile::id(former, &object);
            // A record without a value is true only until its object is written, which rewrites it.
            let version = self.view.object(&old).map(|found| found.version);
            changes.push(api::Change::new(named(&old), None, version));
            let records = self.records(&object, 0);
            if let (None, Some(record)) = (&records.own, records.established()) {
                let new = AppliedFile::id(&request.directory, &object);
                changes.push(api::Change::new(named(&new), Some(json!(record)), None));
            }
        }
        changes
    }
}
