//! Records when no subject reaches an experiment, whichever write causes that.
//!
//! The record is an object of its own, so that a kill switch changes nothing that a pending stop depends on. It refuses nothing
//! but a forged record.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Policy, Rule};
use pennon_evaluator::{EnvironmentKey, Fault, StateKey, StateKind};
use serde_json::json;

use super::phases::experiments_on;
use super::reach::Reach;
use super::{Decided, DraftBatch};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Refusal, Write};
use crate::model::values::{ExperimentConfig, StoredValue};

pub(super) fn update(draft: &DraftBatch, decided: &mut Decided) -> Result<(), Refusal> {
    let machine = &draft.machine;
    if let Some(write) = decided
        .writes
        .iter()
        .find(|write| write.object.kind() == Kind::Pause)
    {
        let faults = vec![Fault::new(
            "",
            "pauses cannot be edited; they follow the experiment's flag",
        )];
        return Err(Refusal::Invalid {
            write: decided.at(&write.object),
            faults,
        });
    }
    let after = |object: &ObjectId| decided.served_after(machine, object);
    let mut reach = Reach::new(&after);
    let mut writes = Vec::new();
    for experiment in affected(machine, decided) {
        let object = experiment.sibling(Kind::Pause);
        let mut record = machine.pauses(&experiment);
        let value = match after(&experiment).map(|text| ExperimentConfig::parse(&text)) {
            None if machine.object(&object).is_some() => None,
            Some(Ok(config)) => {
                let ended_ms = reopened(machine, &experiment, &config);
                if let Some(ended_ms) = ended_ms {
                    record.open_since("the phase had ended, and was restored", ended_ms);
                }
                let is_changed = record.set(cause(&mut reach, &experiment, &config), draft.time_ms);
                if !is_changed && ended_ms.is_none() {
                    continue;
                }
                Some(json!(record).to_string().into())
            }
            _ => continue,
        };
        writes.push(Write {
            object,
            value,
            expected: Expected::Any,
        });
    }
    decided.writes.extend(writes);
    Ok(())
}

/// When the phase had ended that a restore makes run again.
fn reopened(machine: &Machine, experiment: &ObjectId, config: &ExperimentConfig) -> Option<u64> {
    let running = config.phases.last().filter(|_| config.is_running())?;
    let before = ExperimentConfig::parse(&machine.object(experiment)?.value).ok()?;
    let mut phases = before.phases.iter();
    phases
        .find(|phase| phase.started_ms == running.started_ms && phase.number == running.number)?
        .ended_ms
}

/// Why a running experiment is paused, if it is.
fn cause(
    reach: &mut Reach<'_>,
    experiment: &ObjectId,
    config: &ExperimentConfig,
) -> Option<String> {
    let environment = experiment.environment().filter(|_| config.is_running())?;
    let policy = ObjectId::policy(environment.clone(), config.flag.as_str());
    let document = reach.document::<Policy>(&policy)?;
    if !document.enabled {
        return Some("the flag is disabled".into());
    }
    if is_shadowed(&document.rules, experiment.key()) {
        return Some("an earlier rule matches all of its subjects".into());
    }
    reach.unreached(&policy)
}

/// Whether each rule of an experiment follows one that takes its whole audience.
fn is_shadowed(rules: &[Rule], key: &str) -> bool {
    let takes_audience = |earlier: &Rule, own: &Rule| {
        let mut rest = earlier.clone();
        rest.when.retain(|clause| !own.when.contains(clause));
        rest.matches_everyone()
    };
    let mut own = (0..rules.len()).filter(|at| rules[*at].has_experiment(key));
    own.all(|at| {
        rules[..at]
            .iter()
            .any(|earlier| takes_audience(earlier, &rules[at]))
    })
}

/// The experiments that are written, or whose flag is or needs one that is written.
fn affected(machine: &Machine, decided: &Decided) -> BTreeSet<ObjectId> {
    let mut found = BTreeSet::from_iter(decided.experiments().cloned());
    let has_experiments = |key: &&EnvironmentKey| {
        machine
            .objects(Kind::Experiment, Some(key), None)
            .next()
            .is_some()
    };
    for environment in machine.environments().filter(has_experiments) {
        let written =
            decided
                .writes
                .iter()
                .map(|write| &write.object)
                .filter(|object| match object.kind() {
                    Kind::Policy | Kind::Overlay => object.environment() == Some(environment),
                    kind => kind == Kind::Flag,
                });
        let mut next = Vec::from_iter(
            written.filter_map(|object| StateKey::new(StateKind::Flag, object.key()).ok()),
        );
        let mut seen = BTreeSet::new();
        while let Some(flag) = next.pop() {
            if seen.insert(flag.clone()) {
                found.extend(experiments_on(machine, environment, flag.key()));
                next.extend(machine.users_of(environment, &flag).cloned());
            }
        }
    }
    found
}
