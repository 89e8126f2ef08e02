//! What the files say otherwise than the cluster, merged with what was changed there by hand.
//!
//! What must hold: a manual change or a kill switch is overwritten only when that is asked for, and an edit in the files
//! is either applied or named.

mod markdown;
mod show;
mod synced;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures_util::{StreamExt, TryStreamExt, stream};
use pennon_client::Version;
use pennon_editing::edits::files::{Kept, Merged, Past, project_of, spare};
use pennon_editing::edits::import::keep_record;
use pennon_editing::managed::Owner;
use pennon_editing::stored::used_by;
use pennon_evaluator::document::IMPORTED;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::level::KILL_SWITCHES;
use pennon_raft_store::values::KillSwitch;
use serde_json::Value;

use super::adopted::Adopted;
use super::cluster::{Cluster, Held, changed_by_hand, past_of, rollout_of};
use super::files::Files;
use super::records::SharedRecords;
use super::{ASKED_MAX, ScopeArgs};
use crate::commands::change_sets::{ChangeSets, RecordChanges, Write};
use crate::failure::{Exit, Failure};
use crate::output::terminal::{SHOWN_MAX, some_of};
use crate::output::warnings::Configuration;
use crate::remote::connection::Asking;
use pennon_editing::compact::Compact;

/// One request for an object's history costs about as much as reading so many lines of the audit log.
const LINES_PER_REQUEST: u64 = 20;
/// Up to so many files cost no more than its first page.
const ASKED_DIRECTLY_MAX: usize = 50;

/// Everything that differs.
#[derive(Default)]
pub(super) struct Plan {
    /// The name of the directory, for `sync`.
    pub(super) directory: Option<String>,
    /// What was changed by hand comes first.
    pub(super) differences: Vec<Difference>,
    same: usize,
    /// Objects without a file that stay.
    only_there: usize,
    /// Those of them that the directory owns.
    without_file: Vec<ObjectId>,
    /// What was changed by hand and stays.
    pub(super) kept: Vec<String>,
    /// The edits in the files that are left out, most of them also in `kept`.
    pub(super) not_applied: Vec<String>,
    /// How many of those, from the first, only say that a folder without files is left alone.
    undeclared: usize,
    /// The latest kill switch that the files know, if the cluster records them.
    pub(super) base: Option<Version>,
    /// The objects that have a file, each with the version that it names.
    pub(super) files: BTreeMap<ObjectId, u64>,
    pub(super) adopted: Adopted,
    /// What `apply` has recorded, until that is turned into `records`.
    shared: Option<SharedRecords>,
    pub(super) records: RecordChanges,
    /// Whether a missing file means that its object is not wanted.
    pub(super) prunes: bool,
    /// Whether it is limited to one project.
    pub(super) is_partial: bool,
    /// Whether pending changes stay, unless it writes their objects.
    pub(super) keeps_pending: bool,
    /// The pending changes that the run cancelled or, in a dry run, would cancel. A comparison has no such list.
    pub(super) cancelled: Option<Vec<Value>>,
    /// The cluster once the plan is applied.
    after: Configuration,
    /// The rollouts that manage changed policies.
    rollouts: BTreeMap<ObjectId, Owner>,
}

pub(super) struct Difference {
    pub(super) object: ObjectId,
    /// The file, where there is one.
    path: Option<PathBuf>,
    pub(super) now: Option<Held>,
    pub(super) then: Option<Compact>,
    /// The version that the file knows.
    since: u64,
    /// `then` with what must stay, if `kept` names anything.
    merged: Option<Compact>,
    kept: Vec<Kept>,
    /// The node's, if it has planned this.
    warnings: Option<Vec<Warning>>,
}

