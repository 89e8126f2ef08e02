//! What a restore leaves as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::backup::differences;
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Lifted, Operation, RequestedWrite, lifted};
use pennon_raft_store::values::{AppliedFile, ExperimentConfig, PendingChange, Ramp, StoredValue};

use crate::edits::import::named_variants;
use crate::lint::Objects;
use crate::present::status;
use crate::retentions::{self, EventLimits};
use crate::stored::{self, flag_of, used_by};
use crate::{rollouts, visibility};

/// The values that a restore is to leave.
pub type Wanted = BTreeMap<ObjectId, Arc<str>>;

/// The last value of a deleted object, if the history has it.
pub type DeletedValue<'a> = &'a dyn Fn(&ObjectId) -> Option<serde_json::Value>;

/// Changes `wanted` so that the restore turns on, deletes and shows nothing as a side effect, and says what it changed.
pub fn adapt(
    view: &Machine,
    wanted: &mut Wanted,
    is_forced: bool,
    defaults: EventLimits,
    deleted: DeletedValue<'_>,
) -> Vec<Warning> {
    let mut notes = keep_environments(view, wanted);
    notes.extend(keep_retentions(view, wanted, defaults));
    notes.extend(keep_policies(view, wanted, is_forced));
    notes.extend(keep_hidden(view, wanted, deleted));
    notes
}

/// Keeps the environments that the backup lacks, because their events would go with them.
fn keep_environments(view: &Machine, wanted: &mut Wanted) -> Vec<Warning> {
    let mut notes = Vec::new();
    for environment in view.environments() {
        let settings = ObjectId::environment_object(environment.shared());
        if wanted.contains_key(&settings) {
            continue;
        }
        let own = view.all_objects().filter(|(object, _)| {
            let is_named = matches!(object.kind(), Kind::Environment | Kind::Retention);
            let is_own = object.environment() == Some(environment)
                || is_named && object.key() == environment.as_str();
            is_own && !object.kind().is_operational()
        });
        let is_preview = view.is_preview(environment.as_str());
        for (object, found) in Vec::from_iter(own) {
            let flag = (object.kind() == Kind::Policy).then(|| ObjectId::flag(object.key()));
            // A preview has no say in the definitions of flags.
            if is_preview && flag.as_ref().is_some_and(|flag| !wanted.contains_key(flag)) {
                continue;
            }
            if flag.is_some_and(|flag| !has_variants(wanted.get(&flag), &found.value)) {
                keep_flag(view, wanted, object);
            } else {
                keep(view, wanted, vec![object.clone()]);
            }
        }
        notes.push(Code::Note.warning(format!(
            "the {settings} is not in the backup, and stays; \
             to delete it: pennon env delete {environment} --with-policies"
        )));
    }
    notes
}

/// Whether a definition has every variant that a policy names.
fn has_variants(flag: Option<&Arc<str>>, policy: &str) -> bool {
    let flag = flag.and_then(|text| Flag::parse_stored(text).ok());
    let (Some(flag), Ok(policy)) = (flag, Policy::parse_stored(policy)) else {
        return false;
    };
    let names = named_variants(policy);
    names.iter().all(|name| flag.variants.contains_key(name))
}

fn keep_retentions(view: &Machine, wanted: &mut Wanted, defaults: EventLimits) -> Vec<Warning> {
    let mut notes = Vec::new();
    for difference in differences(view, wanted) {
        let object = difference.object;
        if !retentions::lowers(view, &object, difference.then.as_deref(), defaults) {
            continue;
        }
        let message = format!("the {object} stays as it is, because the backup's keeps less");
        notes.push(Code::Note.warning(message));
        match view.object(&object) {
            Some(found) => wanted.insert(object, found.value.clone()),
            None => wanted.remove(&object),
        };
    }
    notes
}

fn keep_hidden(view: &Machine, wanted: &mut Wanted, deleted: DeletedValue<'_>) -> Vec<Warning> {
    let mut notes = Vec::new();
    for (object, text) in wanted.iter_mut() {
        if object.kind() != Kind::Flag || view.text(object) == Some(text) {
            continue;
        }
        let last = match view.object(object) {
            Some(_) => stored::value(view, object),
            None => deleted(object).unwrap_or_default(),
        };
        if !visibility::is_hidden(&last) {
            continue;
        }
        // The planner reports a value that cannot be read.
        let Ok(mut value) = serde_json::from_str(text) else {
            continue;
        };
        if visibility::keep_hidden(&mut value, &last) {
            *text = value.to_string().into();
            notes.push(Code::Note.warning(visibility::stays_hidden(object.key())));
        }
    }
    notes
}

/// Leaves the flags under a kill switch off. Skips those whose guarded rollout has moved on and is still running, and
/// gives other policies no earlier step of a rollout (E3), unless `is_forced`.
fn keep_policies(view: &Machine, wanted: &mut Wanted, is_forced: bool) -> Vec<Warning> {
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
                "skipped the {policy}: it would get a rule of rollout {key} that no guard watches; \
                 force the restore to accept that"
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
    let mut left_off = BTreeMap::new();
    for one in lifts(view, wanted) {
        let Some(text) = wanted.get_mut(&one.policy) else {
            continue;
        };
        let mut value = serde_json::from_str(text).unwrap_or_default();
        if stored::leave_off(view, &one.policy, &mut value).is_some() {
            *text = value.to_string().into();
            let message = format!("the {} stays off: it was {}", one.policy, one.record);
            left_off.insert(one.policy, Code::KillSwitch.warning(message));
        }
    }
    // What remains would delete it, archive it or change its off value.
    for one in lifts(view, wanted) {
        let message = format!("skipped the {}, which was {}", one.policy, one.record);
        left_off.remove(&one.policy);
        skipped.insert(one.policy, Code::KillSwitch.warning(message));
    }
    for policy in skipped.keys() {
        keep_flag(view, wanted, policy);
    }
    returned.extend(skipped);
    returned
        .into_values()
        .chain(left_off.into_values())
        .collect()
}

fn lifts(view: &Machine, wanted: &Wanted) -> Vec<Lifted> {
    if !view.has_kill_switches() {
        return Vec::new();
    }
    let differing = differences(view, wanted);
    let values = differing
        .iter()
        .map(|one| (&one.object, one.then.as_deref()));
    lifted(view, &values.collect())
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
        let text = match records.get(&id) {
            Some(text) => text,
            // Its file came later, so only what that file has in addition to the backup is an edit.
            None if backed_up.contains_key(&object) => r#"{"is_released":true}"#,
            None => r#"{"is_removed":true}"#,
        };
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
    keep(view, wanted, Vec::from_iter(kept));
}

/// Gives objects their current values, with what they need and the backup lacks.
fn keep(view: &Machine, wanted: &mut Wanted, mut unvisited: Vec<ObjectId>) {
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
