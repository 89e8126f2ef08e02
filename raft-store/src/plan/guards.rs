//! Protects what the guard of an open rollout reads.

use super::{Authority, Decided, DraftBatch, Refused};
use crate::legacy;
use crate::model::command::{Kind, ObjectId, Refusal, Write};
use crate::model::values::PendingChange;

pub(super) fn check(
    draft: &DraftBatch,
    decided: &Decided,
    authority: Authority<'_>,
    restores: bool,
) -> Result<(), Refused> {
    for Write { object, value, .. } in &decided.writes {
        if !matches!(object.kind(), Kind::Metric | Kind::Experiment) {
            continue;
        }
        let stored = draft.machine.object(object).map(|found| &found.value);
        // A restore that removes a rollout's experiment also removes its rule.
        if stored == value.as_ref() || restores && object.kind() == Kind::Experiment {
            continue;
        }
        let mut open = draft.machine.unfinished().filter(|(key, change)| {
            // A shortcut takes a step in the name of its rollout.
            let is_own = |(id, own): (&ObjectId, &PendingChange)| {
                own.shortcut.as_ref().map_or(id.key(), |one| &one.rollout) == &***key
            };
            change.state.is_open() && !authority.pending.is_some_and(is_own)
        });
        if let Some((key, _)) = open.find(|(_, change)| reads(change, object)) {
            let why = format!("the {object} guards rollout {key}; abort that, or wait for its end");
            return Err(Refusal::WrongState(object.clone(), why).into());
        }
    }
    Ok(())
}

fn reads(change: &PendingChange, object: &ObjectId) -> bool {
    if change.rollout.is_none() {
        return false;
    }
    match object.kind() {
        Kind::Metric => {
            let ramp = change.rollout.as_ref();
            let is_guard = ramp.is_some_and(|ramp| ramp.metric.as_deref() == Some(object.key()));
            legacy::pending::reads_stored_metric(is_guard, !change.definitions.is_empty())
        }
        _ => {
            [false, true]
                .into_iter()
                .any(|of_canary| object.key() == change.experiment_name(of_canary))
                && change
                    .objects()
                    .any(|policy| policy.environment() == object.environment())
        }
    }
}
