//! Rules that belong to an experiment, and the warnings for a write that disturbs one. Pure.

use std::fmt;

use pennon_evaluator::Code;
use pennon_evaluator::document::{Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, Ramp};

/// What manages a rule.
#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// An open pending change that has taken a step. Its step is in an overlay, so it owns no stored rule.
    Rollout { key: String },
    /// An experiment that was started and not stopped.
    Experiment { key: String },
}

impl Owner {
    pub(crate) fn owns(&self, rule: &Rule) -> bool {
        match self {
            Self::Rollout { .. } => false,
            Self::Experiment { key } => rule.has_experiment(key),
        }
    }

    pub(crate) fn is_rollout(&self) -> bool {
        matches!(self, Self::Rollout { .. })
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rollout { key } => write!(f, "rollout {key}"),
            Self::Experiment { key } => write!(f, "experiment {key}"),
        }
    }
}

/// The experiments that own rules of a policy.
#[derive(Clone, Debug, Default)]
pub struct Owners(pub Vec<Owner>);

/// The rollout that manages a policy.
pub fn rollout(view: &Machine, policy: &ObjectId) -> Option<Owner> {
    let (key, _) = view.running_rollout(policy)?;
    let key = key.to_string();
    Some(Owner::Rollout { key })
}

/// Whether an experiment holds the subjects of a running rollout's guards.
pub fn is_of_rollout(view: &Machine, experiment: &ObjectId, config: &ExperimentConfig) -> bool {
    experiment.environment().is_some_and(|environment| {
        let policy = ObjectId::policy(environment.clone(), config.flag.as_str());
        let mut names = view.pending_on(&policy).flat_map(|(_, change)| {
            [false, true].map(|of_canary| change.experiment_name(of_canary))
        });
        names.any(|name| name == experiment.key())
    })
}

impl Owners {
    /// The owners of these rules of the policy `object`.
    pub fn of(view: &Machine, object: &ObjectId, rules: &[Rule]) -> Self {
        let text = |id: &ObjectId| Some(&*view.object(id)?.value);
        Self::find(object, rules, text)
    }

    /// As [`Owners::of`], in any configuration. `text` reads its objects.
    pub fn find<'a, 'r>(
        object: &ObjectId,
        rules: impl IntoIterator<Item = &'r Rule>,
        text: impl Fn(&ObjectId) -> Option<&'a str>,
    ) -> Self {
        let running = |rule: &Rule| {
            let key = rule.experiment()?.key.as_str();
            let id = ObjectId::experiment(object.environment()?.clone(), key);
            let value = serde_json::from_str(text(&id)?).ok()?;
            let config: ExperimentConfig = crate::tolerant::from_value(&value).ok()?;
            let is_running = config.flag == object.key() && !config.is_stopped();
            is_running.then(|| Owner::Experiment { key: key.into() })
        };
        // A guard's experiment belongs to its rollout.
        let mut owners = Self::default();
        for rule in rules {
            if owners.of_rule(rule).is_none() && !Ramp::has_written(rule) {
                owners.0.extend(running(rule));
            }
        }
        owners
    }

    pub(crate) fn of_rule(&self, rule: &Rule) -> Option<&Owner> {
        self.0.iter().find(|owner| owner.owns(rule))
    }

    /// What writing `after` over `before` does to managed rules.
    pub fn warnings(&self, before: Option<&Policy>, after: &Policy) -> Vec<Warning> {
        let mut found = Vec::new();
        if let Some(before) = before {
            for owner in &self.0 {
                found.extend(altered(owner, before, after));
                found.extend(reordered(owner, &before.rules, &after.rules));
            }
        }
        let old = before.map_or(&[][..], |before| &before.rules);
        for (rule, position) in after.rules.iter().zip(1..) {
            if self.of_rule(rule).is_none() && !old.iter().any(|old| is_same_split(old, rule)) {
                found.extend(unowned(rule, position));
            }
        }
        found
    }
}

/// The warning about a change of the rules that `owner` manages, if there is one.
pub(crate) fn altered(owner: &Owner, before: &Policy, after: &Policy) -> Option<Warning> {
    let [old, new] = [before, after].map(|policy| {
        let owned = policy.rules.iter().filter(|rule| owner.owns(rule));
        Vec::from_iter(owned)
    });
    if old.is_empty() || old == new {
        return None;
    }
    if let ([was], [now]) = (&old[..], &new[..])
        && pennon_raft_store::plan::keeps_subjects(was, now)
    {
        return None;
    }
    let message = match new.is_empty() {
        true => format!("this removes the rule of {owner}, which ends its enrollment"),
        false => format!(
            "this changes the rule of {owner}; if that reassigns subjects, its results start over"
        ),
    };
    Some(Code::ManagedRuleChanged.warning(message))
}

/// The rules that are new before the first rule of `owner`, or new after it.
fn reordered(owner: &Owner, old: &[Rule], new: &[Rule]) -> Vec<Warning> {
    let place = |rules: &[Rule]| rules.iter().position(|rule| owner.owns(rule));
    let (Some(was), Some(is)) = (place(old), place(new)) else {
        return Vec::new();
    };
    let check = |(at, rule): (usize, &Rule)| {
        let position = at + 1;
        let neighbors = if at < is { &old[..was] } else { &old[was..] };
        if owner.owns(rule) || neighbors.contains(rule) {
            return None;
        }
        if at > is {
            let message = format!(
                "rule {position} comes after the rule of {owner}, so it does not apply to the \
                 subjects in there; move it before rule {}",
                is + 1
            );
            return Some(Code::AfterManagedRule.warning(message));
        }
        let consequence = match rule.matches_everyone() {
            true => "it matches all subjects, so none gets there",
            false => "the subjects that it matches leave the experiment",
        };
        let message = format!("rule {position} comes before the rule of {owner}: {consequence}");
        Some(Code::ManagedRuleShadowed.warning(message))
    };
    new.iter().enumerate().filter_map(check).collect()
}

/// The warning about a new rule that looks managed and is not.
fn unowned(rule: &Rule, position: usize) -> Option<Warning> {
    let message = if Ramp::has_written(rule) {
        format!(
            "rule {position} was made by a rollout that is not running here, so no guard will \
             roll it back; remove it and start a rollout"
        )
    } else {
        format!(
            "rule {position} assigns subjects to experiment {}, which is not running here; \
             start it to get results, or remove the rule",
            rule.experiment()?.key
        )
    };
    Some(Code::ManagedRuleCopied.warning(message))
}

/// Whether `new` is `old`, perhaps with other weights or clauses.
fn is_same_split(old: &Rule, new: &Rule) -> bool {
    let identity = |rule: &Rule| {
        let rollout = rule.serve.rollout()?;
        let experiment = rule.experiment().map(|one| one.key.clone());
        Some((rule.id.clone(), rollout.bucketing.salt.clone(), experiment))
    };
    identity(old) == identity(new)
}
