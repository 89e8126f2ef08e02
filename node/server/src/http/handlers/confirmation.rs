//! Binds a write to its review: with `reviewed`, nothing is written once anything that the review read has changed.

use pennon_client::api;
use pennon_editing::basis::Basis;
use pennon_editing::present::words::some_of;
use pennon_evaluator::Code;
use pennon_raft_store::command::{Expected, ObjectId};
use pennon_raft_store::deduplication::Known;
use pennon_raft_store::plan::{Request, RequestedWrite};
use serde_json::json;

use super::objects;
use crate::http::framework::call::Call;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};

/// How many changes a refusal names.
const NAMED_MAX: usize = 3;

/// Fails if the review is out of date. Otherwise returns the preconditions that keep it true until the leader decides.
pub(super) async fn check(call: &Call, request: &Request) -> Result<Vec<RequestedWrite>, Problem> {
    // A kill switch must not even wait for the read.
    let Some(reviewed) = call.param("reviewed").filter(|_| !request.is_kill_switch()) else {
        return Ok(Vec::new());
    };
    let Read { view, decided } = read::global(call, Consistency::Linearizable).await?;
    // A retry finds its own write, and gets the first response from the leader. (I9)
    let known = request
        .origin
        .request
        .as_ref()
        .map(|id| view.window().look_up(id));
    if known.is_some_and(|known| !matches!(known, Known::New)) {
        return Ok(Vec::new());
    }
    let (reviewed, caller) = (reviewed.to_owned(), call.caller.clone());
    let writes = request.writes.clone();
    let checked = call.core()?.compute(move || {
        let Some(basis) = Basis::of(&view, &caller, &writes) else {
            return Ok(Vec::new());
        };
        if basis.matches(&reviewed) {
            return Ok(basis.preconditions());
        }
        let (changed, texts): (Vec<_>, Vec<_>) = basis.changes_since(&reviewed).into_iter().unzip();
        // A request with a basis has a write.
        let object = changed.first().unwrap_or(&writes[0].object);
        let current = view.object(object);
        let current = current.map(|found| objects::shown(object.key(), found));
        Err(outdated(object, current, &texts))
    });
    let checked = checked.await.map_err(|why| Problem::internal(&why))?;
    checked.map_err(|problem| problem.decided(decided))
}

/// The refusal of a write whose review is out of date. `changes` say who has changed what, beginning with `object`.
pub(super) fn outdated(
    object: &ObjectId,
    current: Option<api::Object>,
    changes: &[String],
) -> Problem {
    let cause = match changes {
        [] => "something that it read was changed or deleted".into(),
        changes => some_of(changes, NAMED_MAX),
    };
    let found = current.as_ref().map(|one| one.version);
    Problem::conflict(object, Expected::Any, found, current)
        .reworded(format!(
            "nothing was written, because the review is out of date: {cause}"
        ))
        .with_code(Code::ReviewOutdated)
        .with(json!({"changes": changes[..changes.len().min(NAMED_MAX)]}))
}
