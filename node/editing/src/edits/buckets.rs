//! Gives a new or promoted split the buckets that its subjects have, so that raising a share takes it from nobody (E2).

use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Flag, Policy, Rollout, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::served_with;
use pennon_raft_store::values::PendingOp;

use super::note;
use super::percentages::Split;
use crate::lint;
use crate::present::audience::covers;
use crate::reassignment::moved_percent;
use crate::splits::plain_rules;

/// The index of a rule, or `None` for the default.
pub(super) type Place = Option<usize>;

/// A policy whose splits are being laid out.
pub(crate) struct Layout<'a> {
    pub(crate) view: &'a Machine,
    pub(crate) object: &'a ObjectId,
    pub(crate) flag: &'a Flag,
}

/// The split at a place with its rule, unless it is an experiment.
fn split_at(policy: &Policy, place: Place) -> Option<(Rule, Rollout)> {
    let rule = match place {
        Some(at) => policy.rules[at].clone(),
        None => Rule::new(Vec::new(), policy.default.clone()),
    };
    let split = rule.serve.rollout()?.clone();
    split.experiment.is_none().then_some((rule, split))
}

/// The first of these rules' splits that hashes the same attribute as `like`.
fn first_split<'r>(rules: impl Iterator<Item = &'r Rule>, like: &Rollout) -> Option<&'r Rollout> {
    let mut splits = rules.filter_map(|rule| rule.serve.rollout());
    splits.find(|split| split.bucketing.attribute() == like.bucketing.attribute())
}

impl Layout<'_> {
    /// Lays out a new split like the one that its subjects reach in `before`, or else like the policy's first.
    pub(super) fn inherit(
        &self,
        before: &Policy,
        policy: &mut Policy,
        place: Place,
    ) -> Option<Warning> {
        let (rule, split) = split_at(policy, place)?;
        // Its subjects have the buckets of a running rollout.
        let served = served_with(self.view, self.object, before.clone());
        let mut known = plain_rules(&served);
        let reached = known
            .iter()
            .find(|old| covers(&old.when, &rule.when))
            .cloned();
        // The first split may still be in a pending change, or in the same draft.
        let pending = self
            .view
            .pending_on(self.object)
            .flat_map(|(_, change)| &change.writes);
        let pending = pending.filter(|write| write.object().as_ref() == Some(self.object));
        for write in pending {
            let step = write
                .shown
                .as_ref()
                .filter(|_| write.op == PendingOp::Rollout);
            let value = step.map_or(&write.value, |step| &step.after);
            known.extend(Policy::from_json(value).iter().flat_map(plain_rules));
        }
        known.extend(plain_rules(policy));
        let old = first_split(reached.iter().chain(&known), &split)?;
        match self.rebalanced(old, &split) {
            Some(new) => self.replace(policy, place, new),
            None => Some(note(
                "this percentage is finer than the flag's other split allows, so it chooses its subjects independently",
            )),
        }
    }

    /// Lays out each promoted split like the one that its subjects have in the target.
    pub(crate) fn promote(&self, target: &Policy, policy: &mut Policy) -> Vec<Warning> {
        let known = plain_rules(target);
        let places = Vec::from_iter(policy.rollouts().map(|(place, _)| place));
        let salt = self.flag.salt.as_deref().unwrap_or(self.object.key());
        let notes = places.into_iter().filter_map(|place| {
            let (rule, split) = split_at(policy, place)?;
            let named = known
                .iter()
                .find(|old| old.id.is_some() && old.id == rule.id);
            let same = known.iter().find(|old| old.when == rule.when);
            let reached = known.iter().find(|old| covers(&old.when, &rule.when));
            let is_gone = |old: &Rule| policy.rules.iter().all(|new| new.when != old.when);
            let absorbed = known
                .iter()
                .filter(|old| covers(&rule.when, &old.when) && is_gone(old));
            let old = first_split(
                [named, same, reached].into_iter().flatten().chain(absorbed),
                &split,
            )?;
            let mut new = self.rebalanced(old, &split)?;
            new.if_missing.clone_from(&split.if_missing);
            // An exact copy is best if it moves no more subjects.
            let [copied, rebalanced] = [&split, &new]
                .map(|one| moved_percent(&old.clone().into(), &one.clone().into(), salt));
            if copied <= rebalanced + 1e-9 {
                return None;
            }
            self.replace(policy, place, new)
        });
        notes.collect()
    }

    /// The percentages of `wanted` in the buckets of `old`. `None` if those are too coarse.
    fn rebalanced(&self, old: &Rollout, wanted: &Rollout) -> Option<Rollout> {
        let serve = Serve::from(wanted.clone());
        let percentages = serve
            .percentages()
            .into_iter()
            .map(|(name, percent)| (name.into(), percent));
        let split = Split {
            percentages: percentages.collect(),
            bucket_by: None,
        };
        let mut new = split
            .apply(&old.clone().into(), self.flag, None)
            .ok()?
            .rollout()?
            .clone();
        new.if_missing = wanted.if_missing.clone().or(new.if_missing);
        Some(new)
    }

    /// Puts a split in its place, unless a segment or prerequisite selects its audience by the same hash.
    fn replace(&self, policy: &mut Policy, place: Place, split: Rollout) -> Option<Warning> {
        let mut changed = policy.clone();
        match place {
            Some(at) => changed.rules[at].serve = split.into(),
            None => changed.default = split.into(),
        }
        let clashes = |policy: &Policy| {
            let text = policy.to_json().to_string();
            let warnings = lint::Write::over(self.view, self.object, &text).warnings(self.view);
            warnings
                .iter()
                .filter(|one| one.is(Code::SharedSalt))
                .count()
        };
        if changed != *policy && clashes(&changed) > clashes(policy) {
            return Some(note(
                "a segment or prerequisite has the salt of the flag's other split, so this one chooses its subjects independently",
            ));
        }
        *policy = changed;
        None
    }
}
