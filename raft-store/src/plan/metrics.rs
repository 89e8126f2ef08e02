//! Keeps the denominators of ratio metrics usable, and what older nodes cannot read out of their clusters.

use pennon_evaluator::Fault;
use pennon_evaluator::document::IMPORTED;

use super::approvals::parsed;
use super::{Decided, Draft, Refused};
use crate::machine::Machine;
use crate::model::command::{ObjectId, ObjectKind, Refusal, Write};
use crate::model::level::{ANALYSIS, GUARDS, IMPORT_RECORDS, PROJECTS, SERVER_ONLY};
use crate::model::values::{Metric, StoredValue};

/// The feature level of each field that is not in the first form of its object. An older node cannot read it even as null.
const FIELDS: [(ObjectKind, &str, u32); 19] = [
    (ObjectKind::Flag, "project", PROJECTS),
    (ObjectKind::Flag, "owner", PROJECTS),
    (ObjectKind::Flag, "remove_by", PROJECTS),
    (ObjectKind::Segment, "project", PROJECTS),
    (ObjectKind::Flag, IMPORTED, IMPORT_RECORDS),
    (ObjectKind::Policy, IMPORTED, IMPORT_RECORDS),
    (ObjectKind::Policy, "off_variant", IMPORT_RECORDS),
    (ObjectKind::Segment, IMPORTED, IMPORT_RECORDS),
    (ObjectKind::Flag, "server_only", SERVER_ONLY),
    (ObjectKind::Metric, "browser_events", GUARDS),
    (ObjectKind::Metric, "event", ANALYSIS),
    (ObjectKind::Metric, "floor", ANALYSIS),
    (ObjectKind::Metric, "delay_seconds", ANALYSIS),
    (ObjectKind::Metric, "denominator", ANALYSIS),
    (ObjectKind::Experiment, "cuped_seconds", ANALYSIS),
    (ObjectKind::Experiment, "target_effect", ANALYSIS),
    (ObjectKind::Experiment, "late_seconds", ANALYSIS),
    (ObjectKind::Experiment, "stopped_version", ANALYSIS),
    (ObjectKind::Experiment, "excludes_history", ANALYSIS),
];

pub(super) fn check(draft: &Draft, decided: &Decided) -> Result<(), Refused> {
    for Write { object, value, .. } in &decided.writes {
        let is_checked = match object.kind() {
            ObjectKind::Metric | ObjectKind::Experiment => true,
            ObjectKind::Flag => draft.machine.level() < PROJECTS,
            // Segments can be large, so only one that may name a new field is parsed.
            ObjectKind::Policy | ObjectKind::Segment => {
                let hints = [IMPORTED, "off_variant", "project", "\\u"];
                draft.machine.level() < PROJECTS
                    && value
                        .as_ref()
                        .is_some_and(|text| hints.iter().any(|hint| text.contains(hint)))
            }
            _ => false,
        };
        if !is_checked {
            continue;
        }
        let fields = parsed(value.as_deref());
        for (kind, name, level) in FIELDS {
            if kind == object.kind() && fields.get(name).is_some() {
                draft.check_level(level)?;
            }
        }
        if object.kind() != ObjectKind::Flag
            && let Some(denominator) = fields["denominator"].as_str()
        {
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
    let metrics = machine.objects(ObjectKind::Metric, None, None);
    metrics.filter_map(move |(id, object)| {
        (Metric::parse(&object.value).ok()?.denominator? == denominator).then_some(id)
    })
}
