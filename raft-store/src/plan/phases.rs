//! Keeps the phases of experiments in step with their policies, whichever path writes them.
//!
//! A write that reassigns an experiment's subjects, or changes what they are served, ends its phase and begins the next
//! one in the same change set. Enabling or disabling a flag never gets here, so an experiment cannot refuse a kill switch.

use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy, Rollout, Rule};
use pennon_evaluator::{EnvironmentKey, Fault, StateKey, StateKind};
use serde_json::json;

use super::{Decided, DraftBatch, Request};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Refusal, Write};
use crate::model::values::{
    ExperimentConfig, ExperimentDesign, ExperimentPhase, LATE_SECONDS, PHASES_MAX, PendingChange,
    Ramp, StoredValue, require, shares,
};

/// Validates the written experiments, and adds or amends the writes of those whose phases change.
///
/// A restore brings the phases of the backup, except those of a rollout's guards.
pub(super) fn update(
    draft: &DraftBatch,
    request: &Request,
    decided: &mut Decided,
) -> Result<(), Refusal> {
    let restores = request.onto.is_some();
    let is_finalizer = &*request.origin.actor == PendingChange::SCHEDULER && !decided.is_action;
    let stored = |object: &ObjectId| match object.kind() {
        Kind::Policy => draft.machine.served_policy(object),
        _ => Some(draft.machine.object(object)?.value.clone()),
    };
    let mut experiments = affected(&draft.machine, decided);
    if restores {
        experiments
            .retain(|one| Ramp::is_guard_name(one.key()) && !decided.index.contains_key(one));
    }
    for object in experiments {
        let after = |object: &ObjectId| decided.served_after(&draft.machine, object);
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
            if is_finalizer {
                take_results(&mut config, &given);
            }
        }
        let flag = ObjectId::flag(given.flag.as_str());
        let serves_the_same = serves_the_same(&config, stored(&flag), after(&flag));
        advance(&mut config, &was, &now, serves_the_same, draft);
        if let Some(previous) = previous.as_ref().filter(|one| one.is_running())
            && config.is_stopped()
        {
            config.stopped_version = Some(draft.version.get());
            if decided.is_action {
                outdate_sums(&mut config, previous);
            }
        }
        if decided.index.contains_key(&object) {
            check(&config, previous.as_ref(), object.key(), draft)
                .map_err(|fault| invalid(vec![fault]))?;
            let mut metrics = config
                .metrics
                .iter()
                .map(|key| ObjectId::metric(key.as_str()));
            if let Some(object) =
                metrics.find(|metric| !config.is_stopped() && after(metric).is_none())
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

/// The experiments that are written, are on a written flag, or are named by a written policy before or after the write.
fn affected(machine: &Machine, decided: &Decided) -> BTreeSet<ObjectId> {
    let mut found: BTreeSet<_> = decided.experiments().cloned().collect();
    for Write { object, value, .. } in &decided.writes {
        if object.kind() == Kind::Flag {
            let environments = machine.environments();
            found.extend(environments.flat_map(|one| experiments_on(machine, one, object.key())));
        }
        let (Kind::Policy | Kind::Overlay, Some(environment)) =
            (object.kind(), object.environment())
        else {
            continue;
        };
        if decided.switched.contains(object)
            || machine
                .objects(Kind::Experiment, Some(environment), None)
                .next()
                .is_none()
        {
            continue;
        }
        found.extend(experiments_on(machine, environment, object.key()));
        let served = match object.kind() {
            Kind::Overlay => decided.served_after(machine, &object.sibling(Kind::Policy)),
            _ => value.clone(),
        };
        for rule in rules(served) {
            let key = rule.experiment().map(|one| one.key.as_str());
            found.extend(key.map(|key| ObjectId::experiment(environment.clone(), key)));
        }
    }
    found
}

/// The experiments that a flag has before the change.
pub(super) fn experiments_on(
    machine: &Machine,
    environment: &EnvironmentKey,
    flag: &str,
) -> Vec<ObjectId> {
    let state = StateKey::new(StateKind::Flag, flag)
        .ok()
        .and_then(|key| machine.compiled(environment)?.state(&key));
    let used = state.iter().flat_map(|state| state.uses.iter());
    used.filter(|used| used.kind() == StateKind::Experiment)
        .map(|used| ObjectId::experiment(environment.clone(), used.key()))
        .collect()
}

fn rules(policy: Option<Arc<str>>) -> impl Iterator<Item = Rule> {
    let policy = policy.and_then(|text| Policy::parse(&text).ok());
    policy.into_iter().flat_map(|policy| policy.rules)
}

fn assignment(policy: Option<Arc<str>>, key: &str) -> Vec<Rule> {
    rules(policy)
        .filter(|rule| rule.has_experiment(key))
        .collect()
}

/// Keeps the stored phases, so that an outdated copy cannot rewrite them. A write can only add sums, or replace provisional ones.
fn inherit(config: &mut ExperimentConfig, previous: &ExperimentConfig) -> Result<(), Fault> {
    let given = std::mem::replace(&mut config.phases, previous.phases.clone());
    for (phase, given) in config.phases.iter_mut().zip(given) {
        if phase.final_sums().is_none() && phase.number == given.number && given.sums.is_some() {
            phase.sums = given.sums;
            phase.early_sums.take_if(|_| given.early_sums.is_none());
        }
    }
    config.stopped_version = previous.stopped_version;
    config.late_seconds = config.late_seconds.or(previous.late_seconds);
    config.shipped = config.shipped.take().or_else(|| previous.shipped.clone());
    if config.removed_rules.is_empty() {
        config.removed_rules.clone_from(&previous.removed_rules);
    }
    inherit_plan(config, previous)?;
    config.activation = config.activation.take().or(previous.activation.clone());
    require(
        config.activation == previous.activation,
        "/activation",
        "can be set only at the start, because a choice that depends on the results gives false winners; start another experiment",
    )?;
    require(
        config.flag == previous.flag,
        "/flag",
        "cannot change; start another experiment",
    )
}

/// The leader's own write is conditional on the version that it read. So it can also take back sums and ends that a
/// wrong clock has stored early.
fn take_results(config: &mut ExperimentConfig, given: &ExperimentConfig) {
    config.auto_ends_ms.clone_from(&given.auto_ends_ms);
    for (phase, given) in config.phases.iter_mut().zip(&given.phases) {
        if given.early_sums.is_some() {
            phase.sums.clone_from(&given.sums);
            phase.early_sums.clone_from(&given.early_sums);
        }
    }
}

/// Keeps how a test ends. A write can only add an automatic end.
fn inherit_plan(config: &mut ExperimentConfig, previous: &ExperimentConfig) -> Result<(), Fault> {
    let why = "can be set only at the start, because a length that depends on the results gives false winners";
    config.until_ms = config.until_ms.or(previous.until_ms);
    config.stop_early |= previous.stop_early;
    config.auto_end |= previous.auto_end;
    if !config.auto_end || !config.auto_ends_ms.starts_with(&previous.auto_ends_ms) {
        config.auto_ends_ms.clone_from(&previous.auto_ends_ms);
    }
    require(config.until_ms == previous.until_ms, "/until_ms", why)?;
    require(config.stop_early == previous.stop_early, "/stop_early", why)?;
    require(config.auto_end == previous.auto_end, "/auto_end", why)?;
    if config.auto_end {
        config.target_effect = config.target_effect.or(previous.target_effect);
        require(
            config.target_effect == previous.target_effect,
            "/target_effect",
            why,
        )?;
    }
    Ok(())
}

/// Has the sums of a stop that waited computed again. That includes the final ones of a request to an older release.
fn outdate_sums(config: &mut ExperimentConfig, previous: &ExperimentConfig) {
    config.late_seconds.get_or_insert(LATE_SECONDS);
    for (phase, before) in config.phases.iter_mut().zip(&previous.phases) {
        if let (Some(sums), None) = (&mut phase.sums, before.final_sums()) {
            sums.provisional_at_ms = Some(0);
        }
    }
}

fn advance(
    config: &mut ExperimentConfig,
    was: &[Rule],
    now: &[Rule],
    serves_the_same: bool,
    draft: &DraftBatch,
) {
    let design = ExperimentDesign::of(now);
    let excludes_history = std::mem::take(&mut config.excludes_history);
    if config.is_running()
        && serves_the_same
        && !was.is_empty()
        && was.len() == now.len()
        && was
            .iter()
            .zip(now)
            .all(|(was, now)| keeps_subjects(was, now))
        && let Some(phase) = config.phases.last_mut()
    {
        phase.design = design;
        return;
    }
    let mut next = ExperimentPhase {
        number: 1,
        since_version: if excludes_history {
            draft.version.get()
        } else {
            0
        },
        started_ms: draft.time_ms,
        design,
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
        .iter()
        .filter_map(|rule| rule.serve.rollout())
        .flat_map(|rollout| rollout.weights.clone())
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
    config.stopped_version = None;
    config.phases.push(next);
    config
        .phases
        .drain(..config.phases.len().saturating_sub(PHASES_MAX));
}

/// Whether every subject of the experiment stays in it with the same variant.
pub fn keeps_subjects(was: &Rule, now: &Rule) -> bool {
    let (Some(before), Some(after)) = (was.serve.rollout(), now.serve.rollout()) else {
        return false;
    };
    let layer = |rollout: &Rollout| rollout.experiment.as_ref()?.layer.clone();
    let holdout = |rollout: &Rollout| rollout.experiment.as_ref()?.holdout.clone();
    let only_grows = layer(after).is_none_or(|new| {
        layer(before)
            .is_some_and(|old| old.key == new.key && new.start <= old.start && old.end <= new.end)
    });
    was.when == now.when
        && before.bucketing == after.bucketing
        && before.if_missing == after.if_missing
        && shares(before) == shares(after)
        && holdout(before) == holdout(after)
        && only_grows
}

fn check(
    config: &ExperimentConfig,
    previous: Option<&ExperimentConfig>,
    key: &str,
    draft: &DraftBatch,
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
    let has_ended = config
        .fixed_end_ms(phase)
        .is_some_and(|end_ms| end_ms <= draft.time_ms);
    require(
        !config.is_running() || phase.sums.is_none() || has_ended,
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

/// Whether the variants of the latest phase have the same values in both forms of the flag.
fn serves_the_same(
    config: &ExperimentConfig,
    was: Option<Arc<str>>,
    now: Option<Arc<str>>,
) -> bool {
    if was == now {
        return true;
    }
    let [Some(was), Some(now)] = [was, now].map(|text| Flag::parse(&text?).ok()) else {
        return true;
    };
    let mut variants = config
        .phases
        .last()
        .into_iter()
        .flat_map(|phase| &phase.variants);
    variants.all(|name| was.variants.get(name) == now.variants.get(name))
}

/// The experiments whose results still need a metric, and the ratios that do.
pub(super) fn users_of_metric(machine: &Machine, metric: &str) -> Vec<String> {
    let all = machine
        .environments()
        .flat_map(|environment| machine.objects(Kind::Experiment, Some(environment), None));
    let needs = |config: ExperimentConfig| {
        !config.is_stopped() && config.metrics.iter().any(|key| key == metric)
    };
    all.filter(|(_, object)| ExperimentConfig::parse(&object.value).is_ok_and(needs))
        .map(|(id, _)| id)
        .chain(super::metrics::ratios_over(machine, metric))
        .map(ToString::to_string)
        .collect()
}
