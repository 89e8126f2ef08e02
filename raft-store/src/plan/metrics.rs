//! Keeps the denominators of ratio metrics usable, and what older nodes cannot read out of their clusters.

use pennon_evaluator::document::IMPORTED;
use pennon_evaluator::{Fault, FlagKey};

use super::approvals::parsed;
use super::{Decided, Draft, Refused};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Refusal, Write};
use crate::model::level::{
    ANALYSIS, CANARIES, FIRST_EXPOSURES, GUARDS, IMPORT_RECORDS, PAUSES, PLANNED_TESTS, PROJECTS,
    SERVER_ONLY,
};
use crate::model::values::{Metric, StoredValue};

/// The feature level of each field that is not in the first form of its object. An older node cannot read it even as null.
const FIELDS: [(Kind, &str, u32); 29] = [
    (Kind::Retention, "repeats", FIRST_EXPOSURES),
    (Kind::Experiment, "stop_early", PLANNED_TESTS),
    (Kind::Experiment, "auto_end", PLANNED_TESTS),
    (Kind::Experiment, "auto_ends_ms", PLANNED_TESTS),
    (Kind::Metric, "above", PAUSES),
    (Kind::Metric, "any_event", PAUSES),
    (Kind::Experiment, "one_time", PAUSES),
    (Kind::Experiment, "per_unit", PAUSES),
    (Kind::Experiment, "until_ms", PAUSES),
    (Kind::Flag, "schema", CANARIES),
    (Kind::Flag, "project", PROJECTS),
    (Kind::Flag, "owner", PROJECTS),
    (Kind::Flag, "remove_by", PROJECTS),
    (Kind::Segment, "project", PROJECTS),
    (Kind::Flag, IMPORTED, IMPORT_RECORDS),
    (Kind::Policy, IMPORTED, IMPORT_RECORDS),
    (Kind::Policy, "off_variant", IMPORT_RECORDS),
    (Kind::Segment, IMPORTED, IMPORT_RECORDS),
    (Kind::Flag, "server_only", SERVER_ONLY),
    (Kind::Metric, "browser_events", GUARDS),
    (Kind::Metric, "event", ANALYSIS),
    (Kind::Metric, "floor", ANALYSIS),
    (Kind::Metric, "delay_seconds", ANALYSIS),
    (Kind::Metric, "denominator", ANALYSIS),
    (Kind::Experiment, "cuped_seconds", ANALYSIS),
    (Kind::Experiment, "target_effect", ANALYSIS),
    (Kind::Experiment, "late_seconds", ANALYSIS),
    (Kind::Experiment, "stopped_version", ANALYSIS),
    (Kind::Experiment, "excludes_history", ANALYSIS),
];

pub(super) fn check(draft: &Draft, decided: &Decided) -> Result<(), Refused> {
    for Write { object, value, .. } in &decided.writes {
        let is_checked = match object.stored_kind() {
            Kind::Metric | Kind::Experiment | Kind::Retention => true,
            Kind::Flag => draft.machine.level() < CANARIES,
            // Segments can be large, so only one that may name a new field is parsed.
            Kind::Policy | Kind::Segment => {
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
            if kind == object.stored_kind() && fields.get(name).is_some() {
                draft.check_level(level)?;
            }
        }
        if fields["event"]
            .as_str()
            .is_some_and(|name| FlagKey::try_from(name).is_err())
        {
            draft.check_level(PAUSES)?;
        }
        if object.stored_kind() != Kind::Flag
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
    let metrics = machine.objects_of(Kind::Metric, None, None);
    metrics.filter_map(move |(id, object)| {
        (Metric::parse(&object.value).ok()?.denominator? == denominator).then_some(id)
    })
}
