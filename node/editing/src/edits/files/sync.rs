//! Plans `pennon sync`, `apply` and `diff`: merges each file with its object, on the base that the cluster has stored.
//!
//! "Flags in git" in `docs/reference/guarantees.md` has the laws that this must keep. `shared.rs` has what differs
//! for `apply` and `diff`, whose directories share one name.

mod disables;
mod renames;
mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use pennon_client::api;
use pennon_evaluator::document::IMPORTED;
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite, check_projects};
use pennon_raft_store::values::AppliedFile;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

pub use self::disables::add_disables;
use self::shared::Shared;
pub use self::shared::folder_of;
use super::{Applier, Cause, Kept, Merged, Past, Records, means_same, project_of, spare};
use crate::caller::Caller;
use crate::compact::Compact;
use crate::edits::import::keep_record;
use crate::edits::{EditError, invalid, list};
use crate::kinds::KindSpec;
use crate::lint::Objects;
use crate::present::named;
use crate::present::words::some_of;
use crate::{omitted, stored};

const NAMED_MAX: usize = 10;

/// Reads what became of an object after a version.
pub type ReadPast<'a> = &'a dyn Fn(&ObjectId, u64, Applier) -> io::Result<Past>;

/// Stands for a file's text in a request, so that only the files that differ are sent.
pub fn hash(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}

struct File {
    /// `None` if the file was removed.
    text: Option<Compact>,
    /// The version of this cluster that it names, or 0.
    version: u64,
    /// Whether it was exported, from this cluster or another.
    is_exported: bool,
}

impl File {
    fn removed(version: u64) -> Self {
        Self {
            text: None,
            version,
            is_exported: false,
        }
    }

    /// Its value as it would be stored over `current`. Null if it was removed.
    fn value(&self, object: &ObjectId, current: &Value) -> Value {
        let mut value = self.text.as_ref().map(Compact::value).unwrap_or_default();
        omitted::complete_file(object.kind(), &mut value, current, self.is_exported);
        value
    }

    fn differs(&self, object: &ObjectId, current: Option<&Compact>) -> bool {
        if self.text.as_ref() == current {
            return false;
        }
        let definition = current
            .filter(|_| object.kind() == Kind::Flag)
            .map(Compact::value);
        definition.is_none_or(|current| self.value(object, &current) != current)
    }
}

struct Planner<'a> {
    view: &'a Machine,
    caller: &'a Caller,
    /// `None` for the shared name.
    directory: Option<&'a str>,
    /// The directory's former name.
    was: Option<&'a str>,
    cluster: String,
    /// Whether the files were exported from another cluster.
    is_foreign: bool,
    read_past: ReadPast<'a>,
    /// With the removed files of the objects that the directory owns.
    files: BTreeMap<ObjectId, File>,
    /// The objects that differ from their files.
    merges: BTreeMap<ObjectId, Merged>,
    plan: api::SyncPlan,
}

/// The files of the objects in `left` are not applied and not recorded, so a later run tries them again.
pub fn plan(
    view: &Machine,
    caller: &Caller,
    request: &api::SyncRequest,
    left: &BTreeSet<ObjectId>,
    read_past: ReadPast<'_>,
) -> Result<api::SyncPlan, EditError> {
    let shared = Shared::read(request)?;
    // With `prune`, a failed checkout would delete everything.
    if request.files.is_empty() {
        return Err(invalid("the directory has no files"));
    }
    let cluster = view.cluster().to_string();
    let mut planner = Planner {
        view,
        caller,
        directory: shared.is_none().then_some(&request.directory),
        was: renames::former_name(request)?,
        is_foreign: request.cluster.as_ref().is_some_and(|id| *id != cluster),
        cluster,
        read_past,
        files: BTreeMap::new(),
        merges: BTreeMap::new(),
        plan: api::SyncPlan::default(),
    };
    planner.read_files(request)?;
    if !planner.plan.wanted.is_empty() {
        return Ok(planner.plan);
    }
    if let Some(shared) = shared {
        return planner.plan_shared(&shared);
    }
    planner.add_removed_files(request);
    match &request.project {
        Some(project) => {
            planner.select(project);
            let is_whole = request.keys_from.is_none() && request.keys_before.is_none();
            if planner.files.is_empty() && is_whole {
                return Err(invalid(format!(
                    "no flag or segment in the files has project {project}"
                )));
            }
        }
        None => planner.imply_environments(),
    }
    planner.merge(request.prune == Some(true))?;
    planner.spare_kill_switches();
    planner.leave(left);
    planner.note_resemblance(request);
    Ok(planner.finish(request))
}

