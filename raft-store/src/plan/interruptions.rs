//! What other writes do to pending changes, in the same change set (I13): a kill switch or the revocation of the author
//! suspends them, and a conflicting write makes them lapse.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_evaluator::Fault;
use pennon_evaluator::document::is_enabled;
use serde_json::json;

use super::pending::Transition;
use super::{Authority, Decided, Draft};
use crate::model::command::{Expected, ObjectId, ObjectKind, Refusal, Write};
use crate::model::level::Planted;
use crate::model::request::{Operation, Request};
use crate::model::values::{PendingChange, PendingState};

enum Interruption<'a> {
    Suspend(String),
    Lapse(&'a ObjectId),
}

pub(super) fn update(
    draft: &Draft,
    request: &Request,
    authority: Authority<'_>,
    decided: &mut Decided,
) -> Result<(), Refusal> {
    let machine = &draft.machine;
    let is_forged = |write: &&Write| {
        write.object.kind() == ObjectKind::Pending
            && Some(&write.object) != authority.pending
            && (write.value.is_some() || machine.pending(write.object.key()).is_some())
    };
    if let Some(write) = decided.writes.iter().find(is_forged) {
        let fault = Fault::new(
            "",
            "a pending change cannot be edited; approve, pause, resume or cancel it",
        );
        return Err(Refusal::Invalid {
            write: decided.at(&write.object),
            faults: vec![fault],
        });
    }
    if machine.unfinished().next().is_none() {
        return Ok(());
    }
    let is_exposed = |key: &str, change: &PendingChange| {
        change.state.is_open()
            && change.state != PendingState::Suspended
            && authority.pending.is_none_or(|own| own.key() != key)
    };
    let mut found: BTreeMap<Arc<str>, Interruption<'_>> = BTreeMap::new();
    let mut killed = Vec::from_iter(
        request
            .writes
            .iter()
            .filter(|write| write.operation == Operation::Enable(false))
            .map(|write| &write.object),
    );
    for Write { object, value, .. } in &decided.writes {
        let mut waiting = machine
            .pending_on(object)
            .filter(|(key, change)| is_exposed(key, change))
            .peekable();
        let was_enabled = || {
            machine
                .object(object)
                .and_then(|found| is_enabled(&found.value))
                == Some(true)
        };
        if waiting.peek().is_some()
            && object.kind() == ObjectKind::Policy
            && was_enabled()
            && value.as_deref().and_then(is_enabled) == Some(false)
        {
            killed.push(object);
        }
        let conflicting = waiting.filter(|(_, change)| !change.fits(object, value.as_deref()));
        found.extend(conflicting.map(|(key, _)| (key.clone(), Interruption::Lapse(object))));
    }
    if machine.features().has(Planted::IgnoresKillSwitch) {
        killed.clear();
    }
    for policy in killed {
        // A scheduled "off" is no emergency, and leaves the next scheduled "on" alone.
        let stopped = machine.pending_on(policy).filter(|(key, change)| {
            is_exposed(key, change) && (authority.pending.is_none() || change.step > 0)
        });
        found.extend(stopped.map(|(key, _)| {
            (
                key.clone(),
                Interruption::Suspend(format!("{} was disabled", policy.key())),
            )
        }));
    }
    // The scheduler only deletes sign-ins that have ended.
    let revoked = decided.writes.iter().filter(|write| {
        write.object.kind() == ObjectKind::Token
            && write.value.is_none()
            && *request.origin.actor != *PendingChange::SCHEDULER
    });
    for id in revoked.filter_map(|write| Some(machine.token(write.object.key())?.holder())) {
        let theirs = machine.unfinished().filter(|(key, change)| {
            is_exposed(key, change) && change.authors.last().is_some_and(|author| author.id == id)
        });
        found.extend(theirs.map(|(key, _)| {
            (
                key.clone(),
                Interruption::Suspend("its author was revoked".into()),
            )
        }));
    }
    let writes = found.into_iter().filter_map(|(key, interruption)| {
        let change = PendingChange::clone(machine.pending(&key)?);
        let mut next = Transition {
            draft,
            origin: &request.origin,
            id: ObjectId::pending(key),
            change,
        };
        match interruption {
            Interruption::Suspend(why) => next.suspend(why),
            Interruption::Lapse(object) => next.lapse(object),
        }
        Some(Write {
            object: next.id,
            value: Some(json!(next.change).to_string().into()),
            expected: Expected::Any,
        })
    });
    let writes = Vec::from_iter(writes);
    decided.writes.extend(writes);
    Ok(())
}
