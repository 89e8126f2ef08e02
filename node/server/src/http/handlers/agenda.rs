//! Pending changes as a timeline, and the filter by flag that it shares with the audit log.

use std::collections::BTreeSet;

use pennon_client::api;
use pennon_editing::present::title;
use pennon_editing::stored;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::missing_approver_role;
use pennon_raft_store::values::{PendingChange, StoredValue};

use super::objects::time;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency, Read};

/// The environment in the query.
pub(super) fn environment(call: &Call) -> Result<Option<EnvironmentKey>, Problem> {
    let key = call.param("environment").map(EnvironmentKey::try_from);
    key.transpose()
        .map_err(|why| Problem::parameter("environment", why.to_string()))
}

/// The objects that decide the flag in the query.
pub(super) fn flag_inputs(
    call: &Call,
    view: &Machine,
) -> Result<Option<BTreeSet<ObjectId>>, Problem> {
    let Some(flag) = call.param("flag") else {
        return Ok(None);
    };
    let environment =
        environment(call)?.ok_or_else(|| Problem::parameter("flag", "needs an environment"))?;
    // The result would tell what the flag depends on there.
    if !call
        .caller
        .may_see(&ObjectId::environment_object(environment.shared()))
    {
        let why = format!("the token does not cover {environment}");
        return Err(Problem::forbidden(why)); // I12
    }
    Ok(Some(stored::inputs(view, &environment, flag)))
}

pub(crate) async fn get(call: Call) -> Result<Answer, Problem> {
    let Read { view, decided } = read::global(&call, Consistency::Linearizable).await?;
    let (environment, inputs) = (environment(&call)?, flag_inputs(&call, &view)?);
    let caller = call.caller.clone();
    let is_wanted = move |change: &PendingChange| {
        // A change of a definition alone may name no environment.
        let is_here = |key: &EnvironmentKey| {
            change.environments.is_empty() || change.environments.contains(&key.to_string())
        };
        let writes_one = |all: &BTreeSet<_>| change.objects().any(|object| all.contains(&object));
        environment.as_ref().is_none_or(is_here) && inputs.as_ref().is_none_or(writes_one)
    };
    let text = call.core()?.compute(move || {
        let mut found = Vec::new();
        for (id, object) in view.objects(Kind::Pending, None, None) {
            let change = PendingChange::parse(&object.value)?;
            // I12
            if caller.may_see_value(id, Some(&object.value)) && is_wanted(&change) {
                let place = (title::time_ms(&change), change.created());
                let token = caller.token().filter(|_| change.state.is_open());
                let item = build!(api::AgendaItem {
                    missing_approver_role: token
                        .and_then(|token| missing_approver_role(&view, token, &change)),
                    pending: id.key().into(),
                    title: title::of_pending(&view, &change),
                    short_title: Some(title::short(&view, &change)),
                    outcome: Some(title::outcome(&change)),
                    approver_environments: Some(view.approver_environments(&change)),
                    at: time(place.0)
                });
                found.push((place, item));
            }
        }
        found.sort_by_key(|(place, _)| *place);
        let items = found.into_iter().map(|(_, item)| item);
        Ok(json::text(&build!(api::Agenda {
            items: items.collect()
        })))
    });
    let text = text.await.map_err(|why| Problem::internal(&why))?;
    let text = text.map_err(|faults: Vec<_>| Problem::faults(&faults))?;
    Ok(Answer::json(decided, text))
}