/// Whether a key is in the part of the directory that a request has.
fn has_key(request: &api::SyncRequest, key: &str) -> bool {
    let from = request.keys_from.as_deref();
    let before = request.keys_before.as_deref();
    from.is_none_or(|from| key >= from) && before.is_none_or(|before| key < before)
}

/// The ids of the rules that a file and the cluster have differently, to end the sentence about their conflict.
fn differing_rules(kept: &Kept, file: Option<&File>, current: &Value) -> String {
    let text = file.and_then(|file| file.text.as_ref());
    let file = text
        .filter(|_| kept.fields.iter().any(|name| name == "rules"))
        .map(Compact::value);
    let Some(file) = file else {
        return String::new();
    };
    let [own, other] = [&file, current].map(|side| list(&side["rules"]));
    let differing = own
        .iter()
        .chain(other)
        .filter(|rule| !own.contains(rule) || !other.contains(rule));
    let ids =
        BTreeSet::from_iter(differing.filter_map(|rule| Some(rule["id"].as_str()?.to_owned())));
    match ids.is_empty() {
        true => String::new(),
        false => format!(
            "; the rules that differ: {}",
            some_of(&Vec::from_iter(ids), NAMED_MAX)
        ),
    }
}

fn object_of(name: &api::ObjectName) -> Result<ObjectId, EditError> {
    let kind = name
        .kind
        .parse()
        .ok()
        .filter(|kind| KindSpec::of(*kind).exported);
    let kind =
        kind.ok_or_else(|| invalid(format!("objects of kind {:?} have no files", name.kind)))?;
    let environment = name.environment.as_deref().map(str::parse).transpose();
    ObjectId::new(kind, environment.map_err(invalid)?, &name.key)
        .map_err(|why| invalid(format!("the file of {} {:?}: {why}", name.kind, name.key)))
}

