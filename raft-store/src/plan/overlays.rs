//! Keeps the overlay of a rollout in step with the writes of its policy, whichever path makes them.

use std::sync::Arc;

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Policy, Rule};
use serde_json::json;

use super::approvals::is_harmless;
use super::{Authority, Decided, DraftBatch};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Refusal, Write};
use crate::model::request::Request;
use crate::model::values::{Beside, Overlay, PendingChange};

pub(super) fn update(
    draft: &DraftBatch,
    request: &Request,
    authority: Authority<'_>,
    decided: &mut Decided,
) -> Result<(), Refusal> {
    let own = authority.pending.map(|(_, own)| own);
    // A rollout writes its policy and its overlay together.
    if own.is_some_and(|own| own.rollout.is_some() || own.shortcut.is_some()) {
        return Ok(());
    }
    if !draft.is_trial {
        check_not_forged(request, decided)?;
    }
    let machine = &draft.machine;
    let mut writes = Vec::new();
    for Write { object, value, .. } in &decided.writes {
        if object.kind() != Kind::Policy || decided.switched.contains(object) {
            continue;
        }
        let Some((key, rollout)) = machine.running_rollout(object) else {
            continue;
        };
        let id = object.sibling(Kind::Overlay);
        if decided.index.contains_key(&id) {
            continue;
        }
        if machine.has_step_in(object) {
            check_waits_for_split(machine, object, value.as_deref(), key)?;
            continue;
        }
        // A value that cannot be read is refused later.
        let written = value.as_deref().and_then(|text| Policy::parse(text).ok());
        if let Some(written) = &written {
            check_has_no_step(object, written, key, rollout)?;
        }
        let outcome = written.map_or(Beside::Lapses, |policy| beside(machine, object, &policy));
        if matches!(outcome, Beside::Retargeted(_)) {
            decided.retargeted.insert(object.clone());
        }
        let overlay = outcome.overlay();
        if overlay != machine.overlay(object) {
            writes.push(Write {
                object: id,
                value: overlay.map(|overlay| json!(overlay).to_string().into()),
                expected: Expected::Any,
            });
        }
    }
    decided.writes.extend(writes);
    Ok(())
}

/// What this value of a policy would do to its running rollout.
pub fn beside(machine: &Machine, object: &ObjectId, written: &Policy) -> Beside {
    let stored = machine.stored_policy(object);
    let stored = stored.and_then(|text| Policy::parse(&text).ok());
    match machine.overlay(object).zip(stored) {
        Some((overlay, stored)) => overlay.beside(&stored, written),
        None => Beside::Lapses,
    }
}

/// What would be served with this value of a policy.
pub fn served_with(machine: &Machine, object: &ObjectId, mut policy: Policy) -> Policy {
    if machine.object(&object.sibling(Kind::Overlay)).is_some()
        && let Some(overlay) = beside(machine, object, &policy).overlay()
    {
        let laid = overlay.lay_over(&mut policy);
        debug_assert!(laid.is_ok(), "an overlay that goes on fits its policy");
    }
    policy
}

/// Only a restore may name an overlay, and only to delete it, which cancels its rollout.
fn check_not_forged(request: &Request, decided: &Decided) -> Result<(), Refusal> {
    let is_restore = request.onto.is_some() || request.origin.backup_version.is_some();
    let is_forged = |write: &&Write| {
        write.object.kind() == Kind::Overlay && (write.value.is_some() || !is_restore)
    };
    let Some(write) = decided.writes.iter().find(is_forged) else {
        return Ok(());
    };
    let message = "an overlay cannot be edited; advance or cancel its rollout";
    Err(Refusal::Invalid {
        write: decided.at(&write.object),
        faults: vec![Fault::new("", message)],
    })
}

fn check_waits_for_split(
    machine: &Machine,
    object: &ObjectId,
    value: Option<&str>,
    rollout: &str,
) -> Result<(), Refusal> {
    if is_harmless(machine, object, value) {
        return Ok(());
    }
    Err(awaits_split(object, rollout))
}

/// The refusal to edit a policy that still has the step of this rollout.
pub fn awaits_split(object: &ObjectId, rollout: &str) -> Refusal {
    let why = format!(
        "the {object} cannot be edited beside rollout {rollout} until the upgrade has finished; \
         wait for that, cancel the rollout or disable the flag"
    );
    Refusal::WrongState(object.clone(), why)
}

/// A file that an earlier release exported has the step, and a rollback would leave that copy.
fn check_has_no_step(
    object: &ObjectId,
    written: &Policy,
    key: &str,
    rollout: &PendingChange,
) -> Result<(), Refusal> {
    let name = rollout.rule_name();
    let is_step = |rule: &Rule| rule.id.as_ref() == Some(&name) || rule.has_experiment(&name);
    let Some(at) = written.rules.iter().position(is_step) else {
        return Ok(());
    };
    let why = format!(
        "rule {} of the {object} is a step of rollout {key}, which a policy cannot have; \
         remove that rule, or export the policy again",
        at + 1
    );
    Err(Refusal::WrongState(object.clone(), why))
}

impl Decided {
    /// As [`Decided::value_after`], but a policy has the step of its rollout.
    pub(super) fn served_after(&self, machine: &Machine, object: &ObjectId) -> Option<Arc<str>> {
        let text = self.value_after(machine, object)?;
        if object.kind() != Kind::Policy {
            return Some(text);
        }
        match self.value_after(machine, &object.sibling(Kind::Overlay)) {
            // If they do not fit, the compiler refuses the change set.
            Some(overlay) => Overlay::served_text(&text, &overlay).ok().map(Into::into),
            None => Some(text),
        }
    }

    /// Whether each written policy has an overlay exactly while its rollout runs (R4).
    pub(super) fn has_right_overlays(&self, next: &Machine) -> bool {
        let written = self.writes.iter().map(|write| &write.object);
        let mut own = written.filter(|one| matches!(one.kind(), Kind::Policy | Kind::Overlay));
        own.all(|object| {
            let policy = object.sibling(Kind::Policy);
            let is_running = next.running_rollout(&policy).is_some() && !next.has_step_in(&policy);
            is_running == next.object(&object.sibling(Kind::Overlay)).is_some()
        })
    }
}
