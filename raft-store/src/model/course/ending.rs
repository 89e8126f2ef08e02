//! How a rollout returns the split that it borrowed: as it was, or as the user's own with the percentage that it reached.

use pennon_evaluator::document::{Flag, Policy, Rule, Serve};

use super::{Course, PARTS, layer_of, replace_rule};
use crate::model::values::Ramp;

/// Ends the key of a guard's experiment in a rule that keeps its layer.
pub(super) const KEPT: &str = "-kept";

/// The circumstances in which a rollout is taken back.
#[derive(Clone, Copy)]
pub(crate) struct TakenBack {
    /// Whether a person, and not only the rollout, wants the flag enabled.
    pub(crate) is_wanted_on: bool,
    /// Whether a guard or a kill switch has stopped it.
    pub(crate) after_harm: bool,
}

impl Course<'_> {
    fn position(&self, policy: &Policy) -> Option<usize> {
        policy
            .rules
            .iter()
            .position(|rule| rule.id.as_ref() == Some(&self.name))
    }

    pub(crate) fn owns_default(&self) -> bool {
        self.replaced().is_none_or(|rule| rule.when.is_empty())
    }

    /// Puts the rule that it replaced in the place of its own.
    fn return_rule(&self, policy: &mut Policy, own: Option<&Rule>) {
        let mut replaced = self.replaced().cloned();
        if let Some(rule) = &mut replaced {
            rule.id = free_id(policy, own, rule);
        }
        replace_rule(policy, own, replaced);
    }

    /// Removes its rule, if that is unchanged. It is all that is left of a rollout whose default was replaced.
    pub(crate) fn remove_rule(&self, policy: &mut Policy, step: usize) {
        if let Some(rule) = self
            .owned(step)
            .0
            .filter(|rule| policy.rules.contains(rule))
        {
            self.return_rule(policy, Some(&rule));
        }
    }

    /// Undoes the steps in a policy that was written while it ran.
    pub(crate) fn take_back(&self, policy: &mut Policy, flag: &Flag, cause: TakenBack) {
        let control = Serve::Variant(self.ramp.control.clone());
        let named = self.position(policy).map(|at| policy.rules[at].clone());
        let has_lost_default = named.is_some() && policy.default != control;
        // In an earlier generation, a rule has its old name again at 100%.
        let rule = named.or_else(|| self.owned(self.ramp.steps.len() - 1).0);
        self.return_rule(policy, rule.as_ref());
        if !self.owns_default() || has_lost_default {
            return;
        }
        let absent = Policy::serving(&self.ramp.control, false);
        let before = self.before.as_ref().unwrap_or(&absent);
        policy.default = before.default.clone();
        if before.enabled {
            return;
        }
        if policy.off(flag) != self.ramp.control {
            // The off variant was changed, so turning the flag off would not serve what it did.
            policy.default = control;
            return;
        }
        let is_relied_on = cause.is_wanted_on || serves_more(policy, before, &self.ramp.control);
        // The record of a layered rollout does not say whether anyone chose this default.
        if !self.generation.grows_in_place()
            && before.is_untargeted(flag)
            && (is_relied_on || cause.after_harm)
        {
            policy.default = control;
        }
        // The default of a disabled flag was not served, and a rollback must not launch it.
        policy.enabled &= is_relied_on
            && policy
                .default
                .variants()
                .all(|name| name == self.ramp.control);
    }

    /// Makes its split the user's own.
    pub(crate) fn keep(&self, policy: &mut Policy) {
        if let Some(at) = self.position(policy) {
            let own = self.replaced().filter(|rule| !Ramp::has_written(rule));
            let id = own.and_then(|rule| free_id(policy, policy.rules.get(at), rule));
            release_rule(policy, at, id);
        }
    }

    /// Serves the control wherever the rollout served anything, for when the earlier policy is no longer valid.
    pub(crate) fn fall_back(&self, policy: &mut Policy) {
        let control = Serve::Variant(self.ramp.control.clone());
        let is_restored = |rule: &&mut Rule| {
            // It can have come back under another id.
            self.replaced()
                .is_some_and(|old| rule.when == old.when && rule.serve == old.serve)
        };
        for rule in policy.rules.iter_mut().filter(is_restored) {
            rule.serve = control.clone();
        }
        if self.owns_default() {
            policy.default = control;
        }
    }
}

/// The id of a borrowed rule that takes the place of `own`: its old one, or else none, or else a new one.
fn free_id(policy: &Policy, own: Option<&Rule>, borrowed: &Rule) -> Option<String> {
    // A duplicate name makes the policy invalid, which would block the rollback. A rule without an id is named by its position.
    let rules = &policy.rules;
    let at = rules.iter().position(|rule| Some(rule) == own);
    let at = at.unwrap_or(rules.len());
    let positional = format!("rule-{}", at + 1);
    let is_free = |id: &Option<String>| {
        let name = id.as_ref().unwrap_or(&positional);
        (0..rules.len()).all(|other| other == at || rules[other].name(other) != *name)
    };
    let numbered = (2..).map(|number| Some(format!("{positional}-{number}")));
    let mut ids = [borrowed.id.clone(), None].into_iter().chain(numbered);
    ids.find(is_free).flatten()
}

/// Turns the rule of a rollout into a plain rule with this id, or into the default. No subject moves.
pub fn release_rule(policy: &mut Policy, at: usize, id: Option<String>) {
    let is_last = at + 1 == policy.rules.len();
    let rule: &mut Rule = &mut policy.rules[at];
    if let Serve::Rollout(split) = &mut rule.serve {
        // Only its layer says who has the variant, and a layer needs an experiment. Another key ends that of the guard.
        if layer_of(split).is_some_and(|layer| layer.end - layer.start < PARTS) {
            if let Some(experiment) = &mut split.experiment
                && let Ok(key) =
                    format!("{}{KEPT}", experiment.key.as_str().trim_end_matches(KEPT)).parse()
            {
                experiment.key = key;
            }
            return;
        }
        split.experiment = None;
    }
    rule.id = id;
    if is_last && rule.when.is_empty() && rule.id.is_none() {
        policy.default = policy.rules.remove(at).serve;
    }
}

/// Whether someone has added a rule or a target that serves a feature, and so relies on the flag being enabled.
fn serves_more(policy: &Policy, before: &Policy, off: &str) -> bool {
    let [now, then] = [policy, before].map(|side| {
        let targets = side.targets.iter().filter(|target| target.variant != off);
        foldhash::HashSet::from_iter(
            targets.flat_map(|target| target.subjects.iter().map(|key| (key, &target.variant))),
        )
    });
    let is_old = |rule: &Rule| {
        before
            .rules
            .iter()
            .any(|old| old.when == rule.when && old.serve.percentages() == rule.serve.percentages())
    };
    let mut rules = policy.rules.iter().filter(|rule| !is_old(rule));
    rules.any(|rule| rule.serve.variants().any(|name| name != off)) || !now.is_subset(&then)
}