impl Plan {
    /// Compares the files of a directory with a cluster. `will_write`: it also finds the manual changes that they adopt.
    pub(super) async fn make(
        asking: &Asking,
        scope: &ScopeArgs,
        will_write: bool,
    ) -> Result<Plan, Failure> {
        let root = &scope.directory.path;
        let mut files = Files::read(root)?.non_empty(root)?;
        let mut cluster = Cluster::read(asking, &files).await?;
        // Versions of another cluster say nothing about this one.
        let is_known = files.exported.cluster.as_ref() == Some(&cluster.id);
        if scope.prune && (!is_known || files.exported.is_unfinished) {
            let text = format!(
                "{} is not a complete export of this cluster",
                root.display()
            );
            let hint = "--prune requires a complete export. Run pennon export first.";
            return Err(Failure::usage(text).hint(hint));
        }
        let has_records = cluster.feature_level >= KILL_SWITCHES;
        let after = cluster.configuration();
        cluster.leave_out_previews(&files);
        let selected = scope
            .project
            .as_ref()
            .map(|name| objects_of(asking, name, &files, &cluster))
            .transpose()?;
        let is_selected =
            |object: &ObjectId| selected.as_ref().is_none_or(|all| all.contains(object));
        cluster.objects.retain(|object, _| is_selected(object));
        let missed = Vec::from_iter(
            cluster
                .objects
                .keys()
                .filter(|object| files.miss(object))
                .cloned(),
        );
        let not_applied = match scope.prune {
            true => undeclared(&files, &cluster),
            false => Vec::new(),
        };
        let mut plan = Plan {
            only_there: if scope.prune { 0 } else { missed.len() },
            undeclared: not_applied.len(),
            not_applied,
            base: has_records.then_some(Version::ZERO),
            shared: SharedRecords::read(asking, &cluster, &files).await?,
            prunes: scope.prune,
            is_partial: scope.project.is_some(),
            cancelled: will_write.then(Vec::new),
            after,
            ..Plan::default()
        };
        files.objects.retain(|object, _| is_selected(object));
        for (object, mut file) in files.objects {
            let now = cluster.objects.remove(&object);
            // A file without an import record is an edit of the object, and does not remove the record.
            if let Some(held) = now.as_ref().filter(|held| held.value.contains(IMPORTED))
                && file.value.value().get(IMPORTED).is_none()
            {
                let mut value = file.value.value();
                keep_record(&mut value, &held.value.value());
                file.value = value.into();
            }
            let since = if is_known { file.version } else { 0 };
            plan.files.insert(object.clone(), since);
            if let Some(shared) = &mut plan.shared {
                shared.add(&object, Some(file.value.clone()), since, now.clone());
            }
            let is_current = now.as_ref().is_some_and(|held| {
                since == held.version || since == cluster.file_version(&object, held)
            });
            let one = Difference::new(object, Some(file.path), now, Some(file.value), since);
            match one.is_some() || will_write && has_records && !is_current {
                true => plan.differences.push(one),
                false => plan.same += 1,
            }
        }
        for object in missed.into_iter().filter(|_| scope.prune) {
            let now = cluster.objects.remove(&object);
            if let Some(shared) = &mut plan.shared {
                shared.add(&object, None, 0, now.clone());
            }
            plan.differences
                .push(Difference::new(object, None, now, None, 0));
        }
        plan.merge(asking).await?;
        let count = plan.differences.len();
        plan.differences.retain(Difference::is_some);
        plan.same += count - plan.differences.len();
        plan.spare(&cluster.kill_switches);
        plan.differences.sort_by_key(|one| one.kept.is_empty());
        plan.project();
        plan.add_experiments(asking, cluster).await?;
        for one in &plan.differences {
            let Some(now) = &one.now else { continue };
            let rollout = rollout_of(asking, &one.object, &now.value).await?;
            plan.rollouts
                .extend(rollout.map(|owner| (one.object.clone(), owner)));
        }
        Ok(plan)
    }

    /// Merges each file with what became of its object.
    async fn merge(&mut self, asking: &Asking) -> Result<(), Failure> {
        // The past of these matters only if it has a manual change. For many files, the audit log finds those faster.
        let shared = self.shared.as_ref();
        let is_plain = |one: &Difference| {
            let is_recorded = || shared.is_some_and(|all| all.has(&one.object));
            !one.is_some() || one.now.is_none() && one.since == 0 && !is_recorded()
        };
        let manual = match self.differences.iter().filter(|one| is_plain(one)).count() {
            ..=ASKED_DIRECTLY_MAX => None,
            count => changed_by_hand(asking, count as u64 * LINES_PER_REQUEST).await,
        };
        let unsure = self.differences.iter_mut().filter(|one| {
            let is_unchanged = one
                .now
                .as_ref()
                .is_some_and(|held| held.version == one.since);
            let may_be_manual = manual
                .as_ref()
                .is_none_or(|all| all.get(&one.object).is_some_and(|at| *at > one.since));
            !is_unchanged && (!is_plain(one) || may_be_manual)
        });
        let asked = stream::iter(unsure).map(async |one| {
            let applier = shared
                .map(|all| all.applier(&one.object))
                .unwrap_or_default();
            let past = past_of(asking, &one.object, one.since, applier).await?;
            Ok::<_, Failure>((one, past))
        });
        let mut asked = asked.buffered(ASKED_MAX);
        while let Some((one, past)) = asked.try_next().await? {
            let past = one.merge(past);
            if let (Some(file), Some(held), Some(_)) = (&one.then, &one.now, self.base) {
                self.adopted.watch(&one.object, file, held, past);
            }
        }
        Ok(())
    }

