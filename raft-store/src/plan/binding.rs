//! What a pending change shows that it will do to a policy, and whether it still will (I13). Pure.
//!
//! A write that turns a flag on also binds the values that it serves, and the rules of the segments and prerequisites
//! that select its subjects. Their members and their switches change daily, and are not bound.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::forecast::{Expecting, Forecast, is_bound_by_approval, turn};
use super::served_with;
use crate::legacy;
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::values::{PendingChange, PendingEffect, PendingOp, PendingWrite};

/// A longer document is bound by its digest.
const SHOWN_LEN_MAX: usize = 2 << 10;

/// A change that has not started, in one state of the cluster.
pub(super) struct Binding<'a> {
    machine: &'a Machine,
    key: &'a str,
    change: &'a PendingChange,
    writes: BTreeMap<ObjectId, &'a PendingWrite>,
}

impl<'a> Binding<'a> {
    pub(super) fn new(machine: &'a Machine, key: &'a str, change: &'a PendingChange) -> Self {
        let writes = change.writes.iter();
        Self {
            machine,
            key,
            change,
            writes: writes
                .filter_map(|write| Some((write.object()?, write)))
                .collect(),
        }
    }

    pub(super) fn write(&self, object: &ObjectId) -> Option<&'a PendingWrite> {
        self.writes.get(object).copied()
    }

    fn forecast<'s>(&'s self, object: &'s ObjectId) -> Forecast<'s> {
        Forecast {
            machine: self.machine,
            object,
        }
    }

    /// What it will do to an object at its turn.
    pub(super) fn expected(
        &self,
        object: &ObjectId,
        expecting: Expecting,
    ) -> Option<PendingEffect> {
        let write = self.write(object)?;
        let change = self.change;
        // Alone, because looking a write up among thousands would be quadratic.
        let alone = PendingChange {
            state: change.state,
            writes: vec![write.clone()],
            rollout: change.rollout.clone(),
            grows_in_place: change.grows_in_place,
            has_own_salt: change.has_own_salt,
            keeps_attribute: change.keeps_attribute,
            scheduled_split: change.scheduled_split.clone(),
            shortcut: change.shortcut.clone(),
            at_ms: change.at_ms,
            once: change.once.clone(),
            step: change.step,
            timeline: change.timeline.iter().take(1).cloned().collect(),
            ..PendingChange::default()
        };
        let forecast = self.forecast(object);
        let mut changes = forecast.changes();
        changes.insert(self.key, &alone);
        let (mut effects, _) = forecast.run(&changes, forecast.stored(), expecting);
        // If an earlier change would make it lapse, it can only run without that one.
        let mut effect = effects.remove(self.key).or_else(|| {
            let before = forecast.stored();
            let after = forecast.after(&alone, &before)?;
            Some(forecast.effect(&alone, before, after))
        })?;
        effect.uses = self.uses(object, &effect.after, Some(expecting));
        Some(effect)
    }

    /// Whether an effect is what was shown, or leaves the flag off.
    pub(super) fn covers(
        &self,
        object: &ObjectId,
        shown: &PendingEffect,
        effect: &PendingEffect,
    ) -> bool {
        let is_off = Policy::from_json(&effect.after).is_ok_and(|policy| !policy.enabled);
        let differences = shown.differences(object, effect);
        is_off
            || differences.iter().all(|(other, _)| other == object)
                && self.write(object).is_some_and(|write| {
                    self.forecast(object)
                        .is_covered(write, shown, &effect.after)
                })
    }

    /// What the value `after` of a policy uses, if the write turns the flag on. Without `expecting`, it runs now.
    pub(super) fn uses(
        &self,
        policy: &ObjectId,
        after: &Value,
        expecting: Option<Expecting>,
    ) -> Option<BTreeMap<String, Value>> {
        if !self.write(policy)?.enables() {
            return None;
        }
        let after = Policy::from_json(after).ok()?;
        let definition = policy.sibling(Kind::Flag);
        let flag = Flag::from_json(&self.value(&definition, expecting)).ok()?;
        let mut uses = BTreeMap::from([(definition, served_values(&flag, &after))]);
        let mut unvisited = dependencies(policy, &after);
        while let Some(object) = unvisited.pop() {
            uses.entry(object).or_insert_with_key(|object| {
                let (rules, below) = self.rules(object, expecting);
                unvisited.extend(below);
                rules
            });
        }
        let named = uses.into_iter().map(|(object, value)| {
            let name = format!("{} {}", object.kind().as_str(), object.key());
            (name, shortened(value))
        });
        Some(named.collect())
    }

    /// The rules of a segment or a prerequisite, and what they use.
    fn rules(&self, object: &ObjectId, expecting: Option<Expecting>) -> (Value, Vec<ObjectId>) {
        let value = self.value(object, expecting);
        if let (Kind::Segment, Some(environment)) = (object.kind(), object.environment()) {
            // A missing segment has no rules; the write is then refused anyway.
            let mut rules = Segment::default();
            rules.rules = Segment::from_json(&value).unwrap_or_default().rules;
            let below = rules
                .segments()
                .map(|key| ObjectId::segment(environment.clone(), key));
            return (rules.to_json(), below.collect());
        }
        let untargeted = || {
            let flag = Flag::from_json(&self.value(&object.sibling(Kind::Flag), expecting)).ok()?;
            Some(Policy::serving(flag.on_variant(), true))
        };
        let Some(policy) = Policy::from_json(&value).ok().or_else(untargeted) else {
            return (Value::Null, Vec::new());
        };
        let mut policy = served_with(self.machine, object, policy);
        policy.enabled = true;
        policy.targets.clear();
        policy.off_variant = None;
        (policy.to_json(), dependencies(object, &policy))
    }

    /// The value of another object once this change has run. A segment may lack its members.
    fn value(&self, object: &ObjectId, expecting: Option<Expecting>) -> Value {
        let forecast = self.forecast(object);
        let mut earlier = forecast.changes();
        earlier.retain(|_, other| expecting.is_some() && turn(other) < turn(self.change));
        let own = self
            .write(object)
            .filter(|write| write.op != PendingOp::Members);
        if object.kind() == Kind::Segment && earlier.is_empty() && own.is_none() {
            return without_members(self.machine, object);
        }
        let mut value = forecast.stored();
        if let Some(expecting) = expecting {
            (_, value) = forecast.run(&earlier, value, expecting);
        }
        let written = own.and_then(|write| forecast.after_write(self.change, write, &value));
        written.unwrap_or(value)
    }
}