impl Planner<'_> {
    fn records<'s>(&'s self, object: &'s ObjectId, version: u64) -> Records<'s> {
        let shared = self.view.applied_file(AppliedFile::SHARED, object);
        let former = self
            .was
            .and_then(|name| self.view.applied_file(name, object));
        let was = self.was.filter(|_| former.is_some());
        let (own, inherited) = match self.directory {
            Some(name) => (self.view.applied_file(name, object), former.or(shared)),
            None => {
                // The export of another cluster does not continue the files that were exported from this one.
                let is_continued = |record: &AppliedFile| {
                    !self.is_foreign || record.cluster.as_ref() != Some(&self.cluster)
                };
                (shared.filter(is_continued), None)
            }
        };
        Records {
            directory: self.directory,
            cluster: &self.cluster,
            object,
            version,
            own,
            inherited,
            was,
        }
    }

    /// An object that the caller may not see counts as absent. (I12)
    fn visible(&self, object: &ObjectId) -> Option<&Arc<str>> {
        if !self.caller.may_see(object) {
            return None;
        }
        self.view.object(object).map(|found| &found.value)
    }

    fn read_files(&mut self, request: &api::SyncRequest) -> Result<(), EditError> {
        // The versions of another cluster say nothing about this one.
        let is_ours = request.cluster.as_ref() == Some(&self.cluster);
        for file in &request.files {
            let object = object_of(&file.object)?;
            // `apply --project` may have such a file outside its project, so it checks after selecting.
            if self.directory.is_some() && !self.caller.may_see(&object) {
                return Err(EditError::HiddenFile(object)); // I12
            }
            let stored = self.visible(&object);
            let text = match (&file.value, stored) {
                (Some(value), _) if !value.is_object() => {
                    return Err(invalid(format!(
                        "the file of the {object} must hold an object"
                    )));
                }
                // A file without an import record is an edit of the object, and does not remove the record.
                (Some(value), Some(text))
                    if text.contains(IMPORTED) && value.get(IMPORTED).is_none() =>
                {
                    let mut value = value.clone();
                    keep_record(&mut value, &stored::value(self.view, &object));
                    value.into()
                }
                (Some(value), _) => Compact::of(value),
                (None, Some(text)) if file.hash == Some(hash(text)) => {
                    Compact::from_text(text.clone())
                }
                (None, _) => {
                    self.plan.wanted.push(file.object.clone());
                    continue;
                }
            };
            let version = file.exported_version.filter(|_| is_ours).unwrap_or(0);
            let is_exported = file.exported_version.is_some_and(|version| version > 0);
            let file = File {
                text: Some(text),
                version,
                is_exported: is_exported && !self.is_copy(&object, version)?,
            };
            if self.files.insert(object.clone(), file).is_some() {
                return Err(invalid(format!("the {object} has two files")));
            }
        }
        Ok(())
    }

    fn add_removed_files(&mut self, request: &api::SyncRequest) {
        let view = self.view;
        let names = self.directory.into_iter().chain(self.was);
        for object in names.flat_map(|name| view.applied_by(name)) {
            let is_missing = has_key(request, object.key()) && !self.files.contains_key(&object);
            if !is_missing || !self.caller.may_see(&object) {
                continue;
            }
            let records = self.records(&object, 0);
            if records.established().is_some_and(AppliedFile::owns) {
                // It knows the kill switches that its last version knew.
                let version = records.recorded_version();
                self.files.insert(object, File::removed(version));
            }
        }
    }

    fn select(&mut self, project: &str) {
        let file = |object: &ObjectId| match &self.files.get(object)?.text {
            Some(text) => Some(text.to_string()),
            None => Some(
                self.records(object, 0)
                    .established()?
                    .value
                    .as_ref()?
                    .get()
                    .into(),
            ),
        };
        let mut others = Vec::new();
        let mut edits_by_project = BTreeMap::<String, Vec<String>>::new();
        for (object, own) in &self.files {
            let owner = project_of(object, |one| self.visible(one), file).unwrap_or_default();
            if owner == project {
                continue;
            }
            if self.is_edited(object, own) {
                let edits = edits_by_project.entry(owner).or_default();
                edits.push(object.to_string());
            }
            others.push(object.clone());
        }
        for object in others {
            self.files.remove(&object);
        }
        self.plan.selected = Some(self.files.keys().map(named).collect());
        for (owner, edits) in edits_by_project {
            let names = some_of(&edits, NAMED_MAX);
            self.plan.notes.push(match owner.as_str() {
                "" => format!(
                    "left out, because it is in no project; --project '' selects it: {names}"
                ),
                _ => format!("left out, because it is in the project {owner}: {names}"),
            });
        }
    }

    /// Whether a file differs from its object, and from what the directory said last.
    fn is_edited(&self, object: &ObjectId, file: &File) -> bool {
        let current = self.visible(object).cloned().map(Compact::from_text);
        if file.text.is_none() || !file.differs(object, current.as_ref()) {
            return false;
        }
        let said = self
            .records(object, file.version)
            .applier(current.as_deref())
            .said;
        said != file.text.as_ref().map(Compact::value)
    }

    /// Whether a run has recorded any file under this name.
    fn has_records(&self, directory: &str) -> bool {
        let mut objects = self.view.applied_by(directory);
        objects.any(|object| self.view.applied_file(directory, &object).is_some())
    }

    /// A hand-written or imported folder may have no file for its environment. After the first run, a new folder without
    /// one is more likely mistyped, and its edits would never reach the environment that they are for.
    fn imply_environments(&mut self) {
        if self
            .directory
            .into_iter()
            .chain(self.was)
            .any(|name| self.has_records(name))
        {
            return;
        }
        let written = self.files.iter().filter(|(_, file)| file.text.is_some());
        for key in BTreeSet::from_iter(written.filter_map(|(object, _)| object.environment())) {
            let object = ObjectId::environment_object(key.shared());
            if !self.files.contains_key(&object) && self.view.object(&object).is_none() {
                let mut merged = Merged::unchanged(Value::Null);
                merged.value = json!({});
                self.merges.insert(object, merged);
            }
        }
    }

    /// Whether a flag's file names a version of this cluster, although the flag has never existed here.
    fn is_copy(&self, object: &ObjectId, version: u64) -> Result<bool, EditError> {
        if object.kind() != Kind::Flag || version == 0 || self.view.object(object).is_some() {
            return Ok(false);
        }
        let past = (self.read_past)(object, version, Default::default());
        Ok(past.map_err(EditError::History)?.is_empty())
    }

    /// Forgets the removed files whose objects stay owned.
    fn merge(&mut self, prunes: bool) -> Result<(), EditError> {
        for (object, file) in std::mem::take(&mut self.files) {
            let stored = self.view.object(&object);
            let current = stored.map(|found| Compact::from_text(found.value.clone()));
            let mut differs = file.differs(&object, current.as_ref());
            if differs && file.text.is_none() {
                let mut owners = self.view.owners(&object);
                owners.retain(|name| Some(*name) != self.directory && Some(*name) != self.was);
                if object.kind() == Kind::Environment {
                    self.plan.kept.push(format!(
                        "{object}: it has no file, but sync deletes no environment"
                    ));
                    continue;
                } else if !prunes {
                    self.plan.without_file.push(named(&object));
                    continue;
                } else if !owners.is_empty() {
                    let names = owners.join(", ");
                    self.plan.kept.push(format!(
                        "{object}: its file is gone, but it also has one in {names}"
                    ));
                    differs = false;
                }
            }
            if differs {
                let applier = self
                    .records(&object, file.version)
                    .applier(current.as_deref());

                let [value, current] = [&file.text, &current]
                    .map(|side| side.as_ref().map(Compact::value).unwrap_or_default());
                // The history is needed only for a newer export, and to name who has changed the object by hand.
                let past =
                    match !applier.is_exported_since && applier.said.as_ref() == Some(&current) {
                        true => Past::new(applier),
                        false => (self.read_past)(&object, file.version, applier)
                            .map_err(EditError::History)?,
                    };
                let past = past.with_off_variant(self.off_variant(&object));
                let mut merged = past.merge(&object, &value, file.version > 0, &current);
                if current.is_null() && merged.kept.is_empty() {
                    merged.value = file.value(&object, &current);
                }
                self.merges.insert(object.clone(), merged);
            }
            self.files.insert(object, file);
        }
        Ok(())
    }

    fn off_variant(&self, object: &ObjectId) -> Option<String> {
        Some(stored::flag_of(self.view, object)?.off_variant)
    }

    /// Takes out of the merged values what would lift a kill switch that the files do not know.
    fn spare_kill_switches(&mut self) {
        let mut policies = BTreeSet::new();
        for object in self.merges.keys() {
            match object.kind() {
                Kind::Policy => policies.extend([object.clone()]),
                Kind::Flag => {
                    let served = self.view.served_by(object).into_iter();
                    policies.extend(served.map(|key| ObjectId::policy(key, object.key_arc())));
                }
                _ => {}
            }
        }
        // The planner refuses what lifts a kill switch that the caller cannot see, because the base then ends before it.
        self.plan.base = self.view.version();
        for policy in policies {
            let known = self.files.get(&policy).map_or(0, |file| file.version);
            let Some(record) = self
                .view
                .lasting_kill_switch(&policy)
                .filter(|one| one.version > known)
            else {
                continue;
            };
            if !self.caller.may_see(&policy) {
                let before = pennon_evaluator::Version::new(record.version.saturating_sub(1));
                self.plan.base = self.plan.base.min(before.unwrap_or_default());
                continue;
            }
            let objects = [policy.sibling(Kind::Flag), policy];
            let [mut flag, mut policy] = objects.each_ref().map(|object| {
                let merged = self.merges.remove(object);
                merged.unwrap_or_else(|| Merged::unchanged(stored::value(self.view, object)))
            });
            spare(&record, &mut flag, &mut policy);
            self.merges.extend(objects.into_iter().zip([flag, policy]));
        }
    }

    /// Forgets these files, and the removed files of what their objects need. A flag that stays keeps all of its policies.
    fn leave(&mut self, left: &BTreeSet<ObjectId>) {
        let mut unvisited = Vec::from_iter(left.iter().cloned());
        while let Some(object) = unvisited.pop() {
            self.files.remove(&object);
            self.merges.remove(&object);
            let mut needed = stored::used_by(&object, self.view.text(&object).unwrap_or_default());
            if object.kind() == Kind::Flag {
                let environments = self.view.environments().cloned();
                needed.extend(environments.map(|key| ObjectId::policy(key, object.key_arc())));
            }
            let is_deleted = |one: &ObjectId| {
                self.merges
                    .get(one)
                    .is_some_and(|merged| merged.value.is_null())
            };
            unvisited.extend(needed.into_iter().filter(is_deleted));
        }
    }

    /// A file that changes nothing may be of an object that the caller cannot write, and must not stop the run.
    fn may_record(&self, object: &ObjectId) -> bool {
        let caller = self.caller;
        let has_project = || {
            let write = RequestedWrite::new(object.clone(), Operation::Delete, Expected::Any);
            let writes = [write].into_iter().chain(caller.relies_on());
            check_projects(
                self.view,
                &Request::new(writes.collect(), Origin::new("sync", None)),
            )
            .is_ok()
        };
        caller.may_write(object)
            && caller.lacks_reach(self.view, object, None).is_none()
            && (!caller.has_limited_roles() || has_project())
    }

    fn finish(mut self, request: &api::SyncRequest) -> api::SyncPlan {
        let mut plan = std::mem::take(&mut self.plan);
        let mut written = BTreeMap::new();
        for (object, merged) in std::mem::take(&mut self.merges) {
            let is_removed = self
                .files
                .get(&object)
                .is_some_and(|file| file.text.is_none());
            for kept in merged
                .kept
                .iter()
                .filter(|kept| kept.cause != Cause::Incomplete)
            {
                match kept.is_conflict {
                    false => plan.kept.push(format!("{object}: {kept}")),
                    true => plan.conflicts.push(build!(api::SyncConflict {
                        object: named(&object),
                        text: format!(
                            "{kept}{}",
                            differing_rules(kept, self.files.get(&object), &merged.current)
                        ),
                        remedy: kept.remedy(&object, is_removed)
                    })),
                }
            }
            if means_same(&merged.value, &merged.current) {
                continue;
            }
            let [before, after] = [merged.current, merged.value]
                .map(|side| Some(side).filter(|value| !value.is_null()));
            written.insert(object.clone(), after.as_ref().map(Compact::of));
            plan.objects.push(build!(api::SyncedObject {
                object: named(&object),
                version: self.view.object(&object).map(|found| found.version),
                before,
                after
            }));
        }
        for (object, file) in &self.files {
            let after = written.get(object).map(Option::as_deref);
            plan.same += usize::from(after.is_none() && file.text.is_some());
            if plan.conflicts.is_empty() {
                plan.records.extend(self.record(object, file, after));
            }
        }
        if plan.conflicts.is_empty() {
            plan.records.extend(self.move_other_records(request));
        }
        plan
    }

    /// The writes that record a file. `written` is what the run writes to its object.
    fn record(
        &self,
        object: &ObjectId,
        file: &File,
        written: Option<Option<&str>>,
    ) -> Vec<api::Change> {
        let stored = self.view.object(object);
        let current = stored.map(|found| (found.version.get(), &*found.value));
        let records = self.records(object, file.version);
        let changes = records.changes(file.text.as_deref(), current, written);
        if !changes.is_empty() && written.is_none() && !self.may_record(object) {
            return Vec::new();
        }
        changes
    }
}
