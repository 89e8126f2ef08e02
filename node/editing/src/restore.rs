//! What a restore leaves as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::backup::differences;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::lifted;
use pennon_raft_store::values::{ExperimentConfig, StoredValue};

use crate::lint::Objects;
use crate::managed;
use crate::stored::{document, used_by};

/// The values that a restore is to leave.
pub type Wanted = BTreeMap<ObjectId, Arc<str>>;

/// Replaces in `wanted` the flags that the restore must skip with their current values, and names them.
///
/// These are held flags, those disabled after `base`, and unless `is_forced` those that would get back the rule of a guarded
/// rollout that has moved on or failed.
pub fn skip(
    view: &Machine,
    wanted: &mut Wanted,
    base: Option<u64>,
    is_forced: bool,
) -> Vec<Warning> {
    let differing = differences(view, wanted);
    let values = BTreeMap::from_iter(
        differing
            .iter()
            .map(|one| (&one.object, one.then.as_deref())),
    );
    let mut skipped = BTreeMap::new();
    for (policy, text) in values.iter().filter(|_| !is_forced) {
        if let Some(key) = text.and_then(|text| unguarded_rollout(view, policy, text)) {
            let message = format!(
                "skipped the {policy}: it would get a rule of rollout {key} that no guard watches; force the restore to accept that"
            );
            skipped.insert((*policy).clone(), Code::Rollout.warning(message));
        }
    }
    for one in lifted(view, &values)
        .into_iter()
        .filter(|one| one.record.stops(base))
    {
        let message = format!("skipped the {}, which was {}", one.policy, one.record);
        skipped.insert(one.policy, Code::KillSwitch.warning(message));
    }
    for policy in skipped.keys() {
        keep_flag(view, wanted, policy);
    }
    skipped.into_values().collect()
}

fn unguarded_rollout(view: &Machine, object: &ObjectId, text: &str) -> Option<String> {
    let may_have_rule = object.stored_kind() == Kind::Policy && text.contains("rollout-");
    let restored = may_have_rule.then(|| Policy::parse(text).ok())??;
    let current = document::<Policy>(view, object).map_or(Vec::new(), |policy| policy.rules);
    let mut new = restored.rules.iter().filter(|rule| !current.contains(rule));
    new.find_map(|rule| managed::unproven_rollout(view, object, rule))
}

/// Keeps a policy and its experiments, and its definition if that would serve differently.
fn keep_flag(view: &Machine, wanted: &mut Wanted, policy: &ObjectId) {
    let definition = policy.sibling(Kind::Flag);
    let serving = |text: Option<&str>| {
        let flag = Flag::parse(text?).ok()?;
        Some((flag.variants, flag.off_variant, flag.archived))
    };
    let restored = wanted.get(&definition).map(|text| &**text);
    let mut kept = BTreeSet::from([policy.clone()]);
    if serving(view.text(&definition)) != serving(restored) {
        // The policies in the backup are for its variants.
        let policies = wanted
            .keys()
            .chain(view.all_objects().map(|(object, _)| object));
        let policies =
            policies.filter(|one| one.stored_kind() == Kind::Policy && one.key() == policy.key());
        kept.extend(policies.cloned().chain([definition]));
    }
    let mut unvisited = Vec::from_iter(kept);
    while let Some(object) = unvisited.pop() {
        let Some(found) = view.object(&object) else {
            wanted.remove(&object);
            continue;
        };
        wanted.insert(object.clone(), found.value.clone());
        let needed = needs(&object, &found.value).into_iter();
        unvisited.extend(needed.filter(|used| !wanted.contains_key(used)));
    }
}

/// What must not be deleted while an object stays.
fn needs(object: &ObjectId, text: &str) -> Vec<ObjectId> {
    match (object.stored_kind(), object.environment()) {
        (Kind::Experiment, _) => {
            let metrics = ExperimentConfig::parse(text).map(|config| config.metrics);
            metrics
                .into_iter()
                .flatten()
                .map(ObjectId::metric)
                .collect()
        }
        (Kind::Policy, Some(environment)) => {
            let rules = Policy::parse(text).map_or(Vec::new(), |policy| policy.rules);
            let experiments = rules.iter().filter_map(Rule::experiment);
            let experiments =
                experiments.map(|one| ObjectId::experiment(environment.clone(), one.key.shared()));
            experiments.chain(used_by(object, text)).collect()
        }
        _ => used_by(object, text),
    }
}
