//! Checks the names in events against the configuration.

use pennon_evaluator::state::FlagState;
use pennon_evaluator::{EnvironmentKey, EvaluationState, StateKey};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Body, Event};
use pennon_raft_store::machine::Machine;

pub(crate) fn flag_state(
    view: &Machine,
    environment: &EnvironmentKey,
    flag: &str,
) -> Option<FlagState> {
    let compiled = view
        .compiled(environment)?
        .state(&StateKey::flag(&flag.parse().ok()?))?;
    match compiled.encoded.decode_extended().ok()?.base {
        EvaluationState::Flag(state) => Some(state),
        EvaluationState::Segment(_) => None,
    }
}

/// Whether a flag has this variant and this experiment.
pub(crate) fn has(state: &FlagState, variant: &str, experiment: Option<&str>) -> bool {
    state.variants.iter().any(|one| *one.name == *variant)
        && experiment.is_none_or(|key| state.experiments().any(|(_, one)| one.key.as_str() == key))
}

pub(crate) fn is_configured(view: &Machine, event: &Event) -> bool {
    match &event.body {
        Body::Outcome { metric, .. } => view.object(&ObjectId::metric(metric.as_str())).is_some(),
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
