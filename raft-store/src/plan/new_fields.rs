//! Refuses values with a field that the previous release cannot read, while it may still be a member.

use super::Decided;
use crate::model::command::{Kind, Refusal, Write};
use crate::model::level::{self, FEATURE_LEVEL};
use crate::model::values::{ExperimentConfig, StoredValue};

pub(super) fn check(decided: &Decided, cluster_level: u32) -> Result<(), Refusal> {
    if cluster_level < FEATURE_LEVEL && decided.writes.iter().any(has_new_field) {
        return level::check(FEATURE_LEVEL, cluster_level);
    }
    Ok(())
}

fn has_new_field(write: &Write) -> bool {
    let Some(text) = &write.value else {
        return false;
    };
    match write.object.kind() {
        // Even an empty list is a field that the previous release rejects.
        Kind::Metric => has_field(text, "where"),
        Kind::Experiment => ExperimentConfig::parse(text)
            .is_ok_and(|config| has_field(text, "activation") || has_new_sums(&config)),
        _ => false,
    }
}

fn has_field(text: &str, name: &str) -> bool {
    super::approvals::parsed(Some(text)).get(name).is_some()
}

fn has_new_sums(config: &ExperimentConfig) -> bool {
    config.phases.iter().any(|phase| {
        let mut definitions = phase
            .sums
            .iter()
            .flat_map(|sums| sums.definitions.iter().chain(sums.denominators.values()));
        phase.early_sums.is_some() || definitions.any(|metric| !metric.filter.is_empty())
    })
}
