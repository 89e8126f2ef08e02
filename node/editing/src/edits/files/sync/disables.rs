//! Which disables of a plan go ahead of its other writes (S3).
//!
//! A run covers every commit that is not applied yet, so its other writes may be somebody else's, and stuck. A disable
//! waits for them only in a swap: if it came together with a write that gives users a related flag, or if it comes with a
//! new off variant. What came together is stored: a run that does not apply a file records that it has tried to.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api;
use pennon_evaluator::Version;
use pennon_evaluator::document::{Document, Flag, Policy, is_enabled, with_enabled};
use pennon_raft_store::command::{Expected, Kind, ObjectId, Origin};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite, WRITES_MAX};
use pennon_raft_store::values::{AppliedFile, StoredValue, TriedFile};
use serde_json::{Value, json};

use super::{hash, object_of};
use crate::compact::Compact;
use crate::edits::review::{Editor, Extent};
use crate::lint::Objects;
use crate::present::named;
use crate::{bookkeeping, stored};

/// Stands for the version of this run, which is later than every recorded one.
const NOW: u64 = u64::MAX;

/// Bounds the time that a disable waits for the reviews of single files.
const SINGLE_REVIEWS_MAX: usize = 200;

/// Fills in the plan's fields about disables and earlier runs.
pub fn add_disables(editor: &Editor, request: &api::SyncRequest, plan: &mut api::SyncPlan) {
    if plan.objects.is_empty() && plan.conflicts.is_empty() {
        return;
    }
    let run = Run::new(editor, request, plan);
    let mut disables = Vec::from_iter(run.written.keys().filter(|one| run.turns_off(one)));
    disables.retain(|policy| run.keeps_off_value(policy));
    if !disables.is_empty() {
        let gains = run.gains();
        disables.retain(|policy| !gains.iter().any(|gain| run.is_swap(policy, gain)));
    }
    let records = disables
        .iter()
        .filter_map(|policy| run.disable_record(policy));
    let records = Vec::from_iter(records);
    let has_only_new_disables = !disables.is_empty() && run.is_only_new(&disables);
    let names = Vec::from_iter(disables.into_iter().map(named));
    let tried = run.tried();
    let tried_before = run.tried_before();
    plan.only_new_disables = has_only_new_disables.then_some(true);
    plan.tried_before = Some(tried_before).filter(|all| !all.is_empty());
    plan.disable_records = Some(records).filter(|all| !all.is_empty());
    plan.disables = Some(names).filter(|all| !all.is_empty());
    plan.tried = Some(tried).filter(|all| !all.is_empty());
}

/// A flag that more users get, and a file that can cause that.
struct Gain {
    policy: ObjectId,
    cause: ObjectId,
}

struct Run<'a> {
    editor: &'a Editor,
    view: &'a Machine,
    request: &'a api::SyncRequest,
    /// The new values. `None` deletes.
    written: BTreeMap<ObjectId, Option<&'a Value>>,
    /// The files that are written or in conflict.
    edited: BTreeMap<ObjectId, &'a api::SyncFile>,
    conflicts: BTreeSet<ObjectId>,
}

impl<'a> Run<'a> {
    fn new(editor: &'a Editor, request: &'a api::SyncRequest, plan: &'a api::SyncPlan) -> Self {
        let view = &*editor.view;
        // The planner has refused a request with an invalid name.
        let objects = plan.objects.iter();
        let written =
            objects.filter_map(|one| Some((object_of(&one.object).ok()?, one.after.as_ref())));
        let written = BTreeMap::from_iter(written);
        let conflicts =
            BTreeSet::from_iter(plan.conflicts.iter().flat_map(|one| object_of(&one.object)));
        let mut edited = BTreeMap::new();
        for file in &request.files {
            let Ok(object) = object_of(&file.object) else {
                continue;
            };
            if written.contains_key(&object) || conflicts.contains(&object) {
                edited.insert(object, file);
            }
        }
        Self {
            editor,
            view,
            request,
            written,
            edited,
            conflicts,
        }
    }

    fn is_on(&self, policy: &ObjectId) -> bool {
        self.view.text(policy).and_then(is_enabled) == Some(true)
    }

    fn turns_off(&self, object: &ObjectId) -> bool {
        let after = self.written.get(object).copied().flatten();
        object.kind() == Kind::Policy
            && self.is_on(object)
            && after.is_some_and(|value| value["enabled"] == false)
    }

    /// Whether the files leave what a policy serves while it is off, even if their edit of that is in conflict.
    fn keeps_off_value(&self, policy: &ObjectId) -> bool {
        let objects = [policy.sibling(Kind::Flag), policy.clone()];
        let before = objects.each_ref().map(|one| stored::value(self.view, one));
        let after = objects.each_ref().map(|one| {
            let written = self.written.get(one).copied().flatten();
            let file = self.edited.get(one).and_then(|file| file.value.as_ref());
            written
                .or(file)
                .cloned()
                .unwrap_or_else(|| stored::value(self.view, one))
        });
        let off_value = |[flag, policy]: &[Value; 2]| {
            let flag = Flag::from_json(flag).ok()?;
            let policy = Policy::from_json(policy).ok()?;
            flag.variants.get(policy.off(&flag)).cloned()
        };
        // An invalid edit serves nothing, and must not hold the disable.
        off_value(&after).is_none_or(|value| Some(value) == off_value(&before))
    }

