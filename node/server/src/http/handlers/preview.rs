//! Previews of edits, and flags in words. Both only read.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::StatusCode;
use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_editing::edits::EditError;
pub(super) use pennon_editing::edits::review::Extent;
use pennon_editing::edits::review::{Deferral, Editor};
use pennon_editing::warnings::Naming;
use pennon_editing::{movers, placeholder, present};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, Fault, Subject, Version};
use pennon_raft_store::command::{Change, Expected, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::Request;
use serde::de::DeserializeOwned;

use super::{changes, earlier, evaluate, history, losses, objects, pending, write};
use crate::core::Core;
use crate::http::framework::answer::{Answer, Decided};
use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};
use crate::http::framework::{access, json};

const SUBJECTS_MAX: usize = 100;

pub(super) fn invalid(why: impl ToString) -> Problem {
    Problem::faults(&[Fault::new("", why.to_string())])
}

/// Reads the compact text of a body.
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Vec<Fault>> {
    serde_json::from_str(text).map_err(|why| {
        // The position would be one in the compact text.
        let message = why.to_string();
        vec![Fault::new(
            "",
            message
                .rsplit_once(" at line ")
                .map_or(&*message, |(start, _)| start),
        )]
    })
}

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let request: api::PreviewRequest = changes::read_body(&call, parse).await?;
    let core = call.core()?;
    let read = read::global(&call, Consistency::Linearizable).await?;
    let subjects = request.subjects.unwrap_or_default();
    if subjects.len() > SUBJECTS_MAX {
        return Err(invalid(format!(
            "at most {SUBJECTS_MAX} test subjects are allowed"
        )));
    }
    let subjects = subjects
        .into_iter()
        .map(|one| evaluate::subject(one, read.view.limits()))
        .collect::<Result<_, _>>()
        .map_err(|faults| Problem::faults(&faults))?;
    let is_forced = request
        .undo
        .as_ref()
        .is_some_and(|undo| undo.force == Some(true));
    let period = match request.undo_since {
        Some(since) => Some((
            earlier::before_period(&call, &read.view, &since).await?,
            since,
        )),
        None => None,
    };
    let undone = match request.undo {
        Some(undo) => Some(changes_at(core, call.caller.clone(), undo).await?),
        None => None,
    };
    let reverted = match request.undo_to {
        Some(edit) => Some((earlier::policy(&call, &read.view, &edit).await?, edit)),
        None => None,
    };
    let of_edit = request.edit.as_ref().and_then(|edit| edit.at.as_deref());
    let at = request.at.as_deref().or(of_edit);
    let deferral = Deferral {
        at_ms: at.map(|text| pending::future_ms(&call, text)).transpose()?,
        needs_approval: request.request_approval == Some(true),
    };
    if let Some(Ok(key)) = request
        .members
        .as_ref()
        .map(|edit| edit.environment.parse())
    {
        // The review updates the loaded members, instead of loading them for each edit.
        let (plane, view) = (core.plane.clone(), read.view.clone());
        core.compute(move || plane.snapshot(&view, &key))
            .await
            .map_err(|why| Problem::internal(&why))?;
    }
    let mut editor = editor(&call, read.view.clone(), subjects)?;
    editor.deferral = deferral;
    let reviewed = core.compute(move || {
        let given = [
            request.draft.is_some(),
            request.drafts.is_some(),
            request.members.is_some(),
            request.segment_rule.is_some(),
            request.promote.is_some(),
            request.duplicate.is_some(),
            request.delete_flag.is_some(),
            request.copy_environment.is_some(),
            request.delete_environment.is_some(),
            undone.is_some(),
            period.is_some(),
            request.edit.is_some(),
            reverted.is_some(),
        ];
        let names = "edit, draft, drafts, members, segment_rule, promote, duplicate, \
            delete_flag, copy_environment, delete_environment, undo, undo_since and undo_to";
        let preview = match given.iter().filter(|is_given| **is_given).count() {
            1 if let Some(edit) = request.edit => Ok(editor
                .edit(&edit)
                .map_err(|why| edit_problem(&editor, &why))?),
            1 if let Some(edit) = request.segment_rule => Ok(editor
                .segment_rule(edit)
                .map_err(|why| edit_problem(&editor, &why))?),
            1 if let Some(edit) = request.draft => editor.draft(edit),
            1 if let Some(edits) = request.drafts => editor.drafts(edits),
            1 if let Some(edit) = request.members => editor.members(&edit),
            1 if let Some(edit) = request.promote => editor.promote(&edit),
            1 if let Some(edit) = request.duplicate => editor.duplicate(&edit),
            1 if let Some(edit) = request.delete_flag => editor.delete_flag(&edit),
            1 if let Some(edit) = request.copy_environment => editor.copy_environment(&edit),
            1 if let Some(edit) = request.delete_environment => editor.delete_environment(&edit),
            1 if let Some(changes) = undone => editor.undo(changes, is_forced),
            1 if let Some(((earlier, losses), since)) = period => {
                editor.undo_since(&earlier, &since).map(|mut preview| {
                    preview.incomplete = (!losses.is_empty()).then_some(true);
                    preview.warnings.extend(losses);
                    preview
                })
            }
            1 if let Some((then, edit)) = reverted => editor.undo_to(&edit, &then),
            _ => return Err(invalid(format!("give exactly one of {names}"))),
        };
        let preview = preview.map_err(|why| problem(&editor, &why))?;
        let writes = changes::writes_of(&preview.changes)?;
        Ok((preview, writes))
    });
    let (mut preview, mut writes) = reviewed.await.map_err(|why| Problem::internal(&why))??;
    if deferral.at_ms.is_some() {
        writes = vec![pending::for_review(&writes, deferral.at_ms)];
    }
    let request = Request::new(writes, write::origin(&call)?);
    preview
        .warnings
        .extend(losses::of_request(&call, &read.view, &request).await?);
    let text = core.compute(move || json::text(&preview)).await;
    Ok(Answer::json(
        read.decided,
        text.map_err(|why| Problem::internal(&why))?,
    ))
}

