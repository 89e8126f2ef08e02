//! What differs for `pennon apply` and `diff`, whose directories share one name.
//!
//! Their records cannot say what one directory owns, so its folders do. A conflict does not stop the plan: the request
//! says whether manual changes are kept or overwritten.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api;
use pennon_evaluator::document::IMPORTED;
use pennon_evaluator::{EnvironmentKey, FlagKey, SegmentKey, Version};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::lifted;
use pennon_raft_store::values::AppliedFile;
use serde_json::Value;

use super::{File, Planner, has_key};
use crate::compact::Compact;
use crate::edits::files::{Cause, Kept, Merged, Past};
use crate::edits::import::keep_record;
use crate::edits::{EditError, invalid};
use crate::kinds::KindSpec;
use crate::lint::{self, Objects};
use crate::present::named;
use crate::stored;

/// The new values of the objects that a plan writes. `None` deletes.
type Written = BTreeMap<ObjectId, Option<Compact>>;

/// The folder of a kind's files, as `pennon.json` names it.
pub fn folder_of(kind: Kind, environment: Option<&str>) -> String {
    let plural = KindSpec::of(kind).plural;
    match (kind, environment) {
        (_, None) => plural.into(),
        (Kind::Environment, Some(key)) => format!("environments/{key}"),
        (_, Some(key)) => format!("environments/{key}/{plural}"),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum ManualChanges {
    Keep,
    Overwrite,
}

/// A request under the shared name.
pub(super) struct Shared<'a> {
    request: &'a api::SyncRequest,
    manual_changes: ManualChanges,
    folders: BTreeSet<&'a str>,
}

impl<'a> Shared<'a> {
    /// `None` for a named directory.
    pub(super) fn read(request: &'a api::SyncRequest) -> Result<Option<Self>, EditError> {
        if request.directory != AppliedFile::SHARED {
            AppliedFile::check_name(&request.directory).map_err(invalid)?;
            if request.manual_changes.is_some() || request.folders.is_some() {
                return Err(invalid(
                    "manual_changes and folders are only for the directory \"-\"",
                ));
            }
            return Ok(None);
        }
        let manual_changes = match request.manual_changes.as_deref() {
            None | Some("keep") => ManualChanges::Keep,
            Some("overwrite") => ManualChanges::Overwrite,
            Some(_) => return Err(invalid("manual_changes must be keep or overwrite")),
        };
        let folders = request.folders.iter().flatten();
        Ok(Some(Self {
            request,
            manual_changes,
            folders: folders.map(String::as_str).collect(),
        }))
    }

    fn has_folder(&self, kind: Kind, environment: Option<&str>) -> bool {
        self.folders.contains(&*folder_of(kind, environment))
    }

    fn owns(&self, object: &ObjectId) -> bool {
        let kind = object.kind();
        match object.environment() {
            Some(key) => {
                self.has_folder(kind, Some(key.as_str())) || self.has_folder(kind, Some("*"))
            }
            None => self.has_folder(kind, None),
        }
    }
}

impl Planner<'_> {
    pub(super) fn plan_shared(mut self, shared: &Shared<'_>) -> Result<api::SyncPlan, EditError> {
        self.add_objects_without_file(shared);
        if let Some(project) = &shared.request.project {
            self.select(project);
        }
        if let Some(hidden) = self.files.keys().find(|one| !self.caller.may_see(one)) {
            return Err(EditError::HiddenFile(hidden.clone())); // I12
        }
        self.forget_what_stays(shared);
        for (object, file) in &self.files {
            if let Some(merged) = self.merge_shared(object, file)? {
                self.merges.insert(object.clone(), merged);
            }
        }
        self.spare_kill_switches();
        Ok(self.finish_shared(shared.manual_changes))
    }

    /// Takes each of them for a removed file. Environments are never deleted, and previews are not exported.
    fn add_objects_without_file(&mut self, shared: &Shared<'_>) {
        let is_preview = |key: &&str| {
            stored::value(self.view, &ObjectId::environment_object(*key))["preview"] == true
        };
        let environments = self.view.environments().map(EnvironmentKey::as_str);
        let without_files =
            environments.filter(|key| !shared.has_folder(Kind::Environment, Some(key)));
        let previews = BTreeSet::from_iter(without_files.filter(is_preview));
        for (object, _) in self.view.all_objects() {
            let kind = object.kind();
            if kind == Kind::Environment || !KindSpec::of(kind).exported {
                continue;
            }
            let environment = match kind {
                Kind::Retention => Some(object.key()),
                _ => object.environment().map(EnvironmentKey::as_str),
            };
            if !environment.is_some_and(|key| previews.contains(key))
                && has_key(shared.request, object.key())
                && !self.files.contains_key(object)
                && self.caller.may_see(object)
            {
                self.files.insert(object.clone(), File::removed(0));
            }
        }
    }

    /// Forgets the removed files whose objects are not to be deleted.
    fn forget_what_stays(&mut self, shared: &Shared<'_>) {
        let prunes = shared.request.prune == Some(true);
        let plan = &mut self.plan;
        self.files.retain(|object, file| {
            if file.text.is_some() {
                return true;
            }
            match (shared.owns(object), prunes) {
                (true, true) => return true,
                (true, false) => plan.without_file.push(named(object)),
                (false, true) => plan.unowned.get_or_insert_default().push(named(object)),
                (false, false) => {}
            }
            false
        });
    }

    /// `None` if the object equals its file.
    fn merge_shared(&self, object: &ObjectId, file: &File) -> Result<Option<Merged>, EditError> {
        let stored = self.view.object(object);
        let text = stored.map(|found| Compact::from_text(found.value.clone()));
        if !file.differs(object, text.as_ref()) {
            return Ok(None);
        }
        let current = or_null(text.as_ref());
        let value = file.value(object, &current);
        let version = stored.map(|found| found.version.get());
        if version == Some(file.version) {
            // Nothing was written since the export, so every difference is the file's edit.
            let kept = Vec::new();
            return Ok(Some(Merged {
                current,
                value,
                kept,
            }));
        }
        // The history is read even if the record equals the object, because a manual disable then still counts.
        let applier = self.records(object, file.version).applier(text.as_deref());
        let mut past =
            (self.read_past)(object, file.version, applier).map_err(EditError::History)?;
        let ends_with_current = match (version, past.changes.first()) {
            (None, _) => true,
            (Some(version), Some(newest)) => newest.version.get() == version,
            (Some(version), None) => version < file.version && past.began_as.is_some(),
        };
        if !ends_with_current {
            // What the history lacks must not be taken for something that did not happen.
            past = Past::new(past.applier);
        }
        let past = past.with_off_variant(self.off_variant(object));
        Ok(Some(past.merge(object, &value, file.version > 0, &current)))
    }

    fn finish_shared(mut self, choice: ManualChanges) -> api::SyncPlan {
        let mut plan = std::mem::take(&mut self.plan);
        let mut written = Written::new();
        let mut manual = BTreeMap::new();
        for (object, merged) in std::mem::take(&mut self.merges) {
            // The kill switches have added the flags and policies that belong together.
            let Some(file) = self.files.get(&object) else {
                continue;
            };
            let unmerged = with_import_record(file.value(&object, &merged.current), &merged);
            if unmerged == merged.current {
                continue;
            }
            let value = match choice {
                ManualChanges::Keep if !merged.kept.is_empty() => merged.value,
                _ => unmerged,
            };
            written.insert(object.clone(), (!value.is_null()).then(|| value.into()));
            if !merged.kept.is_empty() {
                manual.insert(object, merged.kept);
            }
        }
        plan.same = self.files.len() - written.len();
        if choice == ManualChanges::Keep {
            self.keep(&manual, &mut written, &mut plan);
        }
        written.retain(|object, value| {
            *value != self.visible(object).cloned().map(Compact::from_text)
        });

        if choice == ManualChanges::Overwrite {
            self.name_lifted(&written, &mut plan);
        }

        // Manual changes come first, because a long plan is cut. Deletions come last.
        let mut order = Vec::from_iter(written.keys());
        order.sort_by_key(|one| (!manual.contains_key(one), self.files[one].text.is_none()));
        let after = After {
            view: self.view,
            written: &written,
        };
        for object in order {
            let mut one = after.describe(object);
            if choice == ManualChanges::Overwrite {
                let kept = manual.get(object);
                one.overwrites = kept.map(|kept| kept.iter().map(manual_change).collect());
            }
            plan.objects.push(one);
        }

        for (object, file) in &self.files {
            let after = written.get(object).map(Option::as_deref);
            // The object of a removed file stays if it was changed by hand, or another one needs it.
            if file.text.is_none() && after.is_none() {
                continue;
            }
            match manual.get(object) {
                Some(kept) if choice == ManualChanges::Keep && has_conflict(kept) => {
                    if let Some(applied) = self.applied_part(object, file, kept) {
                        plan.records.extend(self.record(object, &applied, after));
                    }
                }
                _ => plan.records.extend(self.record(object, file, after)),
            }
        }
        plan
    }

    /// Overwriting manual changes ends no kill switch that is newer than its file. The planner refuses such a change set.
    fn name_lifted(&self, written: &Written, plan: &mut api::SyncPlan) {
        let values = written
            .iter()
            .map(|(object, value)| (object, value.as_deref()));
        for one in lifted(self.view, &values.collect()) {
            let known = self.files.get(&one.policy).map_or(0, |file| file.version);
            if one.lift.retires()
                || known >= one.record.version
                || !self.caller.may_see(&one.policy)
            {
                continue;
            }
            plan.base = plan
                .base
                .min(Version::new(one.record.version - 1).unwrap_or_default());
            plan.conflicts.push(build!(api::SyncConflict {
                object: named(&one.policy),
                text: format!("this {one}"),
                remedy: "Run pennon export first, or keep manual changes.".into()
            }));
        }
    }

    /// Names the manual changes that stay, and leaves out the deletions of what their objects use, directly or not.
    fn keep(
        &self,
        manual: &BTreeMap<ObjectId, Vec<Kept>>,
        written: &mut Written,
        plan: &mut api::SyncPlan,
    ) {
        let mut users = Vec::from_iter(manual.keys().cloned());
        users.sort_by_key(|object| self.files[object].text.is_none());
        for object in &users {
            let is_removed = self.files[object].text.is_none();
            for kept in &manual[object] {
                plan.kept.push(format!("{object}: {kept}"));
                if kept.is_conflict {
                    plan.conflicts.push(build!(api::SyncConflict {
                        object: named(object),
                        text: kept.to_string(),
                        remedy: kept.remedy(object, is_removed)
                    }));
                }
            }
        }
        while let Some(user) = users.pop() {
            let Some(Some(value)) = written.get(&user) else {
                continue;
            };
            for used in stored::used_by(&user, value) {
                let (Some(deletion @ None), Some(current)) =
                    (written.get_mut(&used), self.visible(&used))
                else {
                    continue;
                };
                *deletion = Some(Compact::from_text(current.clone()));
                plan.kept.push(format!("{used}: used by {user}"));
                plan.conflicts.push(build!(api::SyncConflict {
                    object: named(&used),
                    text: format!("used by {user}"),
                    remedy: "Restore the file, or remove that use by hand.".into()
                }));
                users.push(used);
            }
        }
    }

    /// A file without the edits that were left out. `None` if it is unknown what it said before them.
    fn applied_part(&self, object: &ObjectId, file: &File, kept: &[Kept]) -> Option<File> {
        let records = self.records(object, file.version);
        let applier = records.applier(self.view.text(object));
        let applied = applier.applied(&file.text.as_ref()?.value(), kept)?;
        Some(File {
            text: Some(applied.into()),
            ..*file
        })
    }
}