    /// Takes out of the merged values what would lift a kill switch that the files do not know, or a hold.
    fn spare(&mut self, records: &BTreeMap<ObjectId, KillSwitch>) {
        let differences = self.differences.iter().enumerate();
        let places = BTreeMap::from_iter(differences.map(|(at, one)| (one.object.clone(), at)));
        for (policy, record) in records {
            if !record.stops(Some(self.files.get(policy).copied().unwrap_or(0))) {
                self.base = self.base.max(Version::new(record.version));
                continue;
            }
            let objects = [policy.sibling(Kind::Flag), policy.clone()];
            if !objects.iter().any(|object| places.contains_key(object)) {
                continue;
            }
            let [mut flag, mut policy] =
                objects.each_ref().map(|object| match places.get(object) {
                    Some(at) => self.differences[*at].merged(),
                    None => Merged::unchanged(or_null(self.after.0.get(object))),
                });
            spare(record, &mut flag, &mut policy);
            for (object, merged) in objects.iter().zip([flag, policy]) {
                if let Some(at) = places.get(object) {
                    self.differences[*at].set_merged(merged);
                }
            }
        }
    }

    /// Experiments have no files, but the warnings must know which rules they manage.
    async fn add_experiments(
        &mut self,
        asking: &Asking,
        mut cluster: Cluster,
    ) -> Result<(), Failure> {
        let with_rule = self.differences.iter().filter(|one| {
            let mut values = one.now.iter().map(|held| &held.value).chain(&one.then);
            values.any(|value| value.contains("\"experiment\""))
        });
        cluster.objects.clear();
        for within in BTreeSet::from_iter(with_rule.filter_map(|one| one.object.environment())) {
            cluster
                .add(asking, &Files::default(), Kind::Experiment, Some(within))
                .await?;
        }
        self.after.0.extend(cluster.configuration().0);
        Ok(())
    }

    fn project(&mut self) {
        for one in &self.differences {
            match &one.then {
                Some(value) => self.after.0.insert(one.object.clone(), value.clone()),
                None => self.after.0.remove(&one.object),
            };
        }
    }

    /// Whether there is nothing to apply.
    pub(super) fn is_empty(&self) -> bool {
        self.differences.is_empty()
    }

    /// The edits in the files that are left out.
    pub(super) fn conflicts(&self) -> &[String] {
        &self.not_applied[self.undeclared..]
    }

    /// Works out the records of `apply`, once it is decided what it writes.
    pub(super) fn record(&mut self) {
        if let Some(shared) = self.shared.take() {
            let written = self
                .differences
                .iter()
                .map(|one| (&one.object, one.then.as_deref()));
            self.records = shared.changes(&written.collect());
        }
    }

    /// Leaves out what was changed by hand.
    pub(super) fn keep(&mut self) {
        let mut kept_objects = Vec::new();
        for (at, one) in self.differences.iter_mut().enumerate() {
            if one.kept.is_empty() {
                continue;
            }
            kept_objects.push(at);
            if let Some(shared) = &mut self.shared {
                shared.keep(&one.object, &one.kept);
            }
            for kept in std::mem::take(&mut one.kept) {
                let text = format!("{}: {kept}", one.object);
                self.not_applied
                    .extend(kept.is_conflict.then(|| text.clone()));
                self.kept.push(text);
            }
            one.then = one.merged.take();
        }
        self.keep_used_by(kept_objects);
        self.project();
        self.differences.retain(Difference::is_some);
    }

    /// Leaves out the deletions of what these differences use, directly or not.
    fn keep_used_by(&mut self, mut users: Vec<usize>) {
        let deletions = self.differences.iter().enumerate();
        let mut deletions: BTreeMap<ObjectId, usize> = deletions
            .filter(|(_, one)| one.now.is_some() && one.then.is_none())
            .map(|(at, one)| (one.object.clone(), at))
            .collect();
        while let Some(at) = users.pop() {
            let user = self.differences[at].object.clone();
            let Some(value) = &self.differences[at].then else {
                continue;
            };
            for used in used_by(&user, value) {
                let Some(at) = deletions.remove(&used) else {
                    continue;
                };
                let one = &mut self.differences[at];
                one.then = one.now.as_ref().map(|held| held.value.clone());
                self.kept.push(format!("{used}: used by {user}"));
                self.not_applied.extend(self.kept.last().cloned());
                users.push(at);
            }
        }
    }