pub(super) fn editor(
    call: &Call,
    view: MachineView,
    subjects: Vec<Subject>,
) -> Result<Editor, Problem> {
    let node = call.core()?;
    let plane = node.plane.clone();
    Ok(Editor {
        now_ms: node.sharing.time_ms(),
        deferral: Deferral::default(),
        history: node.history_reader(),
        view,
        caller: call.caller.clone(),
        subjects,
        work_left: movers::WORK_MAX.into(),
        loaded: Box::new(move |key| plane.cached_snapshot(key).map(Arc::unwrap_or_clone)),
    })
}

/// The versions of those objects that are [placeholders](placeholder).
pub(super) async fn placeholders(
    call: &Call,
    view: MachineView,
    objects: Vec<ObjectId>,
) -> Result<BTreeMap<ObjectId, u64>, Problem> {
    let history = call.core()?.history_reader();
    let found = call.core()?.compute(move || {
        let mut versions = BTreeMap::new();
        for object in objects {
            if let Some(found) = view.object(&object)
                && placeholder::is_stored(&view, &history, &object)
                    .map_err(|why| Problem::unread(&why))?
            {
                versions.insert(object, found.version.get());
            }
        }
        Ok(versions)
    });
    found.await.map_err(|why| Problem::internal(&why))?
}

/// Responds to `dry_run=true` instead of sending the request to the leader. `notes` join the warnings.
pub(super) async fn dry_run(
    call: &Call,
    request: Request,
    in_list: bool,
    notes: Vec<Warning>,
) -> Result<Answer, Problem> {
    if call.is_live_review() {
        return super::live::of_request(call, request, in_list).await;
    }
    let read = read::global(call, Consistency::Linearizable).await?;
    let losses = losses::of_request(call, &read.view, &request).await;
    let (decided, editor) = (read.decided, editor(call, read.view, Vec::new())?);
    let naming = if in_list { Naming::Index } else { Naming::None };
    let reviewed = call.core()?.compute(move || {
        editor
            .request(request, naming)
            .map_err(|why| request_problem(&editor, &why, in_list))
    });
    let reviewed = reviewed.await.map_err(|why| Problem::internal(&why))?;
    let mut preview = reviewed.map_err(|problem| problem.decided(decided))?;
    preview.warnings.extend(notes.into_iter().chain(losses?));
    Ok(of_dry_run(decided, &preview))
}

/// The verdicts and warnings of a list of writes, without its diffs.
pub(super) async fn summary(
    call: &Call,
    view: MachineView,
    request: Request,
    extent: Extent,
) -> Result<api::Preview, Problem> {
    let losses = losses::of_request(call, &view, &request).await;
    let editor = editor(call, view, Vec::new())?;
    let reviewed = call.core()?.compute(move || {
        editor
            .summary(request, extent)
            .map_err(|why| request_problem(&editor, &why, true))
    });
    let mut preview = reviewed.await.map_err(|why| Problem::internal(&why))??;
    preview.warnings.extend(losses?);
    Ok(preview)
}

/// Fails as the leader would for a limited role.
pub(super) fn check_projects(
    call: &Call,
    view: MachineView,
    request: &Request,
) -> Result<(), Problem> {
    let editor = editor(call, view, Vec::new())?;
    editor
        .check_projects(request)
        .map_err(|why| problem(&editor, &why))
}

/// Its own status keeps this body apart from that of the route's real response.
pub(super) fn of_dry_run(decided: Decided, preview: &api::Preview) -> Answer {
    let answer = Answer::json(decided, json::text(preview));
    answer.with_status(StatusCode::NON_AUTHORITATIVE_INFORMATION)
}

pub(super) fn request_problem(editor: &Editor, error: &EditError, in_list: bool) -> Problem {
    match error {
        EditError::Refused(refusal) => Problem::refusal(refusal, in_list),
        other => problem(editor, other),
    }
}

