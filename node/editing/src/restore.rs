//! What a restore leaves as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::backup::differences;
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite, lifted};
use pennon_raft_store::values::{AppliedFile, ExperimentConfig, PendingChange, Ramp, StoredValue};

use crate::lint::Objects;
use crate::present::status;
use crate::rollouts;
use crate::stored::{flag_of, used_by};

/// The values that a restore is to leave.
pub type Wanted = BTreeMap<ObjectId, Arc<str>>;

/// Replaces in `wanted` the flags that the restore must skip with their current values, and names them.
///
/// These are held flags, those disabled after `base`, and unless `is_forced` those whose guarded rollout has moved on and is
/// still running. Without that option, other policies come back without an earlier step of a rollout (E3).
pub fn skip(
    view: &Machine,
    wanted: &mut Wanted,
    base: Option<u64>,
    is_forced: bool,
) -> Vec<Warning> {
    let mut skipped = BTreeMap::new();
    let mut returned = BTreeMap::new();
    let stopped = if is_forced {
        Vec::new()
    } else {
        without_rollouts(view, wanted)
    };
    for (policy, rollout, text, status) in stopped {
        let key = format!(
            "{}-{}",
            policy.environment().map_or("", |key| key.as_str()),
            rollout.created()
        );
        keep_guards(view, wanted, &policy, &rollout);
        if rollout.state.is_open() && rollout.started_rollout().is_some_and(Ramp::is_guarded) {
            let message = format!(
                "skipped the {policy}: it would get a rule of rollout {key} that no guard watches; force the restore to accept that"
            );
            skipped.insert(policy, Code::Rollout.warning(message));
            continue;
        }
        let message = format!(
            "the {policy} is restored without rollout {key}, which has moved on or ended. \
             Its status becomes: {status}"
        );
        wanted.insert(policy.clone(), text);
        returned.insert(policy, Code::Rollout.warning(message));
    }
    let differing = differences(view, wanted);
    let values = BTreeMap::from_iter(
        differing
            .iter()
            .map(|one| (&one.object, one.then.as_deref())),
    );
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
    returned.extend(skipped);
    returned.into_values().collect()
}

/// The writes that take the records of a backup's directories back to it, so that their next runs apply again what was
/// committed since. `backed_up` has the backup's other objects, and `wanted` what the restore leaves of them.
pub fn applied_files(
    view: &Machine,
    records: &Wanted,
    backed_up: &Wanted,
    wanted: &Wanted,
) -> Vec<RequestedWrite> {
    let directories = BTreeSet::from_iter(
        records
            .keys()
            .filter_map(|id| Some(AppliedFile::subject(id)?.0)),
    );
    let stored = directories.iter().flat_map(|name| {
        view.applied_by(name)
            .map(|object| AppliedFile::id(name, &object))
    });
    let ids = BTreeSet::from_iter(stored.chain(records.keys().cloned()));
    let writes = ids.into_iter().filter_map(|id| {
        let object = AppliedFile::subject_or_self(&id);
        let after = wanted.get(&object).map(|text| &**text);
        let text = records
            .get(&id)
            .map_or(r#"{"is_removed":true}"#, |text| text);
        let text = match AppliedFile::parse(text) {
            Ok(mut record) => {
                // An object that the restore skips no longer equals its file.
                if let Some(file) = record
                    .text(backed_up.get(&object).map(|text| &**text))
                    .map(str::to_owned)
                {
                    record.set_text(&file, after);
                }
                // Otherwise an export since the backup would count as new, and become the base.
                if let Some(now) = view
                    .text(&id)
                    .and_then(|text| AppliedFile::parse(text).ok())
                {
                    (record.cluster, record.exported_version) = (now.cluster, now.exported_version);
                }
                record.to_text()
            }
            Err(_) => text.into(), // The planner reports it.
        };
        // Without its record, the write of an object would count as a manual change.
        let is_needed = view.text(&id) != Some(&*text) || view.text(&object) != after;
        is_needed.then(|| RequestedWrite::new(id, Operation::Put(text.into()), Expected::Any))
    });
    writes.collect()
}

/// The policies that would get back the rule of a rollout, each with that rollout, and its text and status without it.
fn without_rollouts(
    view: &Machine,
    wanted: &Wanted,
) -> Vec<(ObjectId, PendingChange, Arc<str>, String)> {
    let policies = wanted
        .iter()
        .filter(|(object, text)| object.kind() == Kind::Policy && text.contains("rollout-"));
    let found = policies.filter_map(|(object, text)| {
        // The planner reports a value that cannot be read.
        let written = serde_json::from_str(text).ok()?;
        let mut policy = Policy::from_json(&written).ok()?;
        let rollout = rollouts::in_earlier(view, object, &policy, None)?;
        let flag = flag_of(view, object)
            .or_else(|| Flag::parse(wanted.get(&object.sibling(Kind::Flag))?).ok())?;
        rollout.return_split(&mut policy, &flag, false);
        Some((
            object.clone(),
            rollout,
            policy.to_json_like(&written).to_string().into(),
            status::of_policy(view, object, &flag, &policy).text,
        ))
    });
    found.collect()
}

/// In the backup, the experiments of its guards are still running.
fn keep_guards(view: &Machine, wanted: &mut Wanted, policy: &ObjectId, rollout: &PendingChange) {
    let Some(environment) = policy.environment() else {
        return;
    };
    for of_canary in [false, true] {
        let guard = ObjectId::experiment(environment.clone(), rollout.experiment_name(of_canary));
        if wanted.remove(&guard).is_some()
            && let Some(found) = view.object(&guard)
        {
            wanted.insert(guard, found.value.clone());
        }
    }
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
            policies.filter(|one| one.kind() == Kind::Policy && one.key() == policy.key());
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
        // An experiment's phases describe the splits of its policy, so the backup's would not fit.
        unvisited.extend(
            needed.filter(|used| used.kind() == Kind::Experiment || !wanted.contains_key(used)),
        );
    }
}

/// What must not be deleted while an object stays.
fn needs(object: &ObjectId, text: &str) -> Vec<ObjectId> {
    match (object.kind(), object.environment()) {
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
