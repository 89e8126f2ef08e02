//! Keeps the phases of experiments in step with their policies, whichever path writes them.
//!
//! A policy write that reassigns an experiment's subjects ends its phase and begins the next one in the same change
//! set. Enabling or disabling a flag never gets here, so an experiment cannot delay a kill switch.

use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::document::{Clause, Document, Policy, Rollout};
use pennon_evaluator::{Fault, StateKey, StateKind};
use serde_json::json;

use super::{Decided, Draft};
use crate::machine::Machine;
use crate::model::command::{Expected, ObjectId, ObjectKind, Refusal, Write};
use crate::model::values::{ExperimentConfig, ExperimentPhase, PHASES_MAX, StoredValue, require};

/// The clauses and rollout of an experiment's rule.
type Assignment = (Vec<Clause>, Rollout);

/// Validates the written experiments, and adds or amends the writes of those whose phases change.
pub(super) fn update(draft: &Draft, decided: &mut Decided) -> Result<(), Refusal> {
    let stored = |object: &ObjectId| {
        draft
            .machine
            .object(object)
            .map(|found| found.value.clone())
    };
    for object in affected(&draft.machine, decided) {
        let after = |object: &ObjectId| {
            decided
                .writes
                .iter()
                .find(|write| write.object == *object)
                .map_or_else(|| stored(object), |write| write.value.clone())
        };
        let (Some(text), Some(environment)) = (after(&object), object.environment()) else {
            continue;
        };
        let invalid = |faults| Refusal::Invalid {
            write: decided.at(&object),
            faults,
        };
        let given = ExperimentConfig::parse(&text).map_err(invalid)?;
        let previous = stored(&object).and_then(|text| ExperimentConfig::parse(&text).ok());
        let policy = ObjectId::policy(environment.clone(), given.flag.as_str());
        let [was, now] =
            [stored(&policy), after(&policy)].map(|policy| assignment(policy, object.key()));
        let mut config = given.clone();
        if let Some(previous) = &previous {
            inherit(&mut config, previous).map_err(|fault| invalid(vec![fault]))?;
        }
        advance(&mut config, was, now, draft);
        if decided.index.contains_key(&object) {
            check(&config, previous.as_ref(), object.key())
                .map_err(|fault| invalid(vec![fault]))?;
            let mut metrics = config
                .metrics
                .iter()
                .map(|key| ObjectId::metric(key.as_str()));
            if let Some(object) =
                metrics.find(|metric| !config.is_final() && after(metric).is_none())
            {
                return Err(Refusal::NotFound { object });
            }
        }
        if config != given {
            let value = Some(json!(config).to_string().into());
            match decided
                .writes
                .iter_mut()
                .find(|write| write.object == object)
            {
                Some(write) => write.value = value,
                None => decided.writes.push(Write {
                    object,
                    value,
                    expected: Expected::Any,
                }),
            }
        }
    }
    Ok(())
}

/// The experiments that are written, or named by a written policy before or after the write.
fn affected(machine: &Machine, decided: &Decided) -> BTreeSet<ObjectId> {
    let mut found: BTreeSet<_> = decided.experiments().cloned().collect();
    for Write { object, value, .. } in &decided.writes {
        let (ObjectKind::Policy, Some(environment)) = (object.kind(), object.environment()) else {
            continue;
        };
        if decided.switched.contains(object)
            || machine
                .objects(ObjectKind::Experiment, Some(environment), None)
                .next()
                .is_none()
        {
            continue;
        }
        let mut add = |key: &str| found.insert(ObjectId::experiment(environment.clone(), key));
        let state = StateKey::new(StateKind::Flag, object.key())
            .ok()
            .and_then(|key| machine.compiled(environment)?.state(&key));
        for used in state
            .iter()
            .flat_map(|state| state.uses.iter())
            .filter(|used| used.kind() == StateKind::Experiment)
        {
            add(used.key());
        }
        for experiment in rollouts(value.clone()).filter_map(|(_, rollout)| rollout.experiment) {
            add(experiment.key.as_str());
        }
    }
    found
}

fn rollouts(policy: Option<Arc<str>>) -> impl Iterator<Item = Assignment> {
    let policy = policy.and_then(|text| Policy::parse(&text).ok());
    let rules = policy.into_iter().flat_map(|policy| policy.rules);
    rules.filter_map(|rule| Some((rule.when, rule.serve.rollout()?.clone())))
}

