//! Exports exposures and outcomes, and reports on their storage.

use pennon_client::api;
use pennon_events::exposures::json::shown;
use pennon_raft_store::exposures::Select;

use super::{exposures, ingest};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};

pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    exposures::page(
        call,
        Select::All,
        |(_, event)| Some(shown(event)),
        |items, page, doubts| {
            json::text(&build!(api::EventList {
                items,
                next: page.next.to_string(),
                more: page.more,
                gap: page.gap,
                behind: doubts.is_behind.then_some(true),
                losses: Some(doubts.losses).filter(|losses| !losses.is_empty())
            }))
        },
    )
    .await
}

pub(crate) async fn status(call: Call) -> Result<Answer, Problem> {
    let (core, read) = (
        call.core()?,
        read::environment(&call, Consistency::Stale, None).await?,
    );
    let store = core
        .sharing
        .store_of(read.key.as_str())
        .await
        .map_err(|why| ingest::refused(&why))?;
    Ok(Answer::json(
        read.decided,
        json::text(&core.event_status(&store, read.key.as_str())),
    ))
}
