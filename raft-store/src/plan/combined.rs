//! A change set that also stops pending changes, as an undo does with the rollouts in its way. All of it happens, or none.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::Fault;

use super::checks::check_shape;
use super::{Authority, Decided, DraftBatch, Refused, pending};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, Refusal};
use crate::model::request::{Operation, Request};
use crate::model::values::PendingAction;

/// Decides the actions in their order, and then the other writes on the state that those leave.
pub(super) fn decide(
    draft: &DraftBatch,
    request: &Request,
    authority: Authority<'_>,
) -> Result<(Decided, Machine), Refused> {
    check_shape(request, draft.is_bounded)?;
    let mut step = DraftBatch {
        machine: draft.machine.clone(),
        touched: BTreeSet::new(),
        ..*draft
    };
    let mut parts = Vec::new();
    let mut rest = request.clone();
    for (at, write) in rest.writes.iter_mut().enumerate() {
        let Operation::Pending(action) = &write.operation else {
            continue;
        };
        let only_stops = matches!(**action, PendingAction::Cancel | PendingAction::Spare(_));
        if !only_stops || write.object.kind() != Kind::Pending {
            let message =
                "a change set can only cancel a pending change, or spare subjects from it";
            let refusal = Refusal::Invalid {
                write: at as u32,
                faults: vec![Fault::new("", message)],
            };
            return Err(refusal.into());
        }
        let (decided, next) = pending::decide(&step, &request.origin, write, action)?;
        step.machine = next;
        parts.push(decided);
        // It keeps its place, so that a fault names the right write.
        write.operation = Operation::Rely;
    }
    // The preconditions are about the state that the author has seen, which the actions have changed.
    for write in &mut rest.writes {
        let [seen, now] = [&draft.machine, &step.machine].map(|machine| {
            let found = machine.object(&write.object);
            found.map(|found| found.version)
        });
        if seen != now && write.expected.holds(seen) {
            write.expected = Expected::Any;
        }
    }
    if rest.changes().next().is_some() {
        let (decided, _) = step.decide_writes(&rest, authority)?;
        parts.push(decided);
    }

    let mut joined = join(&draft.machine, parts);
    let mut next = draft.machine.clone();
    for write in &joined.writes {
        let previous = next.put_object(draft.version, &request.origin, write);
        joined.previous.push(previous);
    }
    next.put_compiled(draft.version, &joined.compiled);
    Ok((joined, next))
}

/// An entry writes each object and state once, so only the last value stays.
fn join(before: &Machine, parts: Vec<Decided>) -> Decided {
    let mut joined = Decided {
        is_action: true,
        ..Decided::default()
    };
    let mut places = BTreeMap::new();
    let mut states = BTreeMap::new();
    for part in parts {
        for write in part.writes {
            let next_place = joined.writes.len();
            let place = *places.entry(write.object.clone()).or_insert(next_place);
            match joined.writes.get_mut(place) {
                // Only the first precondition is about the stored object.
                Some(first) => first.value = write.value,
                None => joined.writes.push(write),
            }
        }
        for change in part.compiled {
            states.insert((change.environment.clone(), change.key.clone()), change);
        }
        joined.unchanged.extend(part.unchanged);
    }
    joined
        .writes
        .retain(|write| write.value.is_some() || before.object(&write.object).is_some());
    joined
        .unchanged
        .retain(|result| !places.contains_key(&result.object));
    joined.compiled = states.into_values().collect();
    joined
}
