//! Typed edits of a flag's targeting. This node turns them into ordinary writes for the leader.

use std::collections::BTreeMap;

use http::StatusCode;
use pennon_client::api;
use pennon_editing::edits::positions::NamedRules;
use pennon_editing::edits::typed::{Applied, PolicyEdits, nothing_scheduled};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Expected, Kind, ObjectId, Outcome};
use pennon_raft_store::deduplication::Known;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, RequestedWrite};

use super::write::{self, Submitted};
use super::{changes, pending, preview};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency};

/// How often the edits are applied again after another write came first.
const RETRIES_MAX: usize = 100;

pub(crate) async fn post(call: Call) -> Result<Answer, Problem> {
    let body: api::TargetingEdits = changes::read_body(&call, preview::parse).await?;
    let policy = ObjectId::policy(call.environment()?, call.flag()?.shared());
    let mut retries = 0..RETRIES_MAX;
    let mut first = None;
    loop {
        let view = read::environment(&call, Consistency::Linearizable, None)
            .await?
            .view;
        if let Some(answer) = repeated(&call, &view, &policy).await? {
            return Ok(answer);
        }
        let found = view.object(&policy).map(|found| found.version);
        let alternatives = call.alternatives()?;
        if let Some(expected) = call.expected()?
            && !expected.holds(found)
            && !found.is_some_and(|version| alternatives.contains(&version))
        {
            return Err(Problem::conflict(&policy, expected, found, None));
        }
        let (applied, actions) = apply(&call, &view, &policy, body.edits.clone()).await?;
        let (read, named) = first.get_or_insert_with(|| (found, applied.named.clone()));
        if applied.named != *named {
            let expected = read.map_or(Expected::Absent, Expected::At);
            let conflict = Problem::conflict(&policy, expected, found, None);
            return Err(conflict.reworded(NamedRules::MOVED.to_owned()));
        }
        match submit(&call, &view, &policy, applied, actions).await {
            // With `reviewed`, the caller has agreed only to what the edits did then.
            Err(problem)
                if problem.slug() == Slug::VersionConflict
                    && call.param("reviewed").is_none()
                    && retries.next().is_some() => {}
            answer => return answer,
        }
    }
}

/// The first response to an Idempotency-Key. Its edits may no longer apply, so the leader is asked without them. (I9)
pub(super) async fn repeated(
    call: &Call,
    view: &MachineView,
    policy: &ObjectId,
) -> Result<Option<Answer>, Problem> {
    let (Some(id), false) = (write::request_id(call)?, call.is_dry_run()) else {
        return Ok(None);
    };
    let is_pending = match view.window().look_up(&id) {
        Known::New => return Ok(None),
        Known::Repeat(seen) => {
            pending::is_deferred(call)
                && matches!(&seen.outcome, Outcome::Written { results, .. } if !results.is_empty())
        }
        Known::Mismatch => false,
    };
    let writes = vec![RequestedWrite::new(
        policy.clone(),
        Operation::Rely,
        Expected::Any,
    )];
    match is_pending {
        true => pending::respond(call, writes, false, Vec::new(), StatusCode::ACCEPTED).await,
        false => write_now(call, writes, Vec::new()).await,
    }
    .map(Some)
}

async fn apply(
    call: &Call,
    view: &MachineView,
    policy: &ObjectId,
    edits: Vec<api::TargetingEdit>,
) -> Result<(Applied, Vec<RequestedWrite>), Problem> {
    let editor = preview::editor(call, view.clone(), Vec::new())?;
    let at_ms = pending::scheduled_ms(call)?;
    let policy = policy.clone();
    let applied = call.core()?.compute(move || {
        let problem = |why| preview::edit_problem(&editor, &why);
        let edits = PolicyEdits::read(&editor, &policy, &edits).map_err(problem)?;
        let actions = editor.sparing(&policy, &edits);
        let applied = editor.apply_edits(&policy, edits, at_ms).map_err(problem)?;
        Ok((applied, actions))
    });
    applied.await.map_err(|why| Problem::internal(&why))?
}

async fn submit(
    call: &Call,
    view: &MachineView,
    policy: &ObjectId,
    applied: Applied,
    actions: Vec<RequestedWrite>,
) -> Result<Answer, Problem> {
    let Applied {
        values,
        base,
        mut notes,
        ..
    } = applied;
    let unchanged = |object: &ObjectId| {
        view.object(object)
            .map_or(Expected::Absent, |found| Expected::At(found.version))
    };
    let mut writes = Vec::from_iter(values.iter().map(|(object, value)| {
        RequestedWrite::new(
            object.clone(),
            Operation::Put(value.to_string().into()),
            unchanged(object),
        )
    }));
    if !pending::is_deferred(call) {
        writes.extend(actions);
    }
    write::check(call, &writes, false).await?;
    if pending::is_deferred(call) {
        if !writes.is_empty() {
            let at = values.keys().position(|object| object == policy);
            return pending::defer(
                call,
                writes,
                BTreeMap::from_iter(at.zip(base)),
                false,
                notes,
            )
            .await;
        }
        notes.push(nothing_scheduled());
    }
    // The leader does not remember the failure of a separate precondition, so the next attempt can have the same key.
    let read = values
        .keys()
        .filter(|object| *object != policy)
        .chain([policy]);
    writes.extend(
        read.map(|object| RequestedWrite::new(object.clone(), Operation::Rely, unchanged(object))),
    );
    write_now(call, writes, notes).await
}

async fn write_now(
    call: &Call,
    writes: Vec<RequestedWrite>,
    notes: Vec<Warning>,
) -> Result<Answer, Problem> {
    let submitted = write::submit_now(call, writes, None, false, notes).await?;
    let mut written = Vec::new();
    if let Submitted::Done(done) = &submitted {
        written.extend(
            done.results
                .iter()
                .map(|result| (result.object.clone(), false)),
        );
        written.retain(|(object, _)| matches!(object.kind(), Kind::Policy | Kind::Segment));
    }
    Ok(changes::respond(&written, submitted))
}
