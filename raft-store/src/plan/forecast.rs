//! What the pending changes of an object will do to it, one after the other. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_evaluator::document::{Document, Policy};
use serde_json::{Value, json};

use super::approvals::parsed;
use super::switches;
use super::{flag_of, pending::members, served_with};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::merge::{absent_policy, merge};
use crate::model::values::{PendingChange, PendingEffect, PendingOp, PendingState, PendingWrite};

/// One object, with the rest of the configuration.
#[derive(Clone, Copy)]
pub(super) struct Forecast<'a> {
    pub(super) machine: &'a Machine,
    pub(super) object: &'a ObjectId,
}

/// Open changes by key.
pub(super) type Changes<'a> = BTreeMap<&'a str, &'a PendingChange>;

/// Which changes are expected to run.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Expecting {
    Approved,
    AlsoRequested,
    /// Also those that are paused or suspended.
    AllScheduled,
}

/// What one of two changes of an object does to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clash {
    /// The other change makes this one lapse.
    Lapses,
    /// This change makes the other one lapse.
    Ends,
    /// Whichever is applied first makes the other lapse.
    Excludes,
    /// This change replaces the default that the other one sets earlier.
    Replaces,
    /// The other change later replaces the default that this one sets.
    IsReplaced,
    /// The other change will need a new approval.
    VoidsApproval,
}

impl<'a> Forecast<'a> {
    pub(super) fn stored(self) -> Value {
        parsed(self.machine.object(self.object).map(|found| &*found.value))
    }

