//! A dry run of an edit: the leader's planner on a copy of the state. It needs the permissions of the write.

use std::sync::Arc;

use pennon_client::api;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{
    EnvironmentKey, Fault, MemberAction, MemberEdit, Patch, StateKey, StateKind, Subject, Version,
};
use pennon_raft_store::command::{
    Change, CompiledChange, Expected, Item, ObjectId, ObjectKind, Origin, Outcome, Verdict, Write,
};
use pennon_raft_store::level::{LARGE_VALUES, RELEASES};
use pennon_raft_store::machine::{Machine, View};
use pennon_raft_store::plan::{Draft, Operation, Planned, Request, RequestedWrite};
use serde_json::{Value, json};

use super::{evaluate, history, objects, warnings};
use crate::auth::Caller;
use crate::editing::{
    Edited, describe, draft, effects, ids, initial_policy, is_catch_all, list, merge::merge,
    promote::promote, stored,
};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::problem::{Problem, named};
use crate::http::framework::read::{self, Consistency};
use crate::http::framework::{access, json};
use crate::{core::Core, lint};

const SUBJECTS_MAX: usize = 100;
const WARNINGS_MAX: usize = 100;

pub(super) fn invalid(why: impl ToString) -> Problem {
    Problem::faults(&[Fault::new("", why.to_string())])
}

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let request: api::PreviewRequest =
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)?;
    let (core, read) = (
        call.core()?,
        read::global(&call, Consistency::Linearizable).await?,
    );
    let subjects = request
        .subjects
        .into_iter()
        .flatten()
        .map(|one| evaluate::subject(one, read.view.limits()));
    let subjects = subjects
        .take(SUBJECTS_MAX + 1)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|faults| Problem::faults(&faults))?;
    if subjects.len() > SUBJECTS_MAX {
        return Err(invalid(format!(
            "at most {SUBJECTS_MAX} test subjects are allowed"
        )));
    }
    let undone = match &request.undo {
        Some(undo) => Some(changes_at(core, call.caller.clone(), undo.clone()).await?),
        None => None,
    };
    let editor = Editor {
        core: core.clone(),
        view: read.view,
        caller: call.caller.clone(),
        now_ms: core.sharing.time_ms(),
    };
    let text = core.compute(move || {
        let edited = match (request.draft, request.members, request.promote, undone) {
            (Some(edit), None, None, None) => editor.draft(edit),
            (None, Some(edit), None, None) => {
                return editor
                    .members(&edit, &subjects)
                    .map(|preview| json::text(&preview));
            }
            (None, None, Some(edit), None) => editor.promote(&edit),
            (None, None, None, Some(changes)) => editor.undo(changes),
            _ => Err(invalid(
                "give exactly one of draft, members, promote and undo",
            )),
        };
        editor
            .review(edited?, &subjects)
            .map(|preview| json::text(&preview))
    });
    Ok(Answer::json(
        read.decided,
        text.await.map_err(|why| Problem::internal(&why))??,
    ))
}

/// The selected changes of a version, with what each replaced.
async fn changes_at(
    core: &Core,
    caller: Caller,
    undo: api::UndoEdit,
) -> Result<Vec<(Change, api::Replaced)>, Problem> {
    let found = core.consult(move |changes| {
let selected = changes.latest(Version::new(undo.version.saturating_add(1)), 1)?.into_iter().filter(|change| {
let (object, scope) = (&change.object, change.object.environment().map(|key| key.to_string()));
change.version.get() == undo.version && caller.may_see(object) // I12
&& undo.key.as_ref().is_none_or(|key| key == object.key()) && (undo.environment.is_none() || undo.environment == scope)
});
selected.map(|change| { let before = history::before(&change, changes.replaced_by(&change)?.as_ref()); Ok((change, before)) }).collect()
});
    found.await.map_err(|why| Problem::unread(&why))
}