/// An import record that was written since the export stays, even if manual changes are overwritten.
fn with_import_record(mut file: Value, merged: &Merged) -> Value {
    let has_both = !file.is_null() && !merged.current.is_null();
    if has_both && merged.value.get(IMPORTED) != file.get(IMPORTED) {
        keep_record(&mut file, &merged.current);
    }
    file
}

fn or_null(text: Option<&Compact>) -> Value {
    text.map_or(Value::Null, Compact::value)
}

fn has_conflict(kept: &[Kept]) -> bool {
    kept.iter().any(|kept| kept.is_conflict)
}

fn manual_change(kept: &Kept) -> api::ManualChange {
    let change = match &kept.cause {
        Cause::Manual(line) | Cause::KillSwitch(_, Some(line)) => Some((**line).clone()),
        _ => None,
    };
    build!(api::ManualChange {
        fields: kept.fields.clone(),
        change,
        text: kept.to_string(),
        conflicts: kept.is_conflict
    })
}

/// The cluster once a plan is written.
struct After<'a> {
    view: &'a Machine,
    written: &'a Written,
}

impl After<'_> {
    fn describe(&self, object: &ObjectId) -> api::SyncedObject {
        let stored = self.view.object(object);
        let mut one = build!(api::SyncedObject {
            object: named(object),
            version: stored.map(|found| found.version),
            before: stored.map(|_| stored::value(self.view, object))
        });
        if let Some(Some(text)) = self.written.get(object) {
            one.after = Some(text.value());
            one.warnings = lint::Write::over(self.view, object, text).warnings(self);
        }
        one
    }
}

impl Objects for After<'_> {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        match self.written.get(object) {
            Some(text) => text.as_deref(),
            None => self.view.text(object),
        }
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        let mut flags = BTreeSet::from_iter(self.view.dependents(environment, segment));
        // A written policy may begin to use it.
        let first = ObjectId::policy(environment.clone(), "");
        let policies = self.written.range(first..).take_while(|(object, _)| {
            object.kind() == Kind::Policy && object.environment() == Some(environment)
        });
        flags.extend(policies.filter_map(|(object, _)| object.key().parse::<FlagKey>().ok()));
        flags.into_iter().collect()
    }
}
