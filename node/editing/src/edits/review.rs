//! A dry run of an edit: the leader's planner on a copy of the state. It needs the permissions of the write.

mod request;

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api;
use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{
    EnvironmentKey, MemberAction, MemberEdit, Patch, StateKey, StateKind, Subject, Version,
};
use pennon_raft_store::command::{
    Change, CompiledChange, Expected, Item, Kind, ObjectId, Origin, Outcome, Refusal, Verdict,
    Write,
};
use pennon_raft_store::level::{LARGE_VALUES, RELEASES};
use pennon_raft_store::machine::{Machine, View};
use pennon_raft_store::merge::{absent_policy, merge};
use pennon_raft_store::plan::{Draft, Operation, Planned, Request, RequestedWrite, RuleShare};
use serde_json::{Value, json};

use super::targeting::refuse;
use super::{
    EditError, Edited, draft, effects, ids, invalid, note, notes, promote, rule_shares, variants,
};
use crate::bookkeeping;
use crate::caller::Caller;
use crate::present::diff::{self, Outline};
use crate::present::named;
use crate::releases::consequences;
use crate::stored::{self, document};
use crate::{lint, managed, projects};

const WARNINGS_MAX: usize = 100;
const DRAFTS_MAX: usize = 500;

/// Reviews the edits of one caller at one version.
pub struct Editor {
    pub view: View,
    pub caller: Caller,
    pub now_ms: u64,
    /// Evaluated before and after.
    pub subjects: Vec<Subject>,
    /// The number of generated subjects from which the moved share is estimated.
    pub sample_size: u32,
    /// Whether an environment may have clients of state format 1.
    pub has_old_clients: Box<dyn Fn(&EnvironmentKey) -> bool + Send>,
}

/// The state after a change set, and what the planner made of it.
struct DryRun {
    draft: Draft,
    writes: Vec<Write>,
    compiled: Vec<CompiledChange>,
}

impl Editor {
    /// Names an object, if the caller may write it. Nothing is looked up before that. (I12)
    fn object(
        &self,
        kind: Kind,
        environment: Option<&str>,
        key: &str,
    ) -> Result<ObjectId, EditError> {
        let environment = environment.map(EnvironmentKey::try_from).transpose();
        let object =
            ObjectId::of_kind(kind, environment.map_err(invalid)?, key).map_err(invalid)?;
        self.check_access(&object)?;
        if let Some(environment) = object.environment() {
            self.check_exists(&ObjectId::environment_object(environment.shared()))?;
        }
        Ok(object)
    }

    fn check_access(&self, object: &ObjectId) -> Result<(), EditError> {
        match self.caller.may_write(object) {
            true => Ok(()),
            false => Err(EditError::Forbidden(object.clone())),
        }
    }

    fn check_exists(&self, object: &ObjectId) -> Result<(), EditError> {
        let found = self.view.object(object).map(drop);
        found.ok_or_else(|| EditError::Missing(object.clone()))
    }

    /// Writes or deletes one object, keeping concurrent changes to its other parts.
    pub fn draft(&self, edit: api::DraftEdit) -> Result<api::Preview, EditError> {
        self.review(self.drafted(edit)?)
    }

    /// Several drafts as one change set. Warnings and errors name their object.
    pub fn drafts(&self, edits: Vec<api::DraftEdit>) -> Result<api::Preview, EditError> {
        if edits.len() > DRAFTS_MAX {
            let count = edits.len();
            return Err(invalid(format!(
                "{count} drafts; the maximum is {DRAFTS_MAX}"
            )));
        }
        let (mut named, mut followers) = (BTreeMap::new(), BTreeMap::new());
        let mut notes = Vec::new();
        for edit in edits {
            let edited = self.drafted(edit)?;
            let mut values = edited.values.into_iter();
            if let Some((object, value)) = values.next() {
                notes.extend(edited.notes.into_iter().map(|one| about(&object, one)));
                if named.insert(object.clone(), value).is_some() {
                    return Err(invalid(format!("the {object} has two drafts")));
                }
            }
            followers.extend(values);
        }
        // An object's own draft replaces what it would get as a follower.
        followers.extend(named);
        followers.retain(|object, value| *value != stored::value(&self.view, object));
        let objects = Vec::from_iter(followers.keys().cloned());
        let values = followers.into_iter().collect();
        let reviewed = self.review_naming(Edited { values, notes }, true);
        if let Err(EditError::Refused(refusal)) = &reviewed
            && let Refusal::Invalid { write, faults } = &**refusal
            && let Some(object) = objects.get(*write as usize)
        {
            let why = EditError::from(faults.clone());
            return Err(invalid(format!("{object}: {why}")));
        }
        reviewed
    }

