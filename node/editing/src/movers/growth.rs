//! Proves that an edit of a boolean flag's policy takes the feature from nobody. A false result proves nothing.

use std::collections::BTreeSet;

use pennon_evaluator::document::{Flag, Policy, Rule, Serve};

use crate::reassignment::moved_percent;

/// Far below one bucket, and far above rounding errors.
const PERCENT_ERROR: f64 = 1e-9;

/// The share of true among the shares of variants. `None` unless all are booleans.
fn true_percent(flag: &Flag, shares: &[(&str, f64)]) -> Option<f64> {
    let parts = shares.iter().map(|(variant, percent)| {
        Some(f64::from(flag.variants.get(*variant)?.as_bool()?) * percent)
    });
    parts.sum()
}

pub(super) struct Growth<'a> {
    pub(super) key: &'a str,
    pub(super) flag: &'a Flag,
}

impl Growth<'_> {
    /// Both policies count as enabled, with the same definition, segments and required flags.
    pub(super) fn of_policy(&self, old: &Policy, new: &Policy) -> bool {
        // Subjects who fail a prerequisite, or lack what a split hashes, get the off variant.
        if [old, new]
            .iter()
            .any(|one| !self.is(one.off(self.flag), false))
        {
            return false;
        }
        let [had, has] = [old, new].map(|policy| self.targeted(policy, |one| !self.is(one, false)));
        if had.is_empty() && self.is_never_true(&old.rules, &old.default) {
            return true;
        }
        let [lacked, lacks] =
            [old, new].map(|policy| self.targeted(policy, |one| !self.is(one, true)));
        if old.prerequisites != new.prerequisites
            || !had.is_subset(&has)
            || !lacks.is_subset(&lacked)
        {
            return false;
        }
        let mut left = &old.rules[..];
        for rule in &new.rules {
            match left {
                [first, rest @ ..]
                    if first.when == rule.when && self.of_serve(&first.serve, &rule.serve) =>
                {
                    left = rest;
                }
                // A new rule takes its subjects from the rules below it.
                _ if self.is_always_true(&rule.serve) || self.is_never_true(left, &old.default) => {
                }
                _ => return false,
            }
        }
        left.is_empty() && self.of_serve(&old.default, &new.default)
    }

    fn of_serve(&self, old: &Serve, new: &Serve) -> bool {
        // Subjects outside an experiment go on to the next rule.
        let [was, is] = [old, new].map(|serve| serve.rollout()?.experiment.as_ref());
        if was != is {
            return false;
        }
        if old == new || self.is_always_true(new) || self.is_never_true(&[], old) {
            return true;
        }
        let is_hashed_alike = old.rollout().zip(new.rollout()).is_some_and(|(was, is)| {
            was.bucketing == is.bucketing && was.if_missing == is.if_missing
        });
        let [from, to] =
            [old, new].map(|serve| true_percent(self.flag, &Vec::from_iter(serve.percentages())));
        // If no more subjects move than the share grows by, they all gain.
        let moved = moved_percent(old, new, self.flag.salt.as_deref().unwrap_or(self.key));
        is_hashed_alike
            && from
                .zip(to)
                .is_some_and(|(from, to)| moved <= to - from + PERCENT_ERROR)
    }

    fn is(&self, variant: &str, value: bool) -> bool {
        self.flag
            .variants
            .get(variant)
            .and_then(|one| one.as_bool())
            == Some(value)
    }

    fn is_always_true(&self, serve: &Serve) -> bool {
        serve.variant().is_some_and(|one| self.is(one, true))
    }

    fn is_never_true(&self, rules: &[Rule], default: &Serve) -> bool {
        let mut serves = rules.iter().map(|rule| &rule.serve).chain([default]);
        serves.all(|serve| {
            let shares = serve.percentages().into_iter();
            let served = shares.filter(|(_, percent)| *percent > 0.0);
            let if_missing = serve.rollout().and_then(|one| one.if_missing.as_deref());
            let mut variants = served.map(|(variant, _)| variant).chain(if_missing);
            variants.all(|variant| self.is(variant, false))
        })
    }

    fn targeted<'a>(
        &self,
        policy: &'a Policy,
        gets: impl Fn(&str) -> bool,
    ) -> BTreeSet<&'a String> {
        let targets = policy.targets.iter().filter(|one| gets(&one.variant));
        targets.flat_map(|one| &one.subjects).collect()
    }
}
