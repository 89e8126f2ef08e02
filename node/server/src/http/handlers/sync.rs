//! The plan of `pennon sync`, `apply` and `diff`. It writes nothing: the caller posts its change set like any other.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use pennon_client::api;
use pennon_cluster::auth::Caller;
use pennon_editing::edits::files::{Applier, Past, sync};
use pennon_editing::present::words::some_of;
use pennon_editing::removals::Cause;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Fault, Version};
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Request, RequestedWrite, WRITES_MAX};
use pennon_raft_store::values::AppliedFile;
use serde_json::json;

use super::history::{self, AsOf, Values};
use super::{changes, preview, write};
use crate::core::losses::{Accepted, Loss, assess};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};

/// Changes read at a time.
const PAGE: usize = 50;
const NAMED_MAX: usize = 10;

pub(crate) async fn plan(call: Call) -> Result<Answer, Problem> {
    let request: api::SyncRequest = changes::read_body(&call, |text| {
        serde_json::from_str(text).map_err(|why| vec![Fault::new("", why.to_string())])
    })
    .await?;
    let Read { view, decided } = read::global(&call, Consistency::Linearizable).await?;
    let request = Arc::new(request);
    let mut plan = merged(&call, &view, request.clone(), BTreeSet::new()).await?;
    // A plan for the shared name may be only a part of a change set, so the planner has checked each value alone.
    // So many writes are either refused for their number, or only create objects.
    if request.directory == AppliedFile::SHARED || plan.objects.len() > WRITES_MAX {
        return Ok(Answer::json(decided, json::text(&plan)));
    }
    let accepted = Accepted {
        remove_in_use: request.remove_in_use == Some(true),
        delete_data: request.delete_data == Some(true),
    };
    let mut refused = Vec::new();
    // Leaving an application's file can take a flag from it whose own file moves it to the new tag.
    loop {
        let mut found = assess(call.core()?, &view, &call.caller, &writes_of(&plan)?).await;
        found.losses.retain(|loss| !accepted.covers(loss));
        if found.losses.is_empty() {
            break;
        }
        refused.append(&mut found.losses);
        let left = refused.iter().map(|loss| loss.object.clone());
        plan = merged(&call, &view, request.clone(), left.collect()).await?;
    }
    if !refused.is_empty() {
        let objects = BTreeSet::from_iter(refused.iter().map(|loss| loss.object.to_string()));
        let names = some_of(&Vec::from_iter(objects), NAMED_MAX);
        plan.notes.push(format!("left for a later run: {names}"));
        let (data, removals): (Vec<_>, Vec<_>) =
            refused.iter().partition(|loss| loss.removal.is_none());
        let named = removals.into_iter().take(NAMED_MAX).chain(data);
        plan.left = Some(
            named
                .map(|loss| with_remedy(&view, loss, &call.caller))
                .collect(),
        );
    }
    add_warnings(&call, view, &mut plan).await?;
    Ok(Answer::json(decided, json::text(&plan)))
}

async fn merged(
    call: &Call,
    view: &MachineView,
    request: Arc<api::SyncRequest>,
    left: BTreeSet<ObjectId>,
) -> Result<api::SyncPlan, Problem> {
    let core = call.core()?;
    let editor = preview::editor(call, view.clone(), Vec::new())?;
    let changes = core.raft.changes();
    let planned = core.compute(move || {
        let read_past = |object: &ObjectId, since, applier| {
            past_of(&changes, &editor.view, object, since, applier)
        };
        let mut plan = sync::plan(&editor.view, &editor.caller, &request, &left, &read_past)
            .map_err(|why| preview::request_problem(&editor, &why, false))?;
        sync::add_disables(&editor, &request, &mut plan);
        Ok(plan)
    });
    planned.await.map_err(|why| Problem::internal(&why))?
}

/// Names the command that ends a feature now, since its file waits until nobody reads it.
fn with_remedy(view: &MachineView, loss: &Loss, caller: &Caller) -> Warning {
    let mut warning = loss.warning.clone();
    if let Some(removal) = &loss.removal
        && matches!(removal.cause, Cause::Deletion | Cause::Archive)
        && let policy = ObjectId::policy(removal.environment.clone(), removal.flag.as_str())
        && view.kill_switch(&policy).is_none()
    {
        let environment = ObjectId::environment_object(removal.environment.shared());
        let name = if caller.may_see(&environment) {
            environment.key()
        } else {
            "ENV"
        }; // I12
        warning.message += &format!(
            ". If it must go now: pennon flag disable {} --env {name}",
            removal.flag
        );
    }
    warning
}

fn writes_of(plan: &api::SyncPlan) -> Result<Vec<RequestedWrite>, Problem> {
    let change = |one: &api::SyncedObject| {
        json!(api::Change::new(
            one.object.clone(),
            one.after.clone(),
            None
        ))
    };
    changes::writes_of(&Vec::from_iter(plan.objects.iter().map(change)))
}

/// Gives each write the warnings about its value. The review of the change set has the others, and any refusal.
async fn add_warnings(
    call: &Call,
    view: MachineView,
    plan: &mut api::SyncPlan,
) -> Result<(), Problem> {
    let writes = writes_of(plan)?;
    if writes.is_empty() || write::check_shapes(call, &writes, true).await.is_err() {
        return Ok(());
    }
    let request = Request::new(writes, write::origin(call)?);
    let reviewed = preview::summary(call, view, request, preview::Extent::Warnings).await;
    for mut warning in reviewed.into_iter().flat_map(|preview| preview.warnings) {
        let pointer = std::mem::take(&mut warning.pointer);
        let mut parts = pointer.splitn(4, '/').skip(1);
        let at = parts.next().and_then(|at| at.parse::<usize>().ok());
        if let Some(object) = at.and_then(|at| plan.objects.get_mut(at)) {
            warning.pointer = parts
                .nth(1)
                .map(|rest| format!("/{rest}"))
                .unwrap_or_default();
            object.warnings.push(warning);
        }
    }
    Ok(())
}

fn past_of(
    changes: &Changes,
    view: &MachineView,
    object: &ObjectId,
    since: u64,
    applier: Applier,
) -> io::Result<Past> {
    let mut past = Past::new(applier);
    let at = Version::new(since).unwrap_or(Version::MAX);
    // The changes that are newer than the view fail the write's precondition.
    let mut below = view.version().checked_add(1);
    loop {
        let page = history::page(changes, object, below, PAGE, Values::all())?;
        below = page
            .next
            .as_ref()
            .and(page.items.last())
            .map(|line| line.version);
        let was_disabled = object.kind() == Kind::Policy
            && Past::skips(&page, since)
            && matches!(
                AsOf::find(changes, view, &object.sibling(Kind::KillSwitch), at)?,
                AsOf::There(version, _) if version == at
            );
        if past.read(page, since, was_disabled) {
            return Ok(past);
        }
        if below.is_none() {
            break;
        }
    }
    past.is_whole = match past.reaches(since) {
        Some(reaches) => reaches,
        None if since == 0 || at > view.version() => true,
        None => matches!(
            AsOf::find(changes, view, object, at)?,
            AsOf::Deleted(_) | AsOf::Never
        ),
    };
    Ok(past)
}
