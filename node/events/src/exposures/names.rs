//! Checks the names in events against the configuration.

use std::collections::{BTreeMap, BTreeSet};

use pennon_editing::stored;
use pennon_evaluator::state::FlagState;
use pennon_evaluator::{
    EnvironmentKey, EvaluationState, SUBJECT_KEY, StateKey, StateKind, TARGETING_KEY,
};
use pennon_raft_store::command::Kind;
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, Metric, MetricKind, StoredValue};

pub fn flag_state(view: &Machine, environment: &EnvironmentKey, flag: &str) -> Option<FlagState> {
    let compiled = view
        .compiled(environment)?
        .state(&StateKey::flag(&flag.parse().ok()?))?;
    match compiled.encoded.decode_extended().ok()?.base {
        EvaluationState::Flag(state) => Some(state),
        EvaluationState::Segment(_) => None,
    }
}

/// The attributes other than the subject key that running experiments bucket by.
pub fn unit_attributes(view: &Machine, environment: &EnvironmentKey) -> BTreeSet<String> {
    let mut attributes = BTreeSet::new();
    // A relay has the states, but not the experiments.
    let states = view
        .compiled(environment)
        .into_iter()
        .flat_map(|here| here.states());
    let flags = states.filter(|(_, state)| {
        state
            .uses
            .iter()
            .any(|used| used.kind() == StateKind::Experiment)
    });
    for state in flags.filter_map(|(flag, _)| flag_state(view, environment, flag.key())) {
        attributes.extend(
            state
                .experiments()
                .map(|(_, one)| one.rollout.bucket_by.to_string()),
        );
    }
    attributes.retain(|name| name != SUBJECT_KEY && name != TARGETING_KEY);
    attributes
}

/// Whether a flag has this variant and this experiment.
pub fn has(state: &FlagState, variant: &str, experiment: Option<&str>) -> bool {
    state.variants.iter().any(|one| *one.name == *variant)
        && experiment.is_none_or(|key| state.experiments().any(|(_, one)| one.key.as_str() == key))
}

/// The metric that has an event's name as its key, if it reads that event.
pub(super) fn own_metric(view: &Machine, event: &str) -> Option<Metric> {
    stored::metric(view, event).filter(|one| one.event(event) == event)
}

/// Whether a metric has no use for an outcome without a value.
pub(super) fn needs_value(metric: &Metric) -> bool {
    metric.kind == MetricKind::Sum || metric.above.is_some()
}

/// By event name, whether every metric that reads it needs a value.
pub(super) fn needs_by_event(view: &Machine) -> BTreeMap<String, bool> {
    let mut needs = BTreeMap::new();
    for (id, object) in view.objects(Kind::Metric, None, None) {
        if let Ok(metric) = Metric::parse(&object.value) {
            let event = metric.event(id.key()).to_owned();
            *needs.entry(event).or_insert(true) &= needs_value(&metric);
        }
    }
    needs
}

/// The names of the outcomes that have no value, although at least one metric reads it.
pub fn missing_values<'a>(view: &Machine, events: impl Iterator<Item = &'a Event>) -> Vec<String> {
    let mut names = BTreeSet::from_iter(events.filter_map(|event| match &event.body {
        Body::Outcome { metric, value, .. } if value.is_nan() => Some(metric.as_str()),
        _ => None,
    }));
    let metrics = view.objects(Kind::Metric, None, None);
    Vec::from_iter(metrics.filter_map(|(id, object)| {
        let metric = Metric::parse(&object.value).ok().filter(needs_value)?;
        names.take(metric.event(id.key())).map(String::from)
    }))
}

/// Whether an experiment needs the outcomes with this name, although no metric reads them: as its activation, or
/// because it has stopped, and its metric was edited or deleted since.
pub(super) fn is_awaited(view: &Machine, environment: &EnvironmentKey, event: &str) -> bool {
    let experiments = view.objects(Kind::Experiment, Some(environment), None);
    // The first test saves parsing most of them.
    let quoted = serde_json::Value::from(event).to_string();
    let mut configs = experiments
        .filter(|(_, object)| object.value.contains(&quoted))
        .filter_map(|(_, object)| ExperimentConfig::parse(&object.value).ok());
    configs.any(|config| {
        let mut sums = config.phases.iter().filter_map(|phase| phase.sums.as_ref());
        config.activation.as_deref() == Some(event)
            || sums.any(|sums| sums.provisional_at_ms.is_some() && sums.reads(event))
    })
}

/// Why an outcome that no metric reads is rejected.
pub(super) fn unknown_event(view: &Machine, name: &str) -> String {
    match stored::metric(view, name).and_then(|one| one.event) {
        Some(event) => {
            format!("the metric {name} reads the event {event}; report that name instead")
        }
        None => format!("unknown metric {name:?}; create it first"),
    }
}

pub fn is_configured(view: &Machine, event: &Event) -> bool {
    match &event.body {
        Body::Outcome { metric, .. } => {
            let is_awaited = |environment| is_awaited(view, &environment, metric);
            own_metric(view, metric).is_some()
                || needs_by_event(view).contains_key(metric.as_str())
                || event.environment.parse().is_ok_and(is_awaited)
        }
        Body::Exposure {
            flag,
            variant,
            experiment,
            ..
        } => {
            let state = event
                .environment
                .parse()
                .ok()
                .and_then(|key| flag_state(view, &key, flag));
            state.is_some_and(|state| has(&state, variant, experiment.as_deref()))
        }
    }
}
