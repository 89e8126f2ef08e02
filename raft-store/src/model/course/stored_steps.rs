//! Policies that have the step of a rollout in them, as releases up to 0.7.0 stored it.
//!
//! The step replaced a rule or the default, and its rule was named after the rollout. Such values stay in the history, in
//! backups and in files. That of a running rollout is split once the cluster has level 16.

use pennon_evaluator::document::{Flag, Policy, Rule, Serve};

use crate::model::course::Course;
use crate::model::course::ending::release_rule;
use crate::model::values::Ramp;

impl Course<'_> {
    fn named_rule(&self, policy: &Policy) -> Option<usize> {
        let mut rules = policy.rules.iter();
        rules.position(|rule| rule.id.as_ref() == Some(&self.name))
    }

    /// Below level 15, a rule had its own name again at 100%.
    fn finished_rule(&self, policy: &Policy) -> Option<usize> {
        let mut finished = self.followed().filter(|_| !self.owns_default())?.clone();
        finished.serve = self.finished(self.ramp.steps.len() - 1);
        policy.rules.iter().position(|rule| *rule == finished)
    }

    /// Gives a policy back what the step replaced. Returns the index of the rule that the rollout follows.
    pub(crate) fn take_step_out(&self, policy: &mut Policy, flag: &Flag) -> Option<usize> {
        let control = Serve::Variant(self.ramp.control.clone());
        let off = policy.off(flag).to_owned();
        let named = self.named_rule(policy);
        let has_lost_default = named.is_some() && policy.default != control;
        if self.owns_default() && !has_lost_default {
            // The default of a flag that was off was never served, and so does not return.
            let served = self.before.as_ref().filter(|before| before.enabled);
            let default = served.map_or(control, |before| before.default.clone());
            policy.default = with_known_variants(default, flag, &off);
        }
        let Some(followed) = self.followed() else {
            named.map(|at| policy.rules.remove(at));
            return None;
        };
        let at = match named.or_else(|| self.finished_rule(policy)) {
            Some(at) => at,
            // At 100%, the default stood in for a rule without conditions.
            None if self.owns_default() => {
                policy.rules.push(followed.clone());
                policy.rules.len() - 1
            }
            None => return None,
        };
        policy.rules[at].serve = with_known_variants(followed.serve.clone(), flag, &off);
        policy.rules[at].id = free_id(policy, at, followed);
        Some(at)
    }

    /// Makes the step in a policy a plain split.
    pub(crate) fn release_step(&self, policy: &mut Policy) {
        if let Some(at) = self.named_rule(policy) {
            let own = self.followed().filter(|rule| !Ramp::has_written(rule));
            let id = own.and_then(|rule| free_id(policy, at, rule));
            release_rule(policy, at, id);
        }
    }

    /// Takes the variant from the hosts of a canary.
    pub(crate) fn remove_canary_rule(&self, policy: &mut Policy) {
        self.named_rule(policy).map(|at| policy.rules.remove(at));
    }
}

/// At 100% nothing named the control, so it may have been removed. The off variant stands in for it.
fn with_known_variants(mut serve: Serve, flag: &Flag, off: &str) -> Serve {
    let names: Vec<&mut String> = match &mut serve {
        Serve::Variant(name) => vec![name],
        Serve::Rollout(split) => {
            let weighted = split.weights.iter_mut().map(|share| &mut share.variant);
            weighted.chain(&mut split.if_missing).collect()
        }
        _ => Vec::new(),
    };
    for name in names {
        if !flag.variants.contains_key(name) {
            off.clone_into(name);
        }
    }
    serve
}

/// The id for the rule at an index: that of `old`, unless another rule has taken it.
fn free_id(policy: &Policy, at: usize, old: &Rule) -> Option<String> {
    let name = old.name(at);
    let mut others = policy.rules.iter().enumerate();
    let is_taken = others.any(|(other, rule)| other != at && rule.name(other) == name);
    match is_taken {
        true => Some(format!("{name}-{}", at + 1)),
        false => old.id.clone(),
    }
}