    /// The new value of the draft's object, and then those of the objects that follow it.
    fn drafted(&self, edit: api::DraftEdit) -> Result<Edited, EditError> {
        let name = edit.object;
        let kind = name
            .kind
            .parse()
            .map_err(|_| invalid(format!("unknown kind {:?}", name.kind)))?;
        let object = self.object(kind, name.environment.as_deref(), &name.key)?;
        let mut base = edit.base.unwrap_or_default();
        let mut value = edit.value.unwrap_or_default();
        let mut notes = match kind {
            Kind::Policy | Kind::Segment => draft::expand_values(&mut value)?,
            _ => Vec::new(),
        };
        let (Kind::Policy, Some(environment)) = (kind, object.environment()) else {
            let value = self.merged(&object, &base, &value)?;
            if kind == Kind::Flag {
                variants::check_draft(&self.view, &self.caller, &object, &value)?;
            }
            let follower = self.variant_flag_after(&object, &value);
            let segments = self.generated_segments_after(&object, &value);
            let values = [(object, value)].into_iter().chain(follower);
            let values = values.chain(segments).collect();
            return Ok(Edited { values, notes });
        };
        let definition = ObjectId::flag(object.key());
        let flag: Flag = document(&self.view, &definition).ok_or(EditError::Missing(definition))?;
        let namesake = self
            .view
            .object(&ObjectId::segment(environment.clone(), object.key()));
        let current: Option<Policy> = document(&self.view, &object);
        let flag = flag.under(current.as_ref());
        draft::expand_percentages(&mut value, object.key(), &flag, namesake.is_some())?;
        if let (Value::Null, Some(current)) = (&base, &current) {
            base = absent_policy(&flag, current);
        }
        let value = self.merged(&object, &base, &value)?;
        if let Ok(after) = Policy::from_json(&value) {
            notes.extend(notes::of_draft(&flag, current.as_ref(), &after));
            if let Some(before) = &current {
                notes.extend(rule_shares::check_draft(
                    &self.view, &object, before, &after,
                )?);
            }
        }
        let values = vec![(object, value)];
        Ok(Edited { values, notes })
    }

    /// `FLAG/variant` is archived, restored, hidden, shown and moved together with its flag.
    fn variant_flag_after(&self, object: &ObjectId, value: &Value) -> Option<(ObjectId, Value)> {
        let view: &Machine = &self.view;
        if object.stored_kind() != Kind::Flag {
            return None;
        }
        let before: Flag = document(view, object)?;
        let after = Flag::from_json(value).ok()?;
        let policy = view.environments().find_map(|environment| {
            stored::variant_policy(view, &ObjectId::policy(environment.clone(), object.key()))
        })?;
        let follower = ObjectId::flag(policy.key());
        let written = stored::value(view, &follower);
        let mut flag = Flag::from_json(&written).ok()?;
        if before.archived != after.archived {
            flag.archived = after.archived;
        }
        if before.server_only != after.server_only {
            flag.server_only = after.server_only;
        }
        if before.project != after.project && flag.project == before.project {
            flag.project = after.project;
        }
        Some((follower, flag.to_json_like(&written)))
    }

    /// The segments that hold a flag's percentages move to another project with it.
    fn generated_segments_after(&self, object: &ObjectId, value: &Value) -> Vec<(ObjectId, Value)> {
        let view: &Machine = &self.view;
        let (Kind::Flag, Ok(flag)) = (object.stored_kind(), Flag::from_json(value)) else {
            return Vec::new();
        };
        let former = view.project_of(object);
        if former == flag.project {
            return Vec::new();
        }
        let segments = view.environments().flat_map(|environment| {
            RuleShare::segments(view, &ObjectId::policy(environment.clone(), object.key()))
        });
        let moved = BTreeSet::from_iter(segments).into_iter().filter_map(|id| {
            let written = stored::value(view, &id);
            let mut segment = Segment::from_json(&written).ok()?;
            let was = std::mem::replace(&mut segment.project, flag.project.clone());
            (was == former).then(|| (id, segment.to_json_like(&written)))
        });
        moved.collect()
    }