fn assignment(policy: Option<Arc<str>>, key: &str) -> Vec<Assignment> {
    rollouts(policy)
        .filter(|(_, rollout)| {
            rollout
                .experiment
                .as_ref()
                .is_some_and(|one| one.key.as_str() == key)
        })
        .collect()
}

/// Keeps the stored phases, so that an outdated copy cannot rewrite them. A write can only add final sums.
fn inherit(config: &mut ExperimentConfig, previous: &ExperimentConfig) -> Result<(), Fault> {
    let given = std::mem::replace(&mut config.phases, previous.phases.clone());
    for (phase, given) in config.phases.iter_mut().zip(given) {
        if phase.sums.is_none() && phase.number == given.number {
            phase.sums = given.sums;
        }
    }
    config.shipped = config.shipped.take().or_else(|| previous.shipped.clone());
    if config.removed_rules.is_empty() {
        config.removed_rules.clone_from(&previous.removed_rules);
    }
    require(
        config.flag == previous.flag,
        "/flag",
        "cannot change; start another experiment",
    )
}

fn advance(
    config: &mut ExperimentConfig,
    was: Vec<Assignment>,
    now: Vec<Assignment>,
    draft: &Draft,
) {
    if config.is_running()
        && !was.is_empty()
        && was.len() == now.len()
        && was
            .into_iter()
            .zip(now.clone())
            .all(|(was, now)| keeps_subjects(was, now))
    {
        return;
    }
    let mut next = ExperimentPhase {
        number: 1,
        started_ms: draft.time_ms,
        ..ExperimentPhase::default()
    };
    if let Some(last) = config.phases.last_mut() {
        last.ended_ms.get_or_insert(draft.time_ms);
        (next.number, next.since_version) = (last.number.saturating_add(1), draft.version.get());
    }
    if now.is_empty() {
        return;
    }
    for share in now
        .into_iter()
        .flat_map(|(_, rollout)| rollout.weights)
        .filter(|share| share.weight > 0)
    {
        match next
            .variants
            .iter()
            .position(|variant| *variant == share.variant)
        {
            Some(at) => next.weights[at] += u64::from(share.weight),
            None => {
                next.variants.push(share.variant);
                next.weights.push(share.weight.into());
            }
        }
    }
    (config.shipped, config.removed_rules) = (None, Vec::new());
    config.phases.push(next);
    config
        .phases
        .drain(..config.phases.len().saturating_sub(PHASES_MAX));
}

/// Whether every subject of the experiment stays in it with the same variant.
fn keeps_subjects(mut was: Assignment, mut now: Assignment) -> bool {
    let [before, after] = [&mut was, &mut now].map(|(_, rollout)| {
        let mut weights = std::mem::take(&mut rollout.weights);
        weights.retain(|share| share.weight > 0);
        let total: f64 = weights.iter().map(|share| f64::from(share.weight)).sum();
        let shares: Vec<_> = weights
            .into_iter()
            .map(|share| (share.variant, f64::from(share.weight) / total))
            .collect();
        (
            shares,
            rollout.experiment.as_mut().and_then(|one| one.layer.take()),
        )
    });
    let only_grows = after.1.is_none_or(|new| {
        before
            .1
            .is_some_and(|old| old.key == new.key && new.start <= old.start && old.end <= new.end)
    });
    was == now && before.0 == after.0 && only_grows
}

fn check(
    config: &ExperimentConfig,
    previous: Option<&ExperimentConfig>,
    key: &str,
) -> Result<(), Fault> {
    let Some(phase) = config.phases.last() else {
        return Err(Fault::new(
            "/flag",
            format!(
                "the policy of {:?} has no experiment {key:?}; start it first",
                config.flag
            ),
        ));
    };
    require(
        !(config.is_running() && config.is_final()),
        "/phases",
        "a running phase cannot have final sums",
    )?;
    let is_unchanged = previous.is_some_and(|previous| previous.control == config.control);
    require(
        is_unchanged || phase.variants.contains(&config.control),
        "/control",
        format!(
            "must be a variant of the experiment: {}",
            phase.variants.join(", ")
        ),
    )
}

/// The experiments whose results still need a metric.
pub(super) fn users_of_metric(machine: &Machine, metric: &str) -> Vec<String> {
    let all = machine
        .environments()
        .flat_map(|environment| machine.objects(ObjectKind::Experiment, Some(environment), None));
    let needs = |config: ExperimentConfig| {
        !config.is_final() && config.metrics.iter().any(|key| key == metric)
    };
    all.filter(|(_, object)| ExperimentConfig::parse(&object.value).is_ok_and(needs))
        .map(|(id, _)| id.to_string())
        .collect()
}