/// What a write may do, if that is limited.
pub(super) fn bound_effect<'a>(
    change: &PendingChange,
    write: &'a PendingWrite,
) -> Option<&'a PendingEffect> {
    let shown = write.shown.as_ref();
    let is_bound = is_bound_by_approval(change);
    shown.filter(|shown| !legacy::pending::may_be_outdated(is_bound, shown.uses.is_some()))
}

/// Skipping a million keys is much faster than reading them.
fn without_members(machine: &Machine, segment: &ObjectId) -> Value {
    #[derive(Deserialize)]
    struct Rules {
        rules: Option<Value>,
    }
    let found = machine.object(segment);
    let read = found.and_then(|found| serde_json::from_str::<Rules>(&found.value).ok());
    json!({"rules": read.and_then(|read| read.rules)})
}

fn dependencies(object: &ObjectId, policy: &Policy) -> Vec<ObjectId> {
    let Some(environment) = object.environment() else {
        return Vec::new();
    };
    let flags = policy.prerequisites.iter();
    let flags = flags.map(|one| ObjectId::policy(environment.clone(), one.flag.as_str()));
    let segments = policy
        .segments()
        .map(|key| ObjectId::segment(environment.clone(), key));
    flags.chain(segments).collect()
}

fn served_values(flag: &Flag, policy: &Policy) -> Value {
    let serves = policy.rules.iter().map(|rule| &rule.serve);
    let names = serves
        .chain([&policy.default])
        .flat_map(|serve| serve.variants());
    let names = names.chain(policy.targets.iter().map(|target| target.variant.as_str()));
    let names = names.chain(policy.prerequisites.first().map(|_| policy.off(flag)));
    let values = names.filter_map(|name| Some((name.to_owned(), flag.variants.get(name)?.clone())));
    json!({"variants": Map::from_iter(values)})
}

fn shortened(mut value: Value) -> Value {
    value.sort_all_objects();
    let text = value.to_string();
    match text.len() > SHOWN_LEN_MAX {
        true => json!({"digest": format!("{:032x}", xxh3_128(text.as_bytes()))}),
        false => value,
    }
}

/// What a change that has not started will do to one of its objects, after the changes that are scheduled before it.
pub fn expected_effect(
    machine: &Machine,
    key: &str,
    change: &PendingChange,
    object: &ObjectId,
) -> Option<PendingEffect> {
    Binding::new(machine, key, change).expected(object, Expecting::AlsoRequested)
}

/// [`expected_effect`] for each policy that it writes.
pub fn expected_effects(
    machine: &Machine,
    key: &str,
    change: &PendingChange,
) -> BTreeMap<ObjectId, PendingEffect> {
    let binding = Binding::new(machine, key, change);
    let policies = binding
        .writes
        .keys()
        .filter(|object| object.kind() == Kind::Policy);
    let effects = policies.filter_map(|policy| {
        Some((
            policy.clone(),
            binding.expected(policy, Expecting::AlsoRequested)?,
        ))
    });
    effects.collect()
}