    fn merged(&self, object: &ObjectId, base: &Value, value: &Value) -> Result<Value, EditError> {
        let why = match base {
            Value::Null => "already exists",
            _ => "was changed by someone else during this edit",
        };
        merge(base, value, &stored::value(&self.view, object))
            .ok_or_else(|| EditError::Conflict(object.clone(), why))
    }

    /// Changes the subject keys of a segment.
    pub fn members(&self, edit: &api::MembersEdit) -> Result<api::Preview, EditError> {
        let object = self.object(Kind::Segment, Some(&edit.environment), &edit.segment)?;
        let mut notes = Vec::new();
        let moves_to = edit.project.clone();
        let moves_to = moves_to.filter(|_| edit.project != self.view.project_of(&object));
        let edit = ids::read_edit(edit, &mut notes)?;
        let found = self.view.object(&object).map(|found| &*found.value);
        let has_rules = |text| stored::segment_rules(text).is_some_and(|one| !one.rules.is_empty());
        match (edit.action, found) {
            (MemberAction::Add, None) => notes.push(note(format!("this creates the {object}"))),
            (_, None) => return Err(EditError::Missing(object)),
            (MemberAction::Remove, Some(text)) if has_rules(text) => notes.push(note(
                "the segment's rules can still match these subjects; exclude them to prevent that",
            )),
            _ => {}
        }
        if found.is_some_and(|text| text.len() >= Patch::VALUE_LEN_MIN)
            && self.view.level() >= LARGE_VALUES
            && moves_to.is_none()
        {
            return self.review_members(object, &edit, notes);
        }
        let written = stored::value(&self.view, &object);
        let mut segment = Segment::from_json(&written).unwrap_or_default();
        segment.edit_members(&edit);
        segment.project = moves_to.or(segment.project);
        let values = vec![(object, segment.to_json_like(&written))];
        self.review(Edited { values, notes })
    }

    /// Reviews the edit of a large segment by the keys that change, without parsing it.
    fn review_members(
        &self,
        object: ObjectId,
        edit: &MemberEdit,
        warnings: Vec<Warning>,
    ) -> Result<api::Preview, EditError> {
        let mut preview = build!(api::Preview { warnings });
        let lists = || {
            let key = StateKey::new(StateKind::Segment, object.key()).ok()?;
            let state = self.view.compiled(object.environment()?)?.state(&key)?;
            Some(state.encoded.with_members(edit, Version::ZERO)?.1)
        };
        let [included, excluded] = lists().ok_or_else(|| EditError::Missing(object.clone()))?;
        let mut sides = [Segment::default(), Segment::default()];
        let owned = |keys: Vec<&str>| keys.into_iter().map(Into::into).collect();
        sides[usize::from(included.grows)].included = owned(included.keys);
        sides[usize::from(excluded.grows)].excluded = owned(excluded.keys);
        let [before, after] = sides.map(Outline::from);
        let lines = before.diff(&after);
        if lines.is_empty() {
            return Ok(preview);
        }
        preview.diffs.push(diff::with_lines(&object, lines));
        let mut change = json!(named(&object));
        change["op"] = "members".into();
        change["value"] = json!(edit);
        preview.changes.push(change);
        let operation = Operation::Members(edit.clone().into());
        let planned = self.plan(vec![RequestedWrite::new(object, operation, Expected::Any)])?;
        let requested = preview.changes.len();
        Ok(self.with_effects(preview, &planned, requested))
    }

    /// Copies a policy to another environment.
    pub fn promote(&self, edit: &api::PromoteEdit) -> Result<api::Preview, EditError> {
        let target = self.object(Kind::Policy, Some(&edit.to), &edit.flag)?;
        let from = EnvironmentKey::try_from(edit.from.as_str()).map_err(invalid)?;
        let source = ObjectId::policy(from.clone(), edit.flag.as_str());
        if !self.caller.may_see(&source) {
            return Err(EditError::Unreadable(source)); // I12
        }
        self.check_exists(&ObjectId::environment_object(from.shared()))?;
        self.review(promote::promote(&self.view, &source, &target, edit)?)
    }

