//! Live reviews over HTTP, and writes that depend on one.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use pennon_client::api;
use pennon_editing::live::{LivePlan, fingerprint};
use pennon_editing::releases::review::Review;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Expected;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use pennon_raft_store::values::PendingChange;

use super::{pending, preview, write};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::{Problem, Slug};
use crate::http::framework::read::{self, Consistency, Read};

/// Responds to a write with `live=true`.
pub(super) async fn of_request(
    call: &Call,
    request: Request,
    in_list: bool,
) -> Result<Answer, Problem> {
    let Read { view, decided } = read::global(call, Consistency::Linearizable).await?;
    let planned = plan(call, &view, request, in_list).await;
    let (plans, warnings) = planned.map_err(|problem| problem.decided(decided))?;
    let live = Some(poll(call, &view, plans).await?);
    Ok(preview::of_dry_run(
        decided,
        &build!(api::Preview { live, warnings }),
    ))
}

pub(crate) async fn of_pending(call: Call) -> Result<Answer, Problem> {
    let (Read { view, decided }, object, _, change) = pending::find::<PendingChange>(&call).await?;
    let editor = preview::editor(&call, view.clone(), Vec::new())?;
    let counts_future = counts_future(&call);
    let planned = call.core()?.compute(move || {
        let review = Review {
            view: &editor.view,
            caller: &editor.caller,
            key: object.key(),
            change: &change,
            now_ms: editor.now_ms,
        };
        editor.live_pending(&review, counts_future)
    });
    let plans = planned.await.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::json(
        decided,
        json::text(&poll(&call, &view, plans).await?),
    ))
}

/// For a write with `reviewed`: fails unless it does what was reviewed, and returns the preconditions that keep it so.
pub(super) async fn preconditions(
    call: &Call,
    request: &Request,
) -> Result<Vec<RequestedWrite>, Problem> {
    let Some(reviewed) = call.param("reviewed").filter(|_| !request.is_kill_switch()) else {
        return Ok(Vec::new());
    };
    let Read { view, decided } = read::global(call, Consistency::Linearizable).await?;
    // The leader decides a write that fails or alters no flag, because it may repeat one that has succeeded. (I9)
    let (plans, _) = plan(call, &view, request.clone(), false)
        .await
        .unwrap_or_default();
    if !plans.is_empty() && fingerprint(&plans) != reviewed {
        let detail =
            "a flag, segment or prerequisite has changed since the live review; review it again";
        return Err(Problem::new(Slug::VersionConflict, detail).decided(decided));
    }
    let gated = plans.iter().filter(|plan| plan.unavailable.is_none());
    let inputs = BTreeSet::from_iter(gated.flat_map(|plan| plan.proposal.input_objects()));
    let relied = inputs.into_iter().map(|object| {
        let expected = view
            .object(&object)
            .map_or(Expected::Absent, |found| Expected::At(found.version));
        RequestedWrite::new(object, Operation::Rely, expected)
    });
    Ok(relied.collect())
}

fn counts_future(call: &Call) -> bool {
    call.param("future") == Some("true")
}

async fn plan(
    call: &Call,
    view: &MachineView,
    request: Request,
    in_list: bool,
) -> Result<(Vec<LivePlan>, Vec<Warning>), Problem> {
    let editor = preview::editor(call, view.clone(), Vec::new())?;
    let counts_future = counts_future(call);
    let planned = call.core()?.compute(move || {
        editor
            .live(request, counts_future)
            .map_err(|why| preview::request_problem(&editor, &why, in_list))
    });
    planned.await.map_err(|why| Problem::internal(&why))?
}

async fn poll(
    call: &Call,
    view: &MachineView,
    plans: Vec<LivePlan>,
) -> Result<api::LiveReview, Problem> {
    let reviews = &call.core()?.reviews;
    let caller = write::origin(call)?.actor;
    let fingerprint = fingerprint(&plans);
    let environments = join_all(
        plans
            .into_iter()
            .map(|plan| reviews.poll(view, plan, &caller)),
    )
    .await;
    Ok(build!(api::LiveReview {
        fingerprint,
        environments
    }))
}
