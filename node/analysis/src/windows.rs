//! Warns of metrics whose window outlasts their test, so that no subject counts for them.

use std::collections::BTreeSet;

use pennon_editing::time::in_words;
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::{ExperimentConfig, Metric, StoredValue};

use crate::query::{AUTO_MAX_MS, WEEK_MS, ratio_wait_ms};

/// The warnings that writes of metrics and experiments add, if they are made at `at_ms`.
pub fn outlasting(
    view: &Machine,
    writes: &[RequestedWrite],
    at_ms: u64,
    may_see: impl Fn(&ObjectId) -> bool,
) -> Vec<Warning> {
    let written = |kind| {
        writes
            .iter()
            .map(|write| &write.object)
            .filter(move |id| id.kind() == kind)
    };
    let mut experiments = BTreeSet::from_iter(written(Kind::Experiment));
    if written(Kind::Metric).next().is_some() {
        let all = view
            .environments()
            .flat_map(|key| view.objects(Kind::Experiment, Some(key), None));
        experiments.extend(all.map(|(id, _)| id));
    }
    let mut found = Vec::new();
    for object in experiments.into_iter().filter(|id| may_see(id)) {
        let [before, after] = [&[], writes]
            .map(|writes| of_experiment(view, writes, object, at_ms).unwrap_or_default());
        found.extend(
            after
                .difference(&before)
                .map(|text| Code::LongWindow.warning(text.clone())),
        );
    }
    found
}

/// An object after some writes. The planner refuses an invalid one.
fn value<T: StoredValue>(
    view: &Machine,
    writes: &[RequestedWrite],
    object: &ObjectId,
) -> Option<T> {
    match writes
        .iter()
        .find(|write| write.object == *object)
        .map(|write| &write.operation)
    {
        Some(Operation::Put(text)) => T::parse(text).ok(),
        Some(_) => None,
        None => T::parse(&view.object(object)?.value).ok(),
    }
}

fn of_experiment(
    view: &Machine,
    writes: &[RequestedWrite],
    object: &ObjectId,
    at_ms: u64,
) -> Option<BTreeSet<String>> {
    let config: ExperimentConfig = value(view, writes, object)?;
    // A write changes neither the end nor the phases.
    let plan: ExperimentConfig = value(view, &[], object).unwrap_or_else(|| config.clone());
    let phase = plan.phases.last();
    if config.one_time
        || phase.is_some_and(|phase| phase.ended_ms.is_some() || phase.sums.is_some())
    {
        return None;
    }
    let find = |key: &str| value::<Metric>(view, writes, &ObjectId::metric(key));
    let wait_ms = |key: &str| find(key).map_or(0, |metric| ratio_wait_ms(&metric, find));
    let start_ms = phase.map_or(at_ms, |phase| phase.started_ms);
    let (ends, end_ms) = match phase.map_or(plan.until_ms, |phase| plan.fixed_end_ms(phase)) {
        Some(end_ms) => ("ends", end_ms),
        None if plan.auto_end => {
            let least_ms = wait_ms(config.metrics.first()?).max(at_ms.saturating_sub(start_ms));
            (
                "can end",
                start_ms + (least_ms + 1).next_multiple_of(WEEK_MS).min(AUTO_MAX_MS),
            )
        }
        None => return None,
    };
    let long = config
        .metrics
        .iter()
        .filter(|key| start_ms + wait_ms(key) >= end_ms);
    Some(BTreeSet::from_iter(long.map(|key| {
        format!(
            "the {object} {ends} at {}, and then no subject counts for {key}, \
             whose first window closes at {}; use a shorter window, or a longer test",
            in_words(end_ms),
            in_words(start_ms + wait_ms(key))
        )
    })))
}