    /// Reverses the changes of one version, each given with what it replaced.
    pub fn undo(
        &self,
        mut changes: Vec<(Change, api::Replaced)>,
    ) -> Result<api::Preview, EditError> {
        // Experiments follow their policy, a revoked token stays revoked, and a step stays taken.
        let stays = [Kind::Experiment, Kind::Token, Kind::Pending];
        changes.retain(|(change, _)| !stays.contains(&change.object.stored_kind()));
        let Some((first, _)) = changes.first() else {
            return Err(invalid("the history has no such change that can be undone"));
        };
        if changes
            .iter()
            .any(|(change, _)| change.origin != first.origin)
        {
            return Err(invalid(
                "this version holds unrelated changes; select one by its key and environment",
            ));
        }
        let values = changes
            .iter()
            .map(|(change, before)| Ok((change.object.clone(), self.undone(change, before)?)));
        let values = values.collect::<Result<_, EditError>>()?;
        let notes = Vec::new();
        self.review(Edited { values, notes })
    }

    fn undone(&self, change: &Change, before: &api::Replaced) -> Result<Value, EditError> {
        let object = &change.object;
        self.check_access(object)?;
        if *before == api::Replaced::NotRetained {
            return Err(invalid(format!(
                "the previous value of {object} is no longer retained"
            )));
        }
        let written = change
            .value
            .as_deref()
            .and_then(|text| serde_json::from_str(text).ok());
        let before = before.value().unwrap_or(&Value::Null);
        let current = stored::value(&self.view, object);
        let why = "has a later change to the same part, which must be undone first";
        let merged = merge(&written.unwrap_or_default(), before, &current)
            .ok_or_else(|| EditError::Conflict(object.clone(), why))?;
        // Undoing a step would end the rollout and leave an earlier step without its guard.
        let is_altered = |owner: &managed::Owner| match [&current, &merged].map(Policy::from_json) {
            [Ok(current), Ok(merged)] => managed::altered(owner, &current, &merged).is_some(),
            _ => true,
        };
        let rollout = managed::rollout(&self.view, object).filter(is_altered);
        refuse("a part that this would undo".into(), rollout.as_ref())?;
        Ok(merged)
    }

    fn review(&self, edited: Edited) -> Result<api::Preview, EditError> {
        self.review_naming(edited, false)
    }

    /// `names_objects` puts the object before each of its warnings.
    fn review_naming(
        &self,
        Edited { mut values, notes }: Edited,
        names_objects: bool,
    ) -> Result<api::Preview, EditError> {
        let before: &Machine = &self.view;
        values.retain(|(object, value)| *value != stored::value(before, object));
        let mut preview = build!(api::Preview { warnings: notes });
        if values.is_empty() {
            return Ok(preview);
        }
        let writes = values.iter().map(|(object, value)| {
            let operation = match value {
                Value::Null => Operation::Delete,
                value => Operation::Put(value.to_string().into()),
            };
            RequestedWrite::new(object.clone(), operation, Expected::Any)
        });
        let writes = Vec::from_iter(writes);
        let left = writes.iter().filter_map(|one| projects::left(before, one));
        preview.warnings.extend(left);
        let foreseen = consequences::foreseen(before, &self.caller, &writes);
        preview.warnings.extend(foreseen);
        let planned = self.plan(writes)?;
        for (object, value) in values {
            let found = before.object(&object);
            let warnings = self.lint(planned.draft.machine(), &object, &value);
            preview
                .warnings
                .extend(warnings.map(|one| match names_objects {
                    true => about(&object, one),
                    false => one,
                }));
            preview
                .diffs
                .push(diff::of(&object, &stored::value(before, &object), &value));
            let mut change = json!(named(&object));
            change["op"] = if value.is_null() { "delete" } else { "put" }.into();
            change["value"] = value;
            change["expected_version"] = found.map_or(0, |found| found.version.get()).into();
            preview.changes.push(change);
        }
        let requested = preview.changes.len();
        Ok(self.with_effects(preview, &planned, requested))
    }

    /// The probable mistakes in the new value of an object.
    fn lint(
        &self,
        after: &Machine,
        object: &ObjectId,
        value: &Value,
    ) -> impl Iterator<Item = Warning> + use<> {
        let text = value.to_string();
        let own = lint::Write::over(&self.view, object, &text).warnings(after);
        let found = self.view.object(object);
        let left = found.map(|old| lint::left_running(after, object, &old.value));
        own.into_iter().chain(left.unwrap_or_default())
    }