struct Editor {
    core: Arc<Core>,
    view: View,
    caller: Caller,
    now_ms: u64,
}

impl Editor {
    /// Names an object, if the caller may write it. Nothing is looked up before that. (I12)
    fn object(
        &self,
        kind: ObjectKind,
        environment: Option<&str>,
        key: &str,
    ) -> Result<ObjectId, Problem> {
        let environment = environment
            .map(EnvironmentKey::try_from)
            .transpose()
            .map_err(invalid)?;
        let object = ObjectId::new(kind, environment, key).map_err(invalid)?;
        self.check_access(&object)?;
        if let Some(environment) = object.environment() {
            self.existing(&ObjectId::environment_object(environment.shared()))?;
        }
        Ok(object)
    }

    fn check_access(&self, object: &ObjectId) -> Result<(), Problem> {
        if self.caller.may_write(object) {
            Ok(())
        } else {
            Err(access::refused_write(&self.caller, 0, object))
        }
    }

    fn existing(&self, object: &ObjectId) -> Result<Value, Problem> {
        Some(stored(&self.view, object))
            .filter(|value| !value.is_null())
            .ok_or_else(|| Problem::missing(object))
    }

    fn conflict(&self, object: &ObjectId, why: &str) -> Problem {
        let found = self.view.object(object);
        let current = found.map(|found| objects::shown(object.key(), found));
        Problem::conflict(
            object,
            Expected::Any,
            found.map(|found| found.version),
            current,
        )
        .reworded(format!("{object} {why}; nothing was changed"))
    }

    fn draft(&self, edit: api::DraftEdit) -> Result<Edited, Problem> {
        let kind = edit
            .object
            .kind
            .parse()
            .map_err(|_| invalid(format!("unknown kind {:?}", edit.object.kind)))?;
        let object = self.object(kind, edit.object.environment.as_deref(), &edit.object.key)?;
        let (mut base, mut value, current) = (
            edit.base.unwrap_or_default(),
            edit.value.unwrap_or_default(),
            stored(&self.view, &object),
        );
        if kind == ObjectKind::Policy {
            let flag = self.existing(&ObjectId::flag(object.key()))?;
            if base.is_null() && !current.is_null() {
                base = initial_policy(&flag);
            }
        }
        draft::expand(&self.view, &object, &mut value).map_err(invalid)?;
        let why = if base.is_null() {
            "already exists"
        } else {
            "was changed by someone else during this edit"
        };
        let (value, mut notes) = (
            merge(&base, &value, &current).ok_or_else(|| self.conflict(&object, why))?,
            Vec::new(),
        );
        if value["enabled"] == false && current["enabled"] != true {
            notes.push("the flag is off; this targeting applies once it is enabled".into());
        }
        if kind == ObjectKind::Policy && current.is_null() && value["enabled"] == false {
            notes.push(
                "callers will get the off variant instead of the default in their code".into(),
            );
        }
        if value["default"] != current["default"]
            && value["default"].is_object()
            && list(&value["rules"]).iter().any(is_catch_all)
        {
            notes.push("a rule matches all subjects, so the default is never served".into());
        }
        Ok(Edited {
            values: vec![(object, value)],
            notes,
        })
    }

