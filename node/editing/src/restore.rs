//! What a restore leaves as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, Version};
use pennon_raft_store::backup::{Difference, differences};
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Lifted, Operation, RequestedWrite, lifted};
use pennon_raft_store::values::{AppliedFile, ExperimentConfig, Ramp, StoredValue};

use crate::edits::import::named_variants;
use crate::lint::Objects;
use crate::present::status;
use crate::retentions::{self, EventLimits};
use crate::stored::{self, flag_of, used_by};
use crate::{managed, rollouts, visibility};

/// The values that a restore is to leave.
pub type Wanted = BTreeMap<ObjectId, Arc<str>>;

/// The last value of a deleted object, if the history has it.
pub type DeletedValue<'a> = &'a dyn Fn(&ObjectId) -> Option<serde_json::Value>;

/// What a restore does beside writing the values that it wants.
pub struct Adapted {
    /// What it leaves as it is, and why.
    pub notes: Vec<Warning>,
    /// The deletions of overlays, which cancel their rollouts.
    pub cancellations: Vec<Difference>,
}

/// Changes `wanted` so that the restore turns on, deletes and shows nothing as a side effect.
///
/// A backup of this cluster has its `backup_version`.
pub fn adapt(
    view: &Machine,
    wanted: &mut Wanted,
    backup_version: Option<Version>,
    defaults: EventLimits,
    deleted: DeletedValue<'_>,
) -> Adapted {
    let (cancellations, mut notes) = cancel_rollouts(view, wanted, backup_version);
    notes.extend(keep_environments(view, wanted));
    notes.extend(keep_retentions(view, wanted, defaults));
    keep_guards(view, wanted, &cancellations);
    notes.extend(keep_policies(view, wanted, backup_version));
    notes.extend(keep_hidden(view, wanted, deleted));
    Adapted {
        notes,
        cancellations,
    }
}

/// Cancels the rollouts that began after the backup. Their policies may be equal, so they would otherwise go on.
fn cancel_rollouts(
    view: &Machine,
    wanted: &Wanted,
    backup_version: Option<Version>,
) -> (Vec<Difference>, Vec<Warning>) {
    let (mut cancellations, mut notes) = (Vec::new(), Vec::new());
    let Some(backup_version) = backup_version else {
        return (cancellations, notes);
    };
    for environment in view.environments() {
        if !wanted.contains_key(&ObjectId::environment_object(environment.shared())) {
            continue;
        }
        for (overlay, found) in view.objects(Kind::Overlay, Some(environment), None) {
            let policy = overlay.sibling(Kind::Policy);
            if let Some((key, rollout)) = view.running_rollout(&policy)
                && rollout.started() > Some(backup_version.get())
            {
                let message = format!(
                    "this cancels {key} ({}), which began after the backup",
                    rollout.summary()
                );
                notes.push(Code::Rollout.warning(message));
                cancellations.push(Difference {
                    object: overlay.clone(),
                    now: Some((found.version, found.value.clone())),
                    then: None,
                });
            }
        }
    }
    (cancellations, notes)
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

/// Leaves the flags under a kill switch off, and gives no policy a step of a rollout (E3).
fn keep_policies(
    view: &Machine,
    wanted: &mut Wanted,
    backup_version: Option<Version>,
) -> Vec<Warning> {
    let mut skipped = BTreeMap::new();
    let mut returned = BTreeMap::new();
    for (policy, text) in wanted.iter_mut() {
        if policy.kind() != Kind::Policy || view.text(policy) == Some(text) {
            continue;
        }
        if let Some(owner) = managed::rollout(view, policy).filter(|_| view.has_step_in(policy)) {
            let message = format!(
                "skipped the {policy}: it cannot be edited beside {owner} until the upgrade has \
                 finished; cancel the rollout, and restore again"
            );
            skipped.insert(policy.clone(), Code::Rollout.warning(message));
        } else if let Some((without, note)) = without_rollout(view, policy, text, backup_version) {
            *text = without;
            returned.insert(policy.clone(), note);
        }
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
        // A placeholder stands for no record, in the backup and now.
        let is_record = |text: &&str| !AppliedFile::parse(text).is_ok_and(|one| one.is_placeholder);
        let backed_up_text = records.get(&id).map(|text| &**text).filter(is_record);
        backed_up_text.or(view.text(&id).filter(is_record))?;
        let text = match backed_up_text {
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

/// The text of a policy without a step, and without the launch of a rollout that was taken back. `None` if it has neither.
fn without_rollout(
    view: &Machine,
    object: &ObjectId,
    text: &str,
    backup_version: Option<Version>,
) -> Option<(Arc<str>, Warning)> {
    view.rollouts_of(object).next()?;
    // The planner reports a value that cannot be read.
    let written = serde_json::from_str(text).ok()?;
    let backed_up = Policy::from_json(&written).ok()?;
    let flag = flag_of(view, object)?;
    let mut policy = backed_up.clone();
    let rollout = rollouts::take_step_out(view, object, &flag, &mut policy, None)
        .or_else(|| rollouts::at(view, object, backup_version?))?;
    if rollouts::is_taken_back(&rollout) {
        rollout.end_launch(&mut policy, &flag);
    }
    if policy == backed_up {
        return None;
    }
    let message = format!(
        "the {object} is restored without rollout {}-{}, which has moved on or ended. \
         Its status becomes: {}",
        object.environment()?,
        rollout.created(),
        status::of_policy(view, object, &flag, &policy).text
    );
    let text = policy.to_json_like(&written).to_string();
    Some((text.into(), Code::Rollout.warning(message)))
}

/// The experiments of guards follow their rollouts. So those that go on keep theirs, and none runs again as in the backup.
fn keep_guards(view: &Machine, wanted: &mut Wanted, cancellations: &[Difference]) {
    let mut kept = Vec::new();
    for environment in view.environments() {
        for (object, found) in view.objects(Kind::Experiment, Some(environment), None) {
            if !Ramp::is_guard_name(object.key()) {
                continue;
            }
            let Ok(config) = ExperimentConfig::parse(&found.value) else {
                continue;
            };
            let policy = ObjectId::policy(environment.clone(), config.flag.as_str());
            let overlay = policy.sibling(Kind::Overlay);
            let goes_on = managed::is_of_rollout(view, object, &config)
                && wanted.contains_key(&policy)
                && cancellations.iter().all(|one| one.object != overlay);
            if goes_on || wanted.contains_key(object) {
                kept.push(object.clone());
            }
        }
    }
    keep(view, wanted, kept);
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
