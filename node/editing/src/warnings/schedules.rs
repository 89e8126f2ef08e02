//! The scheduled changes that will edit the same subjects as a write.
//!
//! Edits merge, so the end of a customer's trial still runs after they were removed by hand and added again.

use std::collections::BTreeSet;

use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, MemberEdit};
use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{PendingOp, PendingWrite};
use serde::Deserialize;

use super::ChangeSet;
use crate::present::{title, words};
use crate::{stored, subjects, time};

const NAMED_MAX: usize = 3;

impl ChangeSet<'_> {
    /// `after` says which changes survive the write; one that lapses has its own warning.
    pub(super) fn later_edits(&self, write: &RequestedWrite, after: &Machine) -> Vec<Warning> {
        let (view, object) = (self.before, &write.object);
        // A change with a time names all other schedules of its objects.
        let own = self.pending.and_then(|key| view.pending(key));
        if own.is_some_and(|change| change.at_ms.is_some()) {
            return Vec::new();
        }
        let mut found = Vec::new();
        let mut edited = None;
        for (key, change) in view.pending_on(object) {
            let stays = after.pending(key).is_some_and(|one| one.state.is_open());
            let is_visible = self.caller.may_see_pending(view, key); // I12
            let Some(at_ms) = change.at_ms.filter(|_| stays && is_visible) else {
                continue;
            };
            // Parsed only here, because few objects have a schedule.
            let edited = edited.get_or_insert_with(|| of_request(view, write));
            let writes = change.writes.iter();
            let writes = writes.filter(|one| one.object().as_ref() == Some(object));
            let later = writes.flat_map(|one| of_pending(object.kind(), one));
            let both = Vec::from_iter(later.filter(|subject| edited.contains(subject)));
            if !both.is_empty() {
                found.push(Code::PendingChange.warning(format!(
                    "pending change {key} ({}) is still scheduled for {}, and then decides for {}; \
                     cancel it if you no longer want that",
                    title::short(view, change),
                    time::in_words(at_ms),
                    words::some_of(
                        &Vec::from_iter(both.iter().map(|one| words::name(one).into_owned())),
                        NAMED_MAX
                    )
                )));
            }
        }
        found
    }
}

fn of_request(view: &Machine, write: &RequestedWrite) -> BTreeSet<String> {
    match &write.operation {
        Operation::Members(edit) => edit.ids.iter().cloned().collect(),
        Operation::Put(text) => {
            // The planner has accepted it.
            let value = serde_json::from_str(text).unwrap_or_default();
            let stored = stored::value(view, &write.object);
            subjects::changed(write.object.kind(), [&stored, &value])
        }
        _ => BTreeSet::new(),
    }
}

fn of_pending(kind: Kind, write: &PendingWrite) -> BTreeSet<String> {
    match write.op {
        PendingOp::Members => {
            let edit = MemberEdit::deserialize(&write.value);
            edit.into_iter().flat_map(|edit| edit.ids).collect()
        }
        PendingOp::Put => subjects::changed(kind, [&write.before, &write.value]),
        _ => BTreeSet::new(),
    }
}