    pub(super) fn changes(self) -> Changes<'a> {
        let open = self.machine.pending_on(self.object);
        open.map(|(key, change)| (&**key, &**change)).collect()
    }

    pub(super) fn write(self, change: &PendingChange) -> Option<&PendingWrite> {
        change.writes.iter().find(|write| write.is_of(self.object))
    }

    /// The value after the next step of a change, if that runs on `current`. `None` on a conflict.
    pub(super) fn after(self, change: &PendingChange, current: &Value) -> Option<Value> {
        self.after_write(change, self.write(change)?, current)
    }

    pub(super) fn after_write(
        self,
        change: &PendingChange,
        write: &PendingWrite,
        current: &Value,
    ) -> Option<Value> {
        let stepped = || {
            Some(
                self.next_step(change, current)?
                    .stored
                    .to_json_like(current),
            )
        };
        match write.op {
            PendingOp::Rollout => stepped(),
            _ if change.shortcut.is_some() => stepped(),
            _ if write.only_disables() => Some(self.switched(current, false)),
            PendingOp::Enable | PendingOp::Disable => Some(self.switched(current, true)),
            PendingOp::Members => members::fits(write, current).then(|| current.clone()),
            PendingOp::Delete => (write.before == *current).then_some(Value::Null),
            // As on a missing policy, an edit that builds on another one cannot run without that.
            PendingOp::Put if self.lacks_base(write, current) => None,
            PendingOp::Put => merge(&self.base(write, current), &write.value, current),
        }
    }

    /// What a change shows that it does. A step writes no policy, so it shows what is served.
    pub(super) fn effect(
        self,
        change: &PendingChange,
        before: Value,
        after: Value,
    ) -> PendingEffect {
        let is_step = change.rollout.is_some() || change.shortcut.is_some();
        let Some(step) = is_step.then(|| self.next_step(change, &before)).flatten() else {
            return PendingEffect::new(before, after);
        };
        let after = step.served.to_json_like(&after);
        let before = match Policy::from_json(&before) {
            Ok(policy) => served_with(self.machine, self.object, policy).to_json_like(&before),
            Err(_) => before,
        };
        PendingEffect::new(before, after)
    }

    fn switched(self, current: &Value, on: bool) -> Value {
        let created = || {
            let flag = flag_of(self.machine, self.object).ok()?;
            Some(Policy::serving(flag.on_variant(), on))
        };
        let policy = Policy::from_json(current).ok().or_else(created);
        let Some(mut policy) = policy else {
            return Value::Null;
        };
        policy.enabled = on;
        let value = policy.to_json_like(current);
        match switches::with_off_variant_for(self.machine, self.object, &value.to_string(), on) {
            Some(adjusted) => parsed(Some(&adjusted)),
            None => value,
        }
    }

    /// What a put was made against. Two changes that each create a policy or a segment both started from an empty one.
    fn base(self, write: &PendingWrite, current: &Value) -> Value {
        match self.object.kind() {
            _ if !write.before.is_null() || current.is_null() => write.before.clone(),
            Kind::Segment => json!({}),
            Kind::Policy if self.is_placeholder_for(write, current) => current.clone(),
            Kind::Policy => self.first_base(write, current).unwrap_or_default(),
            _ => Value::Null,
        }
    }

    /// Whether a put was made against some targeting, and meets the placeholder that is stored.
    fn lacks_base(self, write: &PendingWrite, current: &Value) -> bool {
        let (Kind::Policy, Some(found)) = (self.object.kind(), self.machine.object(self.object))
        else {
            return false;
        };
        let marked = self
            .machine
            .kill_switch(self.object)
            .and_then(|record| record.placeholder);
        marked == Some(found.version.get())
            && *current == self.stored()
            && Policy::from_json(&write.before).is_ok_and(|base| {
                base != Policy::serving(base.default.variant().unwrap_or_default(), base.enabled)
            })
    }

    /// Whether a write that was made against no policy meets one that a disable has created. If somebody chooses the
    /// same value, the write gets a base at once.
    pub(super) fn is_placeholder_for(self, write: &PendingWrite, current: &Value) -> bool {
        write.before.is_null()
            && !current.is_null()
            && Policy::from_json(current).ok()
                == Policy::from_json(&self.switched(&Value::Null, false)).ok()
    }

    /// The base that a write against no policy needs when another one stores `new`. `None` if it can stay without one.
    pub(super) fn base_after(
        self,
        write: &PendingWrite,
        new: &Value,
        is_switch: bool,
    ) -> Option<Value> {
        let stored = self.stored();
        let is_first_switch =
            is_switch && (stored.is_null() || self.is_placeholder_for(write, &stored));
        let base = match (is_first_switch, self.is_placeholder_for(write, new)) {
            // Somebody chose what looks like a placeholder.
            (false, true) => self.first_base(write, new)?,
            // A launch chooses the default only until the percentage that somebody has asked for is due.
            (true, false) => {
                let flag = flag_of(self.machine, self.object).ok()?;
                match Policy::from_json(&write.value).ok()?.default.variant() {
                    Some(name) if name == flag.off_variant || name == flag.on_variant() => {
                        self.first_base(write, new)?
                    }
                    _ => self.switched(new, false),
                }
            }
            _ => return None,
        };
        // A put of its own base would count as a disable.
        (Policy::from_json(&base).ok() != Policy::from_json(&write.value).ok()).then_some(base)
    }

    /// The base of a first policy, now that somebody else has made one.
    fn first_base(self, write: &PendingWrite, current: &Value) -> Option<Value> {
        let flag = flag_of(self.machine, self.object).ok()?;
        let initial = Policy::serving(&flag.off_variant, false);
        // An edit changes a part of the initial policy, and never enables it. Anything else also states the default.
        match Policy::from_json(&write.value) {
            Ok(edited) if !edited.enabled && edited != initial => Some(initial.to_json()),
            _ => Some(absent_policy(&flag, &Policy::from_json(current).ok()?)),
        }
    }

    /// The change, made against the default that an earlier scheduled change has set, if that resolves their conflict.
    /// So "10% on Monday, 50% on Wednesday" is a sequence.
    pub(super) fn following(
        self,
        change: &PendingChange,
        current: &Value,
    ) -> Option<PendingChange> {
        let is_edit = change.shortcut.is_none();
        let mut change = change.clone();
        let write = change
            .writes
            .iter_mut()
            .find(|write| write.is_of(self.object));
        let write =
            write.filter(|write| is_edit && write.op == PendingOp::Put && write.is_of_policy())?;
        let mut base = Policy::from_json(&self.base(write, current)).ok()?;
        base.default = Policy::from_json(current).ok()?.default;
        write.before = base.to_json_like(current);
        self.after(&change, current).map(|_| change)
    }

    /// The effect of each change that has not started, at its turn, and the value after all of them.
    pub(super) fn run<'c>(
        self,
        changes: &Changes<'c>,
        mut current: Value,
        expecting: Expecting,
    ) -> (BTreeMap<&'c str, PendingEffect>, Value) {
        let mut order = Vec::from_iter(changes.iter().filter(|(_, change)| change.step == 0));
        order.sort_by_key(|(_, change)| turn(change));
        let (mut effects, mut last_ms, today) = (BTreeMap::new(), None, current.clone());
        for (key, change) in order {
            let followed = || {
                self.after(change, &today)?;
                let next = self.following(change, &current);
                self.after(
                    &next.filter(|_| is_earlier(last_ms, change.at_ms))?,
                    &current,
                )
            };
            let Some(after) = self.after(change, &current).or_else(followed) else {
                continue;
            };
            let before = current.clone();
            let will_run = match change.state {
                // Nothing can build on a change whose time is unknown.
                PendingState::Active => change.once.is_none(),
                PendingState::AwaitingApproval => {
                    expecting != Expecting::Approved && change.at_ms.is_some()
                }
                _ => expecting == Expecting::AllScheduled && change.at_ms.is_some(),
            };
            if will_run {
                (current, last_ms) = (after.clone(), change.at_ms);
            }
            effects.insert(*key, self.effect(change, before, after));
        }
        (effects, current)
    }

    /// The changes that can run at their turn. Some can only then, because they build on an earlier one.
    pub(super) fn in_sequence<'c>(self, changes: &Changes<'c>, current: &Value) -> Vec<&'c str> {
        let (effects, _) = self.run(changes, current.clone(), Expecting::AllScheduled);
        effects.into_keys().collect()
    }

    /// Whether the next step of a change can run now, or at its turn.
    pub(super) fn fits(self, key: &str, change: &PendingChange) -> bool {
        let (mut changes, current) = (self.changes(), self.stored());
        changes.insert(key, change);
        self.after(change, &current).is_some()
            || self.in_sequence(&changes, &current).contains(&key)
    }

    /// Whether the approval of a change covers this result: it is what was shown, or the flag is off. The steps of a
    /// running rollout have their own approval.
    pub(super) fn is_covered(
        self,
        write: &PendingWrite,
        shown: &PendingEffect,
        after: &Value,
    ) -> bool {
        let after = Policy::from_json(after).ok();
        let Some((mut shown, mut after)) = shown.after_beside(after.as_ref()).zip(after) else {
            return true;
        };
        // Another edit of the same subjects makes it lapse, so the edit is still the one that was approved. An approver who
        // saw a flag that is off has agreed to serve nobody.
        if write.only_targets && shown.enabled {
            return true;
        }
        // What release 0.7.0 showed has the step of a running rollout.
        if let Some((_, rollout)) = self.machine.running_rollout(self.object) {
            let id = Some(rollout.rule_name());
            shown.rules.retain(|rule| rule.id != id);
            after.rules.retain(|rule| rule.id != id);
        }
        !after.enabled || shown == after
    }

    /// The approved changes whose approval does not cover what they will do, whether or not requested ones run first.
    fn uncovered<'c>(self, changes: &Changes<'c>, current: &Value) -> Vec<&'c str> {
        let approved = changes
            .iter()
            .filter(|(_, change)| is_bound_by_approval(change));
        let mut approved = Vec::from_iter(approved);
        for expecting in [Expecting::AlsoRequested, Expecting::Approved] {
            if approved.is_empty() {
                break;
            }
            let (effects, _) = self.run(changes, current.clone(), expecting);
            approved.retain(|(key, change)| {
                let Some(write) = self.write(change) else {
                    return false;
                };
                let both = write.shown.as_ref().zip(effects.get(**key));
                both.is_some_and(|(shown, effect)| !self.is_covered(write, shown, &effect.after))
            });
        }
        approved.into_iter().map(|(key, _)| *key).collect()
    }

    /// What `first` does to `second` by running before it.
    fn clash(
        self,
        first: &PendingChange,
        second: &PendingChange,
        current: &Value,
    ) -> Option<Clash> {
        let after = self.after(first, current).filter(|_| first.step == 0)?;
        if self.after(second, &after).is_some() {
            return None;
        }
        let follows =
            is_earlier(first.at_ms, second.at_ms) && self.following(second, &after).is_some();
        Some(if follows {
            Clash::IsReplaced
        } else {
            Clash::Ends
        })
    }

    fn clashes(self, key: &'a str, change: &'a PendingChange) -> Vec<(&'a str, Clash)> {
        let (mut changes, mut found) = (self.changes(), Vec::new());
        changes.remove(key);
        // A shortcut writes the part of its rollout on purpose.
        changes.retain(|_, other| change.shortcut.is_none() && other.shortcut.is_none());
        if changes.is_empty() {
            return found;
        }
        let current = self.stored();
        let in_sequence = self.in_sequence(&self.changes(), &current);
        let builds_on_others =
            |key: &str, one| in_sequence.contains(&key) && self.after(one, &current).is_none();
        for (other_key, other) in &changes {
            let can_precede =
                |a: &PendingChange, b: &PendingChange| b.step > 0 || !is_earlier(b.at_ms, a.at_ms);
            let pairs = [(change, *other, *other_key), (*other, change, key)];
            let [ours, theirs] = pairs.map(|(first, second, second_key)| {
                let clash = self.clash(first, second, &current);
                clash
                    .filter(|_| can_precede(first, second) && !builds_on_others(second_key, second))
            });
            let both_run = |first: &PendingChange, second: &PendingChange| {
                is_earlier(first.at_ms, second.at_ms)
                    && in_sequence.contains(&key)
                    && in_sequence.contains(other_key)
            };
            let clash = match (ours, theirs) {
                (Some(_), Some(_)) => Some(Clash::Excludes),
                // A change between the two can undo the first, as a disable between an enable and a deletion does.
                (Some(Clash::Ends), None) if both_run(change, other) => None,
                (None, Some(Clash::Ends)) if both_run(other, change) => None,
                (None, Some(Clash::Ends)) => Some(Clash::Lapses),
                (None, Some(_)) => Some(Clash::Replaces),
                (ours, None) => ours,
            };
            found.extend(clash.map(|clash| (*other_key, clash)));
        }
        if self.object.kind() == Kind::Policy && change.state != PendingState::Active {
            let mut approved = change.clone();
            (approved.state, approved.approved_by) = (PendingState::Active, None);
            let mut with_it = changes.clone();
            with_it.insert(key, &approved);
            let voided = self.uncovered(&with_it, &current);
            let voided = changes.keys().filter(|key| voided.contains(key));
            found.extend(voided.map(|key| (*key, Clash::VoidsApproval)));
        }
        found
    }
}

