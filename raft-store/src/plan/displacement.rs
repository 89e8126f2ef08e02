//! A new default ends the rollout that had borrowed the old one. Its rule goes in the same write, or it would hide that default (E3).

use pennon_evaluator::document::{Document, Policy};
use serde_json::Value;

use super::Decided;
use super::approvals::parsed;
use crate::machine::Machine;
use crate::model::command::ObjectId;
use crate::model::merge::merge;
use crate::model::values::PendingChange;

fn running<'a>(machine: &'a Machine, policy: &'a ObjectId) -> Option<&'a PendingChange> {
    let mut open = machine.pending_on(policy).map(|(_, change)| &**change);
    open.find(|change| change.started_rollout().is_some())
}

/// As [`merge`], for an object that may have a rollout.
pub fn merge_edit(
    machine: &Machine,
    object: &ObjectId,
    [base, edited, current]: [&Value; 3],
) -> Option<Value> {
    let merged = merge(base, edited, current)?;
    if let Some(rollout) = running(machine, object)
        && let Some(course) = rollout.course().filter(|course| course.owns_default())
        && let [Ok(base), Ok(edited), Ok(mut policy)] =
            [base, edited, &merged].map(Policy::from_json)
        && base.default != edited.default
    {
        course.remove_rule(&mut policy, rollout.step - 1);
        return Some(policy.to_json_like(&merged));
    }
    Some(merged)
}

/// Does the same for the policies that a change set puts.
pub(super) fn update(machine: &Machine, decided: &mut Decided) {
    for write in &mut decided.writes {
        let object = &write.object;
        if write.value.is_none()
            || decided.switched.contains(object)
            || running(machine, object).is_none()
        {
            continue;
        }
        let stored = parsed(machine.object(object).map(|found| &*found.value));
        let written = parsed(write.value.as_deref());
        if let Some(value) = merge_edit(machine, object, [&stored, &written, &stored])
            && value != written
        {
            write.value = Some(value.to_string().into());
        }
    }
}