    /// The failure to be had when something was changed by hand.
    pub(super) fn conflict(&self) -> Option<Failure> {
        let by_hand = self.differences.iter().filter(|one| !one.kept.is_empty());
        let objects = match by_hand.clone().count() {
            0 => return None,
            1 => "1 object was".to_owned(),
            n => format!("{n} objects were"),
        };
        // A missing file has no version, so a change before the export looks like one after it.
        let prunes = by_hand.clone().any(|one| one.path.is_none());
        let when = if prunes { "" } else { " since the export" };
        let text = format!(
            "{objects} changed manually{when}, in conflict with the files; nothing was applied"
        );
        let mut failure = Failure::new(Exit::Conflict, text);
        for one in by_hand.take(SHOWN_MAX) {
            for kept in &one.kept {
                failure = failure.hint(format!("{}: {kept}", one.object));
            }
        }
        if prunes {
            failure = failure.hint(
                "--prune deletes only what is as apply last saw it. Delete other objects directly, \
                 for example with pennon flag delete, and apply again.",
            );
        }
        let failure = failure.hint(
            "Use --keep to keep these changes and apply the rest, or --force to overwrite them.",
        );
        // An export would bring back the files that were deleted.
        Some(match prunes {
            true => failure,
            false => failure.hint("To merge them into the files: pennon export."),
        })
    }

    pub(super) fn change_sets(&self) -> ChangeSets<'_> {
        ChangeSets::new(self.differences.iter().map(Difference::write).collect())
            .recording(&self.records)
    }

    /// A refusal with the files in the place of numbers.
    pub(super) fn explained(&self, failure: Failure) -> Failure {
        with_paths(
            failure,
            &Vec::from_iter(
                self.differences
                    .iter()
                    .map(|one| (&one.object, one.path.clone())),
            ),
        )
    }
}

/// Names the files in the refusal of these writes.
pub(super) fn with_paths(mut failure: Failure, writes: &[(&ObjectId, Option<PathBuf>)]) -> Failure {
    let missing = failure.problem()["missing"].clone();
    let needs_it = |object: &ObjectId| match missing["kind"].as_str() {
        Some("flag") => object.stored_kind() == Kind::Policy && missing["key"] == object.key(),
        Some("environment") => {
            object.environment().map(|key| key.as_str()) == missing["key"].as_str()
        }
        _ => false,
    };
    let mut dependents = writes.iter().filter(|(object, _)| needs_it(object));
    if let Some(path) = dependents.find_map(|(_, path)| path.as_ref()) {
        failure = failure.hint(format!("{} needs it.", path.display()));
    }
    failure.with_places(|pointer| {
        let pointer = pointer.strip_prefix('/')?;
        let (at, rest) = pointer.split_once('/').unwrap_or((pointer, ""));
        let (object, path) = writes.get(at.parse::<usize>().ok()?)?;
        let rest = rest.strip_prefix("value").unwrap_or(rest);
        Some(match path {
            Some(path) if rest.is_empty() => path.display().to_string(),
            Some(path) => format!("{} {rest}", path.display()),
            None => object.to_string(),
        })
    })
}

/// The objects of a project.
fn objects_of(
    asking: &Asking,
    project: &str,
    files: &Files,
    cluster: &Cluster,
) -> Result<BTreeSet<ObjectId>, Failure> {
    let project_of = |object: &ObjectId| {
        let stored = |one: &ObjectId| Some(&*cluster.objects.get(one)?.value);
        project_of(object, stored, |one| Some(&*files.objects.get(one)?.value))
    };
    let all = files.objects.keys().chain(cluster.objects.keys());
    let own = BTreeSet::from_iter(
        all.filter(|one| project_of(one).as_deref() == Some(project))
            .cloned(),
    );
    if own.is_empty() {
        let text = format!("no flag or segment in the files or the cluster has project {project}");
        return Err(Failure::new(Exit::NotFound, text));
    }
    let new = files
        .objects
        .keys()
        .filter(|one| !cluster.objects.contains_key(one) && project_of(one).is_none());
    if let unowned @ [_, ..] = &Vec::from_iter(new.map(ToString::to_string))[..] {
        let text = format!(
            "note: left out, because it is new and in no project: {}",
            some_of(unowned, SHOWN_MAX)
        );
        asking.terminal.note(crate::output::terminal::shown(&text));
    }
    Ok(own)
}

