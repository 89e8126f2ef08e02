//! Rules that belong to a rollout or an experiment, and the warnings for a write that disturbs one. Pure.

use std::fmt;

use pennon_evaluator::document::{Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, HOST};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, Ramp};

/// What manages a rule.
#[derive(Clone, Debug, PartialEq)]
pub enum Owner {
    /// An open pending change that has taken a step. It also manages the default.
    Rollout { key: String, rule_id: String },
    /// An experiment that was started and not stopped.
    Experiment { key: String },
}

impl Owner {
    pub(crate) fn owns(&self, rule: &Rule) -> bool {
        match self {
            Self::Rollout { rule_id, .. } => rule.id.as_ref() == Some(rule_id),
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
            Self::Rollout { key, .. } => write!(f, "rollout {key}"),
            Self::Experiment { key } => write!(f, "experiment {key}"),
        }
    }
}

/// The owners of a policy's rules.
#[derive(Clone, Debug, Default)]
pub struct Owners(pub Vec<Owner>);

/// The rollout that manages a policy.
pub fn rollout(view: &Machine, policy: &ObjectId) -> Option<Owner> {
    let mut open = view.pending_on(policy);
    let (key, change) = open.find(|(_, change)| change.started_rollout().is_some())?;
    Some(Owner::Rollout {
        key: key.to_string(),
        rule_id: change.rule_name(),
    })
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
        Self::find(rollout(view, object), object, rules, text)
    }

    /// As [`Owners::of`], in any configuration. `text` reads its objects.
    pub fn find<'a, 'r>(
        rollout: Option<Owner>,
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
        let mut owners = Self(Vec::from_iter(rollout));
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

    pub fn rollout(&self) -> Option<&Owner> {
        self.0.iter().find(|owner| owner.is_rollout())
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
    // A rollout within one audience does not depend on the default.
    let is_of_default = |rule: &&Rule| {
        rule.when
            .iter()
            .all(|clause| clause.attribute.as_deref() == Some(HOST))
    };
    let moves_default =
        owner.is_rollout() && old.iter().all(is_of_default) && before.default != after.default;
    if old.is_empty() || old == new && !moves_default {
        return None;
    }
    if let ([was], [now]) = (&old[..], &new[..])
        && !owner.is_rollout()
        && pennon_raft_store::plan::keeps_subjects(was, now)
    {
        return None;
    }
    let message = match (owner.is_rollout(), new.is_empty()) {
        (true, true) => format!("this removes the rule of {owner}, so the rollout cannot continue"),
        (true, false) if old == new => format!(
            "this changes the default of {owner}, so the rollout cannot continue, and its rule is removed"
        ),
        (true, false) => format!(
            "this changes the rule of {owner}, so the rollout cannot continue; \
             its rule stays in the policy, and no guard will roll it back"
        ),
        (false, true) => format!("this removes the rule of {owner}, which ends its enrollment"),
        (false, false) => format!(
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
        let consequence = match owner.is_rollout() {
            _ if rule.matches_everyone() => "it matches all subjects, so none gets there",
            true => "the subjects that it matches leave the rollout, and a rollback spares them",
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
