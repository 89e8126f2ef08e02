//! Keeps the denominators of ratio metrics usable.

use pennon_evaluator::Fault;

use super::approvals::parsed;
use super::{Decided, DraftBatch, Refused};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Refusal, Write};
use crate::model::values::{Metric, StoredValue};

pub(super) fn check(draft: &DraftBatch, decided: &Decided) -> Result<(), Refused> {
    for Write { object, value, .. } in &decided.writes {
        if object.kind() != Kind::Metric {
            continue;
        }
        let fields = parsed(value.as_deref());
        if let Some(denominator) = fields["denominator"].as_str() {
            check_ratio(&draft.machine, decided, object, denominator)?;
        }
    }
    Ok(())
}

fn check_ratio(
    machine: &Machine,
    decided: &Decided,
    ratio: &ObjectId,
    denominator: &str,
) -> Result<(), Refusal> {
    let after = |object: &ObjectId| Metric::parse(&decided.value_after(machine, object)?).ok();
    let invalid = |why: String| Refusal::Invalid {
        write: decided.at(ratio),
        faults: vec![Fault::new("/denominator", why)],
    };
    let object = ObjectId::metric(denominator);
    match after(&object) {
        None => return Err(invalid(format!("there is no {object}; create it first"))),
        Some(found) if found.denominator.is_some() => {
            return Err(invalid(format!("{denominator} must not be a ratio itself")));
        }
        Some(_) => {}
    }
    let divides_by_it = |user: &&ObjectId| {
        after(user).is_some_and(|user| user.denominator.as_deref() == Some(ratio.key()))
    };
    match ratios_over(machine, ratio.key()).find(divides_by_it) {
        Some(user) => Err(invalid(format!(
            "this metric is the denominator of {}, so it cannot be a ratio",
            user.key()
        ))),
        None => Ok(()),
    }
}

/// The metrics that have this denominator.
pub(super) fn ratios_over<'a>(
    machine: &'a Machine,
    denominator: &'a str,
) -> impl Iterator<Item = &'a ObjectId> {
    let metrics = machine.objects(Kind::Metric, None, None);
    metrics.filter_map(move |(id, object)| {
        (Metric::parse(&object.value).ok()?.denominator? == denominator).then_some(id)
    })
}