/// The objects that `--prune` leaves because their folder is empty, by folder.
fn undeclared(files: &Files, cluster: &Cluster) -> Vec<String> {
    let mut by_folder = BTreeMap::<String, Vec<String>>::new();
    for object in cluster.objects.keys() {
        if let Some(folder) = files.undeclared(object) {
            by_folder
                .entry(folder)
                .or_default()
                .push(object.key().into());
        }
    }
    let sentences = by_folder.into_iter().map(|(folder, keys)| {
        let keys = some_of(&keys, SHOWN_MAX);
        format!(
            "{folder} has no files, but its objects stay: {keys}. \
             To delete them, add the folder to \"owns\" in pennon.json"
        )
    });
    sentences.collect()
}

fn or_null(value: Option<&Compact>) -> Value {
    value.map(Compact::value).unwrap_or_default()
}

impl Difference {
    fn new(
        object: ObjectId,
        path: Option<PathBuf>,
        now: Option<Held>,
        then: Option<Compact>,
        since: u64,
    ) -> Self {
        Self {
            object,
            path,
            now,
            then,
            since,
            merged: None,
            kept: Vec::new(),
            warnings: None,
        }
    }

    fn op(&self) -> &'static str {
        match (&self.now, &self.then) {
            (None, _) => "create",
            (Some(_), Some(_)) => "change",
            (Some(_), None) => "delete",
        }
    }

    /// Now and then.
    pub(super) fn values(&self) -> [Option<Value>; 2] {
        let now = self.now.as_ref().map(|held| &held.value);
        [now, self.then.as_ref()].map(|side| side.map(Compact::value))
    }

    pub(super) fn is_some(&self) -> bool {
        self.now.as_ref().map(|held| &held.value) != self.then.as_ref()
    }

    pub(super) fn write(&self) -> Write<'_> {
        Write {
            object: &self.object,
            version: self.now.as_ref().map_or(0, |held| held.version),
            before: self.now.as_ref().map(|held| held.value.clone()),
            after: self.then.clone(),
        }
    }

    /// Returns the past, as far as it fits the value that was read.
    fn merge(&mut self, mut past: Past) -> Past {
        match (&self.now, past.changes.first()) {
            // It was written after it was read.
            (Some(held), Some(newest)) if newest.version.get() > held.version => {
                self.now = newest.value.as_ref().map(|value| Held {
                    version: newest.version.get(),
                    value: Compact::of(value),
                });
            }
            (Some(held), Some(newest)) if newest.version.get() == held.version => {}
            (Some(held), None) if held.version < self.since && past.began_as.is_some() => {}
            // The history is from a node that lags behind.
            (Some(_), _) => past = Past::new(past.applier),
            (None, _) => {}
        }
        let [now, then] = self.values().map(Option::unwrap_or_default);
        let merged = past.merge(&self.object, &then, self.since > 0, &now);
        // Even with --force, an import record that was written since the export stays.
        if merged.value.get(IMPORTED) != then.get(IMPORTED) && !now.is_null() && !then.is_null() {
            let mut then = then;
            keep_record(&mut then, &now);
            self.then = Some(then.into());
        }
        self.set_merged(merged);
        past
    }

    fn merged(&self) -> Merged {
        let value = if self.kept.is_empty() {
            &self.then
        } else {
            &self.merged
        };
        Merged {
            current: or_null(self.now.as_ref().map(|held| &held.value)),
            value: or_null(value.as_ref()),
            kept: self.kept.clone(),
        }
    }

    fn set_merged(&mut self, Merged { value, kept, .. }: Merged) {
        self.merged = (!kept.is_empty() && !value.is_null()).then(|| value.into());
        self.kept = kept;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kill_switch_between_reading_and_comparing_keeps_only_its_own_field() {
        let value = |enabled: bool, rules: u64| json!({"enabled": enabled, "rules": rules});
        let held = Held {
            version: 9,
            value: value(true, 1).into(),
        };
        let object = ObjectId::policy("e".parse().unwrap(), "f");
        let mut difference =
            Difference::new(object, None, Some(held), Some(value(true, 2).into()), 8);
        let off = json!({"version": 10, "updated_at": "t", "updated_by": "ana", "before": value(true, 1), "value": value(false, 1)});
        let mut past = Past::unchanged(value(true, 1));
        past.changes.push(serde_json::from_value(off).unwrap());
        difference.merge(past);
        assert_eq!(difference.kept[0].fields, ["enabled"]);
        assert_eq!(difference.write().version, 10);
        assert_eq!(difference.merged.unwrap().value(), value(false, 2));
    }
}