    /// Whether a disable came no later than a gain that may replace it. Two projects are two teams, whose commits only
    /// happen to be in one run.
    fn is_swap(&self, disabled: &ObjectId, gain: &Gain) -> bool {
        let are_apart = match [disabled, &gain.policy].map(|one| self.project_of(one)) {
            [Some(one), Some(other)] => one != other,
            _ => false,
        };
        !are_apart
            && disabled.environment() == gain.policy.environment()
            && self.first_tried(&gain.cause) >= self.first_tried(disabled)
    }

    fn project_of(&self, policy: &ObjectId) -> Option<String> {
        match self.written.get(&policy.sibling(Kind::Flag)) {
            Some(Some(flag)) => flag["project"].as_str().map(String::from),
            _ => self.view.project_of(policy),
        }
    }

    /// Whether the run's only edits that no earlier one has tried are these disables.
    fn is_only_new(&self, disables: &[&ObjectId]) -> bool {
        let is_switch = |policy: &ObjectId| {
            let mut off = stored::value(self.view, policy);
            off["enabled"] = false.into();
            self.written[policy] == Some(&off) && !self.conflicts.contains(policy)
        };
        let mut objects = self.written.keys().chain(&self.conflicts);
        objects.all(|one| self.first_tried(one) != NOW || disables.contains(&one) && is_switch(one))
    }

    /// Whether a file's edit can give a flag to more users. What a disable does to other flags is part of that disable.
    fn can_raise(&self, object: &ObjectId) -> bool {
        let Some(value) = self.edited.get(object).and_then(|file| file.value.as_ref()) else {
            return false;
        };
        match object.kind() {
            Kind::Policy => !self.turns_off(object),
            Kind::Flag | Kind::Segment => {
                !bookkeeping::is_put(self.view, object, &value.to_string())
            }
            _ => false,
        }
    }

    /// Whether a file turns its policy on, or would without a conflict.
    fn enables(&self, policy: &ObjectId, file: &api::SyncFile) -> bool {
        let says_on = |value: Option<&Value>| value.is_some_and(|value| value["enabled"] == true);
        if self.is_on(policy) {
            return false;
        }
        if !self.conflicts.contains(policy) {
            return says_on(self.written.get(policy).copied().flatten());
        }
        // A file that says `true` only because it predates a manual disable enables nothing.
        let (record, _) = self.record(policy);
        let said_on = record.text(self.view.text(policy)).and_then(is_enabled) == Some(true);
        let is_outdated = said_on && file.exported_version <= record.exported_version.or(Some(0));
        says_on(file.value.as_ref()) && !is_outdated
    }

    /// The flags that the files enable, or give to more users.
    fn gains(&self) -> Vec<Gain> {
        let mut gains = Vec::new();
        for (object, file) in &self.edited {
            if object.kind() == Kind::Policy && self.enables(object, file) {
                gains.push(Gain {
                    policy: object.clone(),
                    cause: object.clone(),
                });
            }
        }
        for (environment, flag) in self.raised_flags() {
            let Ok(environment) = environment.parse() else {
                continue;
            };
            let inputs = stored::inputs(self.view, &environment, &flag).into_iter();
            let policy = ObjectId::policy(environment, flag.as_str());
            for cause in inputs.filter(|one| self.can_raise(one)) {
                let policy = policy.clone();
                gains.push(Gain { policy, cause });
            }
        }
        gains
    }

    /// The environment and key of each flag that the files give to more users.
    fn raised_flags(&self) -> Vec<(String, String)> {
        let others = Vec::from_iter(self.edited.keys().filter(|one| self.can_raise(one)));
        if others.is_empty() {
            return Vec::new();
        }
        let together = self.raised_by(self.written.iter().map(|(one, value)| (one, *value)));
        // A conflict or an invalid file stops the run, but must not split a swap. So the edits that the review has not
        // seen get one each. An edit that is invalid on its own raises nothing.
        let unreviewed = others
            .into_iter()
            .filter(|one| together.is_none() || self.conflicts.contains(one))
            .filter(|one| self.view.object(one).is_some());
        let mut raised_alone = Vec::new();
        for object in unreviewed.take(SINGLE_REVIEWS_MAX) {
            let write = (object, self.edited[object].value.as_ref());
            raised_alone.extend(self.raised_by([write].into_iter()).unwrap_or_default());
        }
        [together.unwrap_or_default(), raised_alone].concat()
    }