/// As [`problem`], with the narrower codes of typed edits.
pub(super) fn edit_problem(editor: &Editor, error: &EditError) -> Problem {
    let Some(code) = error.code() else {
        return problem(editor, error);
    };
    let problem = invalid(error).with_code(code);
    match error.owner() {
        Some(owner) => problem.with(serde_json::json!({"owner": owner})),
        None if let Some(field) = error.field() => {
            problem.with(serde_json::json!({"field": field}))
        }
        None => problem,
    }
}

fn problem(editor: &Editor, error: &EditError) -> Problem {
    match error {
        EditError::Missing(object) => Problem::missing(object),
        EditError::Forbidden(object) => access::refused_write(&editor.caller, 0, object),
        EditError::Unreadable(_) | EditError::HiddenFile(_) => {
            Problem::forbidden(error.to_string())
        }
        EditError::Refused(refusal) => Problem::refusal(refusal, false),
        EditError::Conflict(object, _) => {
            let found = editor.view.object(object);
            let current = found.map(|found| objects::shown(object.key(), found));
            let version = found.map(|found| found.version);
            Problem::conflict(object, Expected::Any, version, current)
                .reworded(error.to_string())
                .with_code(Code::EditConflict)
        }
        EditError::AmbiguousColumn(_) => invalid(error).with_code(Code::AmbiguousColumn),
        EditError::SegmentDiffers(_) => invalid(error).with_code(Code::SegmentDiffers),
        EditError::History(why) => Problem::unread(why),
        other => invalid(other),
    }
}

/// The selected changes of a version, with what each replaced.
async fn changes_at(
    core: &Core,
    caller: Caller,
    undo: api::UndoEdit,
) -> Result<Vec<(Change, api::Replaced)>, Problem> {
    let end = Version::new(undo.version.saturating_add(1));
    let is_selected = move |change: &Change| {
        let object = &change.object;
        let environment = object.environment().map(ToString::to_string);
        change.version.get() == undo.version
            && caller.may_see(object) // I12
            && undo.key.as_ref().is_none_or(|key| key == object.key())
            && (undo.environment.is_none() || undo.environment == environment)
    };
    let found = core.consult(move |changes| {
        let selected = changes.latest(end, 1)?.into_iter().filter(is_selected);
        let with_before = selected.map(|change| {
            let before = history::before(&change, changes.replaced_by(&change)?.as_ref());
            Ok((change, before))
        });
        with_before.collect()
    });
    found.await.map_err(|why| Problem::unread(&why))
}

pub(crate) async fn describe(call: Call) -> Result<Answer, Problem> {
    let request: api::DescribeRequest =
        serde_json::from_value(json::parse(&call.body)?).map_err(invalid)?;
    let read = read::environment(&call, Consistency::Linearizable, None).await?;
    let most = match request.compare_with {
        Some(_) => 1,
        None => api::DescribeRequest::FLAGS_MAX,
    };
    if request.flags.len() > most {
        return Err(invalid(format!("too many flags; the maximum is {most}")));
    }
    let other = request
        .compare_with
        .as_deref()
        .map(|key| visible_environment(&call, &read.view, key))
        .transpose()?;
    let (mut reads, gaps) = match request.with_reads {
        Some(true) => super::counts::recent_reads(call.core()?, &read.key, &request.flags).await,
        _ => Default::default(),
    };
    let caller = call.caller.clone();
    let history = call.core()?.history_reader();
    let (decided, now_ms) = (read.decided, call.core()?.replica.clock.unix_ms());
    let text = call.core()?.compute(move || {
        let items = request.flags.iter().filter_map(|key| {
            let object = ObjectId::policy(read.key.clone(), key.as_str());
            let detailed = request.detailed == Some(true);
            let mut item = present::flag::describe(&read.view, &caller, &object, detailed, now_ms)?;
            (item.created_at, item.created_by) = objects::creation(&read.view, key);
            item.reads = reads.remove(key);
            item.mentions = (request.mentions.as_ref())
                .map(|value| pennon_editing::search::places(&read.view, &object, value));
            // If the history cannot be read, saving a draft reports that.
            if detailed && placeholder::is_stored(&read.view, &history, &object).unwrap_or(false) {
                item.placeholder_version =
                    read.view.object(&object).map(|found| found.version.get());
            }
            if let Some(other) = &other {
                item.differences = present::flag::compare(&read.view, &object, other);
            }
            Some(item)
        });
        json::text(&build!(api::FlagDescriptions {
            items: items.collect(),
            gaps: Some(gaps).filter(|all| !all.is_empty())
        }))
    });
    let text = text.await.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::json(decided, text))
}

/// An environment that a request names outside its path.
pub(super) fn visible_environment(
    call: &Call,
    view: &MachineView,
    key: &str,
) -> Result<EnvironmentKey, Problem> {
    let key = EnvironmentKey::try_from(key).map_err(invalid)?;
    let object = ObjectId::environment_object(key.shared());
    if !call.caller.may_see(&object) {
        return Err(Problem::forbidden(format!(
            "the token does not cover {key}"
        ))); // I12
    }
    view.object(&object)
        .ok_or_else(|| Problem::missing(&object))?;
    Ok(key)
}
