//! Live reviews over HTTP.

use futures_util::future::join_all;
use pennon_client::api;
use pennon_editing::basis::Basis;
use pennon_editing::live::LivePlan;
use pennon_editing::releases::review::Review;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::Expected;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::Request;
use pennon_raft_store::values::{PendingAction, PendingChange};

use super::{pending, preview, write};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};

/// Responds to a write with `live=true`.
pub(super) async fn of_request(
    call: &Call,
    request: Request,
    in_list: bool,
) -> Result<Answer, Problem> {
    let Read { view, decided } = read::global(call, Consistency::Linearizable).await?;
    let basis = Basis::of(&view, &call.caller, &request.writes);
    let fingerprint = basis.map_or(String::new(), |basis| basis.fingerprint());
    let planned = plan(call, &view, request, in_list).await;
    let (plans, warnings) = planned.map_err(|problem| problem.decided(decided))?;
    let live = Some(poll(call, &view, plans, fingerprint).await?);
    Ok(preview::of_dry_run(
        decided,
        &build!(api::Preview { live, warnings }),
    ))
}

pub(crate) async fn of_pending(call: Call) -> Result<Answer, Problem> {
    let (Read { view, decided }, object, _, change) = pending::find::<PendingChange>(&call).await?;
    let editor = preview::editor(&call, view.clone(), Vec::new())?;
    // Every action but a stop reads the same.
    let action = PendingAction::Apply(None).into_write(object.key(), Expected::Any);
    let basis = Basis::of(&view, &call.caller, &[action]);
    let fingerprint = basis.map_or(String::new(), |basis| basis.fingerprint());
    let planned = call.core()?.compute(move || {
        let review = Review {
            view: &editor.view,
            caller: &editor.caller,
            key: object.key(),
            change: &change,
            now_ms: editor.now_ms,
        };
        editor.live_pending(&review)
    });
    let plans = planned.await.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::json(
        decided,
        json::text(&poll(&call, &view, plans, fingerprint).await?),
    ))
}

async fn plan(
    call: &Call,
    view: &MachineView,
    request: Request,
    in_list: bool,
) -> Result<(Vec<LivePlan>, Vec<Warning>), Problem> {
    let editor = preview::editor(call, view.clone(), Vec::new())?;
    let planned = call.core()?.compute(move || {
        editor
            .live(request)
            .map_err(|why| preview::request_problem(&editor, &why, in_list))
    });
    planned.await.map_err(|why| Problem::internal(&why))?
}

async fn poll(
    call: &Call,
    view: &MachineView,
    plans: Vec<LivePlan>,
    fingerprint: String,
) -> Result<api::LiveReview, Problem> {
    let reviews = &call.core()?.reviews;
    let caller = write::origin(call)?.actor;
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