    /// The flags that gain users by these writes, or `None` if they cannot be reviewed.
    fn raised_by<'w>(
        &self,
        writes: impl ExactSizeIterator<Item = (&'w ObjectId, Option<&'w Value>)>,
    ) -> Option<Vec<(String, String)>> {
        if writes.len() > WRITES_MAX {
            return None;
        }
        let writes = writes.map(|(object, value)| {
            let operation = match value {
                Some(value) => Operation::Put(value.to_string().into()),
                None => Operation::Delete,
            };
            RequestedWrite::new(object.clone(), operation, Expected::Any)
        });
        let request = Request::new(writes.collect(), Origin::new("sync", None));
        let review = self.editor.summary(request, Extent::Effects).ok()?;
        let mut raised = Vec::new();
        for one in review.movers.into_iter().flat_map(|movers| movers.flags) {
            if !one.if_enabled && one.groups.iter().any(|group| group.direction == "gain") {
                let flags = one.same_in.into_iter().flatten().chain([one.flag]);
                raised.extend(flags.map(|flag| (one.environment.clone(), flag)));
            }
        }
        Some(raised)
    }

    /// The directory's record as it is stored, and its version. Without one, a placeholder and 0.
    fn record(&self, object: &ObjectId) -> (AppliedFile, Version) {
        let stored = self
            .view
            .object(&AppliedFile::id(&self.request.directory, object));
        let record = stored.and_then(|found| AppliedFile::parse(&found.value).ok());
        let placeholder = AppliedFile {
            is_placeholder: true,
            is_removed: true,
            ..AppliedFile::default()
        };
        let version = stored.map_or(Version::ZERO, |found| found.version);
        (record.unwrap_or(placeholder), version)
    }

    fn file_hash(&self, object: &ObjectId) -> Option<String> {
        Some(hash(&Compact::of(self.edited.get(object)?.value.as_ref()?)))
    }

    /// When a run first tried to apply the file as it is now.
    fn first_tried(&self, object: &ObjectId) -> u64 {
        match self.record(object).0.tried {
            Some(tried) if Some(&tried.hash) == self.file_hash(object).as_ref() => tried.version,
            _ => NOW,
        }
    }

    fn change(
        &self,
        object: &ObjectId,
        record: &AppliedFile,
        version: Option<Version>,
    ) -> api::Change {
        let id = AppliedFile::id(&self.request.directory, object);
        api::Change::new(named(&id), Some(json!(record)), version)
    }

    fn tried(&self) -> Vec<api::Change> {
        // The previous release would drop the field, and misread a placeholder.
        if self.view.level() < FEATURE_LEVEL {
            return Vec::new();
        }
        let mut changes = Vec::new();
        for object in self
            .edited
            .keys()
            .filter(|one| self.first_tried(one) == NOW)
        {
            let (mut record, version) = self.record(object);
            record.tried = self.file_hash(object).map(|hash| TriedFile {
                hash,
                version: self.view.version().get(),
            });
            changes.push(self.change(object, &record, Some(version)));
        }
        changes
    }

    /// The policies that only files affect which an earlier run has tried to apply.
    fn tried_before(&self) -> Vec<api::ObjectName> {
        let (earlier, new): (Vec<_>, Vec<_>) = self
            .written
            .keys()
            .partition(|one| self.first_tried(one) != NOW);
        if earlier.is_empty() {
            return Vec::new();
        }
        // An application or an environment's settings can affect any flag.
        if new.iter().any(|one| {
            !matches!(
                one.kind(),
                Kind::Flag | Kind::Policy | Kind::Segment | Kind::Metric
            )
        }) {
            return Vec::new();
        }
        let [earlier, new] = [earlier, new].map(|objects| {
            let mut policies = BTreeSet::new();
            for object in objects {
                for environment in self.view.served_by(object) {
                    policies.extend(self.view.dependents_of(&environment, object).into_keys());
                    if object.kind() != Kind::Segment {
                        policies.insert(ObjectId::policy(environment, object.key_arc()));
                    }
                }
            }
            policies
        });
        earlier.difference(&new).map(named).collect()
    }

    /// Records that the file has said `"enabled": false`, and nothing else of it. So a revert turns the flag on again.
    ///
    /// Even a record that says nothing new marks the change set as the directory's own.
    fn disable_record(&self, policy: &ObjectId) -> Option<api::Change> {
        let (mut record, _) = self.record(policy);
        let mut earlier_names = self
            .request
            .was
            .as_deref()
            .into_iter()
            .chain([AppliedFile::SHARED]);
        if record.is_placeholder
            && let Some(inherited) =
                earlier_names.find_map(|name| self.view.applied_file(name, policy))
        {
            record = AppliedFile {
                tried: record.tried,
                ..inherited
            };
        }
        if record.is_placeholder && self.view.level() < FEATURE_LEVEL {
            return None;
        }
        let current = self.view.text(policy)?;
        if let Some(said) = record.text(Some(current)) {
            let said = with_enabled(said, false);
            record.set_text(&said, Some(&with_enabled(current, false)));
        }
        Some(self.change(policy, &record, None))
    }
}