/// The value of an object after the changes that are scheduled up to a time, apart from rollouts, and whether those
/// only disable it.
pub fn expected_at(machine: &Machine, object: &ObjectId, at_ms: u64) -> (Value, bool) {
    let forecast = Forecast { machine, object };
    let mut changes = forecast.changes();
    changes
        .retain(|_, change| change.rollout.is_none() && change.at_ms.is_some_and(|ms| ms <= at_ms));
    let (_, value) = forecast.run(&changes, forecast.stored(), Expecting::AllScheduled);
    let mut writes = changes.values().filter_map(|change| forecast.write(change));
    (value, writes.all(PendingWrite::only_disables))
}

/// The order in which changes run. Those without a time would run now.
pub(super) fn turn(change: &PendingChange) -> (Option<u64>, u64) {
    (change.at_ms, change.created())
}

/// Whether both are scheduled, and the first for an earlier time.
pub(super) fn is_earlier(first_ms: Option<u64>, second_ms: Option<u64>) -> bool {
    first_ms.is_some() && first_ms < second_ms
}

/// Whether it may do only what its approver was shown.
pub(super) fn is_bound_by_approval(change: &PendingChange) -> bool {
    change.needs_approval && change.approved_by.is_some() && change.step == 0
}

/// How the open change `key` and each other open change of its objects interfere.
pub fn clashes(machine: &Machine, key: &str) -> Vec<(Arc<str>, Clash)> {
    let mut found = Vec::new();
    if let Some(change) = machine.pending(key).filter(|change| change.state.is_open()) {
        for object in &Vec::from_iter(change.objects()) {
            let clashes = Forecast { machine, object }.clashes(key, change);
            found.extend(clashes.into_iter().map(|(key, clash)| (key.into(), clash)));
        }
    }
    found.sort();
    found.dedup();
    found
}