    fn plan(&self, writes: Vec<RequestedWrite>) -> Result<DryRun, EditError> {
        let origin = Origin {
            actor: "preview".into(),
            request: None,
            reason: None,
        };
        let mut request = Request::new(writes, origin);
        request.writes.extend(self.caller.relies_on(&self.view)); // I12
        // What needs an approval is reviewed first.
        request.overrides_approval = self.view.level() >= RELEASES;
        let planned = self.decide(&request)?;
        planned.ok_or_else(|| invalid("the dry run had no outcome"))
    }

    /// `None` if the request changes nothing.
    fn decide(&self, request: &Request) -> Result<Option<DryRun>, EditError> {
        let mut draft = Draft::on(&self.view).at(self.now_ms);
        match draft.plan_request(request) {
            Planned::Batched(
                Item {
                    verdict:
                        Verdict::Commit {
                            writes, compiled, ..
                        },
                    ..
                },
                _,
            ) => Ok(Some(DryRun {
                draft,
                writes,
                compiled,
            })),
            Planned::Answered(Outcome::Refused { refusal, .. })
            | Planned::Batched(_, Outcome::Refused { refusal, .. }) => {
                Err(EditError::Refused(refusal.into()))
            }
            _ => Ok(None),
        }
    }

    /// The writes after the first `requested` ones are consequences.
    fn with_effects(
        &self,
        mut preview: api::Preview,
        run: &DryRun,
        requested: usize,
    ) -> api::Preview {
        let before: &Machine = &self.view;
        let after = run.draft.machine();
        let implied = run.writes.iter().skip(requested);
        let implied = Vec::from_iter(implied.map(|write| &write.object));
        let version = before.next_version();
        preview.warnings.extend(consequences::interrupted(
            after,
            &self.caller,
            version,
            implied.clone(),
        ));
        for object in implied
            .iter()
            .filter(|id| id.stored_kind() != Kind::Pending && self.caller.may_see(id))
        {
            let change = notes::of_phases(before, after, object);
            preview.warnings.extend(change);
        }
        for environment in before.environments() {
            let object = ObjectId::environment_object(environment.shared());
            let is_affected = run
                .compiled
                .iter()
                .any(|one| one.environment == *environment)
                || run.writes.iter().any(|one| one.object == object);
            if is_affected && stored::value(before, &object)["protected"] == true {
                preview.protected.push(environment.to_string());
            }
            if is_affected {
                let withheld = lint::withheld(after, environment, before.next_version());
                preview
                    .warnings
                    .extend(withheld.filter(|_| (self.has_old_clients)(environment)));
            }
        }
        if let more @ 1.. = preview.warnings.len().saturating_sub(WARNINGS_MAX) {
            preview.warnings.truncate(WARNINGS_MAX);
            let message = format!("{more} more warnings are not shown");
            preview.warnings.push(note(message));
        }
        let (inert, written): (Vec<_>, Vec<_>) = run.writes.iter().partition(|write| {
            let value = write.value.as_deref();
            value.is_some_and(|text| bookkeeping::is_put(before, &write.object, text))
        });
        let [inert, written] = [inert, written]
            .map(|writes| BTreeSet::from_iter(writes.into_iter().map(|write| &write.object)));
        let affected = projects::dependents(after, &self.caller, written.iter().copied());
        preview.warnings.extend(affected);
        let changed = run.compiled.iter().filter(|one| {
            let (environment, key) = (one.environment.clone(), one.key.key());
            match one.key.kind() {
                StateKind::Flag => {
                    !inert.contains(&ObjectId::flag(key))
                        || written.contains(&ObjectId::policy(environment, key))
                }
                StateKind::Segment => !inert.contains(&ObjectId::segment(environment, key)),
                _ => true,
            }
        });
        let flags = effects::affected(after, changed);
        preview.effects = effects::effects([before, after], &flags, self);
        preview.effects_total = flags.len();
        preview
    }
}

fn about(object: &ObjectId, mut warning: Warning) -> Warning {
    warning.message = format!("{object}: {}", warning.message);
    warning
}