    fn members(
        &self,
        edit: &api::MembersEdit,
        subjects: &[Subject],
    ) -> Result<api::Preview, Problem> {
        let (object, mut notes) = (
            self.object(ObjectKind::Segment, Some(&edit.environment), &edit.segment)?,
            Vec::new(),
        );
        let edit = ids::read_edit(edit, &mut notes).map_err(invalid)?;
        let found = self.view.object(&object).map(|found| &*found.value);
        if edit.action == MemberAction::Remove
            && found.is_some_and(|text| text.contains(r#""rules":[{"#))
        {
            notes.push(
                "the segment's rules can still match these subjects; exclude them to prevent that"
                    .into(),
            );
        }
        if found.is_some_and(|text| text.len() >= Patch::VALUE_LEN_MIN)
            && self.view.level() >= LARGE_VALUES
        {
            return self.review_members(object, &edit, notes, subjects);
        }
        let current = if edit.action == MemberAction::Add {
            stored(&self.view, &object)
        } else {
            self.existing(&object)?
        };
        self.review(
            Edited {
                values: vec![(object, ids::edit(current, &edit))],
                notes,
            },
            subjects,
        )
    }

    /// Reviews the edit of a large segment by the keys that change, without parsing it.
    fn review_members(
        &self,
        object: ObjectId,
        edit: &MemberEdit,
        notes: Vec<String>,
        subjects: &[Subject],
    ) -> Result<api::Preview, Problem> {
        let mut preview = noted(notes);
        let lists = || {
            let state = self
                .view
                .compiled(object.environment()?)?
                .state(&StateKey::new(StateKind::Segment, object.key()).ok()?)?;
            Some(state.encoded.with_members(edit, Version::ZERO)?.1)
        };
        let mut sides = [json!({}), json!({})];
        for list in lists()
            .ok_or_else(|| Problem::missing(&object))?
            .into_iter()
            .filter(|list| !list.keys.is_empty())
        {
            sides[usize::from(list.grows)][list.name] = list.keys.into();
        }
        if sides[0] == sides[1] {
            return Ok(preview);
        }
        preview.diffs.push(build!(api::ObjectDiff {
            object: named(&object),
            lines: describe::diff(&sides[0], &sides[1])
        }));
        let mut change = json!(named(&object));
        (change["op"], change["value"]) = ("members".into(), json!(edit));
        preview.changes.push(change);
        let planned = self.plan(vec![RequestedWrite::new(
            object,
            Operation::Members(edit.clone().into()),
            Expected::Any,
        )])?;
        Ok(self.with_effects(preview, &planned, subjects))
    }

    fn promote(&self, edit: &api::PromoteEdit) -> Result<Edited, Problem> {
        self.object(ObjectKind::Policy, Some(&edit.to), &edit.flag)?;
        self.existing(&self.object(ObjectKind::Policy, Some(&edit.from), &edit.flag)?)?;
        promote(
            &self.view,
            [
                &edit.from.parse().map_err(invalid)?,
                &edit.to.parse().map_err(invalid)?,
            ],
            edit,
        )
        .map_err(invalid)
    }

    fn undo(&self, mut changes: Vec<(Change, api::Replaced)>) -> Result<Edited, Problem> {
        // Experiments follow their policy, a revoked token stays revoked, and a step stays taken.
        changes.retain(|(change, _)| {
            !matches!(
                change.object.kind(),
                ObjectKind::Experiment | ObjectKind::Token | ObjectKind::Pending
            )
        });
        let (first, _) = changes
            .first()
            .ok_or_else(|| invalid("the history has no such change that can be undone"))?;
        if changes
            .iter()
            .any(|(change, _)| change.origin != first.origin)
        {
            return Err(invalid(
                "this version holds unrelated changes; select one by its key and environment",
            ));
        }
        let values = changes.iter().map(|(change, before)| {
            let object = &change.object;
            self.check_access(object)?;
            if *before == api::Replaced::NotRetained {
                return Err(invalid(format!(
                    "the previous value of {object} is no longer retained"
                )));
            }
            let merged = merge(
                &history::value(change).unwrap_or_default(),
                before.value().unwrap_or(&Value::Null),
                &stored(&self.view, object),
            );
            Ok((
                object.clone(),
                merged.ok_or_else(|| {
                    self.conflict(
                        object,
                        "has a later change to the same part, which must be undone first",
                    )
                })?,
            ))
        });
        Ok(Edited {
            values: values.collect::<Result<_, _>>()?,
            notes: Vec::new(),
        })
    }

    fn review(
        &self,
        Edited { mut values, notes }: Edited,
        subjects: &[Subject],
    ) -> Result<api::Preview, Problem> {
        let before: &Machine = &self.view;
        values.retain(|(object, value)| *value != stored(before, object));
        let mut preview = noted(notes);
        if values.is_empty() {
            return Ok(preview);
        }
        let writes = values.iter().map(|(object, value)| {
            let operation = match value.is_null() {
                true => Operation::Delete,
                false => Operation::Put(value.to_string().into()),
            };
            RequestedWrite::new(object.clone(), operation, Expected::Any)
        });
        let planned = self.plan(writes.collect())?;
        let after = planned.0.machine();
        for (object, value) in values {
            let found = before.object(&object);
            preview.warnings.extend(lint::warnings(
                after,
                &object,
                &value.to_string(),
                found.map(|found| &*found.value),
            ));
            preview.diffs.push(build!(api::ObjectDiff {
                object: named(&object),
                lines: describe::diff(&stored(before, &object), &value)
            }));
            let mut change = json!(named(&object));
            change["op"] = if value.is_null() { "delete" } else { "put" }.into();
            (change["value"], change["expected_version"]) =
                (value, found.map_or(0, |found| found.version.get()).into());
            preview.changes.push(change);
        }
        Ok(self.with_effects(preview, &planned, subjects))
    }

    fn plan(&self, writes: Vec<RequestedWrite>) -> Result<DryRun, Problem> {
        let origin = Origin {
            actor: "preview".into(),
            request: None,
            reason: None,
        };
        let mut request = Request::new(writes, origin);
        // What needs an approval is reviewed first.
        request.overrides_approval = self.view.level() >= RELEASES;
        let mut draft = Draft::on(&self.view).at(self.now_ms);
        let (writes, compiled) = match draft.plan_request(&request) {
            Planned::Batched(
                Item {
                    verdict:
                        Verdict::Commit {
                            writes, compiled, ..
                        },
                    ..
                },
                _,
            ) => (writes, compiled),
            Planned::Answered(Outcome::Refused { refusal, .. }) => {
                return Err(Problem::refusal(&refusal, false));
            }
            _ => return Err(Problem::internal("the dry run had no outcome")),
        };
        Ok((draft, writes, compiled))
    }

    fn with_effects(
        &self,
        mut preview: api::Preview,
        (draft, writes, compiled): &DryRun,
        subjects: &[Subject],
    ) -> api::Preview {
        let (before, after): (&Machine, _) = (&self.view, draft.machine());
        for write in writes.iter().skip(preview.changes.len()) {
            let note = match write.object.kind() {
                _ if !self.caller.may_see(&write.object) => continue,
                ObjectKind::Pending => format!(
                    "this suspends or ends the pending change {}",
                    write.object.key()
                ),
                _ => format!("this ends {} or begins a new phase of it", write.object),
            };
            preview.warnings.push(Warning::new("note", note));
        }
        for environment in before.environments() {
            let object = ObjectId::environment_object(environment.shared());
            if compiled.iter().any(|one| one.environment == *environment)
                || writes.iter().any(|one| one.object == object)
            {
                preview.protected.extend(
                    (stored(before, &object)["protected"] == true).then(|| environment.to_string()),
                );
                preview.warnings.extend(warnings::withheld(
                    &self.core,
                    after,
                    environment,
                    before.next_version(),
                ));
            }
        }
        preview.warnings.truncate(WARNINGS_MAX);
        let flags = effects::affected(after, compiled);
        (preview.effects, preview.effects_total) = (
            effects::effects([before, after], &flags, subjects, self.now_ms),
            flags.len(),
        );
        preview
    }
}

/// The state after a change set, its writes and its compiled states.
type DryRun = (Draft, Vec<Write>, Vec<CompiledChange>);

fn noted(notes: Vec<String>) -> api::Preview {
    build!(api::Preview {
        warnings: notes
            .into_iter()
            .map(|note| Warning::new("note", note))
            .collect()
    })
}
