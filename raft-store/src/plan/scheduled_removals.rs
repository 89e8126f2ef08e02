//! A later edit of a subject takes it out of a scheduled removal, so a customer who buys keeps what their trial had.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Document, Policy, Segment};
use pennon_evaluator::{MemberAction, MemberEdit};
use serde::Deserialize;
use serde_json::{Value, json};

use super::approvals::parsed;
use super::flag_of;
use super::pending::Transition;
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::request::{Operation, RequestedWrite};
use crate::model::values::{PendingChange, PendingOp, PendingState, PendingWrite};

/// How many subjects the timeline names.
const NAMED_MAX: usize = 3;

type Subjects = BTreeSet<String>;

/// The subjects that a scheduled change will take out of an object's lists, or target with the off variant.
pub fn scheduled_removals(
    machine: &Machine,
    change: &PendingChange,
    object: &ObjectId,
) -> Subjects {
    let write = change.writes.iter().find(|write| write.is_of(object));
    let Some(write) = write.filter(|_| change.at_ms.is_some()) else {
        return Subjects::new();
    };
    match (object.kind(), write.op) {
        (Kind::Segment, PendingOp::Members) => match MemberEdit::deserialize(&write.value) {
            Ok(edit) if edit.action != MemberAction::Add => edit.ids.into_iter().collect(),
            _ => Subjects::new(),
        },
        (Kind::Segment, PendingOp::Put) => &included(&write.before) - &included(&write.value),
        (Kind::Policy, PendingOp::Put) => {
            let Ok(flag) = flag_of(machine, object) else {
                return Subjects::new();
            };
            let mut changed = write.subjects();
            changed.retain(|_, variant| variant.as_ref().is_none_or(|name| flag.is_off(name)));
            changed.into_keys().collect()
        }
        _ => Subjects::new(),
    }
}

/// The subjects that a write adds to a segment, or gives a target. An edit of members also names those that it leaves as they are.
pub(super) fn granted_by(machine: &Machine, write: &RequestedWrite) -> Subjects {
    let stored = || parsed(machine.object(&write.object).map(|found| &*found.value));
    match (write.object.kind(), &write.operation) {
        (Kind::Segment, Operation::Members(edit)) if edit.action == MemberAction::Add => {
            edit.ids.iter().cloned().collect()
        }
        (Kind::Segment, Operation::Put(text)) => {
            &included(&parsed(Some(text))) - &included(&stored())
        }
        (Kind::Policy, Operation::Put(_)) => {
            let mut edit = PendingWrite::deferred(write);
            edit.before = stored();
            let mut changed = edit.subjects();
            changed.retain(|_, variant| variant.is_some());
            changed.into_keys().collect()
        }
        _ => Subjects::new(),
    }
}

/// An absent segment is null, and includes nobody.
fn included(segment: &Value) -> Subjects {
    let segment = Segment::from_json(segment).unwrap_or_default();
    segment.included.into_iter().collect()
}

impl Transition<'_> {
    /// Takes subjects out of what the change removes from an object. It is cancelled if nothing else is left of it.
    pub(super) fn spare(&mut self, object: &ObjectId, subjects: &Subjects) {
        let spared = &scheduled_removals(&self.draft.machine, &self.change, object) & subjects;
        let place = self.change.writes.iter().position(|one| one.is_of(object));
        let Some(place) = place.filter(|_| !spared.is_empty()) else {
            return;
        };
        let mut names = Vec::from_iter(spared.iter().take(NAMED_MAX).cloned()).join(", ");
        if spared.len() > NAMED_MAX {
            names += &format!(" and {} more", spared.len() - NAMED_MAX);
        }
        self.record("changed", format!("it no longer removes {names}"));

        match without(&self.change.writes[place], &spared) {
            Some(narrowed) => self.change.writes[place] = narrowed,
            None if self.change.writes.len() > 1 => drop(self.change.writes.remove(place)),
            None => {
                self.change.state = PendingState::Cancelled;
                self.record("cancelled", "a later edit kept all of its subjects");
            }
        }
    }
}

/// The write without its edit of some subjects. `None` if that was all it did.
fn without(write: &PendingWrite, subjects: &Subjects) -> Option<PendingWrite> {
    let mut narrowed = write.clone();
    if write.op == PendingOp::Members {
        let mut edit = MemberEdit::deserialize(&write.value).ok()?;
        edit.ids.retain(|id| !subjects.contains(id));
        narrowed.value = json!(edit);
        return if edit.ids.is_empty() {
            None
        } else {
            Some(narrowed)
        };
    }
    // A merge leaves alone the subjects that neither the base nor the new value lists.
    for side in [&mut narrowed.before, &mut narrowed.value] {
        if write.is_of_policy() {
            remove_targets(side, subjects);
        } else {
            remove_members(side, subjects);
        }
    }
    let is_idle = match write.is_of_policy() {
        true => is_same::<Policy>(&narrowed.before, &narrowed.value),
        false => is_same::<Segment>(&narrowed.before, &narrowed.value),
    };
    if is_idle { None } else { Some(narrowed) }
}

/// A value that cannot be read equals nothing, so that its write is not dropped.
fn is_same<D: Document + PartialEq>(before: &Value, after: &Value) -> bool {
    match (D::from_json(before), D::from_json(after)) {
        (Ok(before), Ok(after)) => before == after,
        _ => false,
    }
}

fn remove_targets(value: &mut Value, subjects: &Subjects) {
    let Ok(mut policy) = Policy::from_json(value) else {
        return;
    };
    for target in &mut policy.targets {
        target.subjects.retain(|key| !subjects.contains(key));
    }
    policy.targets.retain(|target| !target.subjects.is_empty());
    *value = policy.to_json_like(value);
}

fn remove_members(value: &mut Value, subjects: &Subjects) {
    let Ok(mut segment) = Segment::from_json(value) else {
        return;
    };
    segment.included.retain(|key| !subjects.contains(key));
    segment.excluded.retain(|key| !subjects.contains(key));
    *value = segment.to_json_like(value);
}
