//! Lists and counts exposures.

use std::time::Duration;

use axum::body::Body;
use http::StatusCode;
use pennon_analysis::erased::Erased;
use pennon_analysis::sums::describe;
use pennon_client::api;
use pennon_cluster::offload::EVENT_THREADS;
use pennon_evaluator::{EnvironmentKey, FlagKey};
use pennon_raft_store::exposures::{self, Counted, Cursor, Event, EventPage, Exposures, Select};
use serde::Serialize;

use super::ingest::refused;
use crate::core::Core;
use crate::core::event_pages::{EventPageCall, NodePage};
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::framework::read::{self, Consistency};

/// One event a line.
pub(crate) const MEDIA_TYPE_LINES: &str = "application/x-ndjson";
/// How long the first page of an export waits for the events that other nodes have accepted.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// Why a reader that reaches the last page may still lack events.
pub(super) struct Doubts {
    /// This node has yet to copy some.
    pub(super) is_behind: bool,
    pub(super) losses: Vec<String>,
}

/// The exposures that this node holds, in the order in which it took them.
pub(crate) async fn list(call: Call) -> Result<Answer, Problem> {
    page(call, Select::Exposures, shown, |items, page, _| {
        json::text(&build!(api::ExposureList {
            items,
            next: page.next.to_string(),
            more: page.more,
            gap: page.gap.then_some(true)
        }))
    })
    .await
}

/// Responds with a page of events, as JSON or as one item per line.
pub(super) async fn page<T: Serialize + 'static>(
    call: Call,
    select: Select,
    item: fn(&(Cursor, Event)) -> Option<T>,
    document: fn(Vec<T>, &EventPage, Doubts) -> String,
) -> Result<Answer, Problem> {
    let (core, read) = (
        call.core()?,
        read::environment(&call, Consistency::Stale, None).await?,
    );
    let store = core
        .sharing
        .store_of(read.key.as_str())
        .await
        .map_err(|why| refused(&why))?;
    let after = call
        .param("after")
        .map(|text| cursor(&store, text))
        .transpose()?;
    let lines = call
        .header("accept")?
        .is_some_and(|accept| accept.contains(MEDIA_TYPE_LINES));
    let losses = Vec::from_iter(store.losses(read.key.as_str(), None).iter().map(describe));
    let is_resumed = after.is_some();
    let request = EventPageCall {
        environment: read.key.to_string(),
        select,
        after: after.unwrap_or_default(),
        limit: call.limit()?,
    };
    let has_caught_up = match select {
        Select::All if !is_resumed => Some(core.sharing.catch_up(CATCH_UP_MAX).await),
        _ => None,
    };
    let found = match is_resumed {
        true => core.next_event_page(store, request).await,
        false => core.own_event_page(store, request).await,
    };
    let NodePage {
        mut page,
        is_behind,
    } = found.map_err(|why| Problem::internal(&why.to_string()))?;
    let is_behind = has_caught_up.map_or(is_behind, |has_caught_up| !has_caught_up);
    let is_incomplete = is_behind || !losses.is_empty();
    let erased = Erased::of(&core.view());
    let rendered = EVENT_THREADS.run(core.blocking, move || {
        page.gap &= is_resumed;
        page.events
            .retain(|(_, event)| !erased.hides(&event.subject_key, event.time_ms));
        let items = page.events.iter().filter_map(item);
        let text = match lines {
            true => items.map(|item| json::text(&item) + "\n").collect(),
            false => document(items.collect(), &page, Doubts { is_behind, losses }),
        };
        (text, page.next, page.gap)
    });
    let (text, next, gap) = rendered
        .await
        .map_err(|why| Problem::internal(&why.to_string()))?;
    Ok(match lines {
        true => Answer::new(StatusCode::OK, MEDIA_TYPE_LINES, Body::from(text))
            .decided(read.decided)
            .named("Pennon-Next", next)
            .named("Pennon-Gap", gap)
            .named("Pennon-Incomplete", is_incomplete),
        false => Answer::json(read.decided, text),
    })
}

fn cursor(store: &Exposures, text: &str) -> Result<Cursor, Problem> {
    // A bare `run-at`, as 51d35dc issues it, is valid on its own node only.
    let bare =
        || Cursor::parse(&format!("0.{text}")).filter(|cursor| store.position(cursor).is_some());
    Cursor::parse(text).or_else(bare).ok_or_else(|| {
        Problem::parameter(
            "after",
            "is not a valid cursor; omit it to start at the oldest event",
        )
    })
}

fn shown((cursor, event): &(Cursor, Event)) -> Option<api::StoredExposure> {
    let exposures::Body::Exposure {
        flag,
        variant,
        version,
        experiment,
        at,
    } = &event.body
    else {
        return None;
    };
    // A correction repeats an exposure that is listed already.
    if event.corrects.is_some() {
        return None;
    }
    let event = build!(api::Exposure {
        id: event.sent_id().into(),
        flag: flag.to_string(),
        variant: variant.to_string(),
        subject_key: event.subject_key.to_string(),
        version: *version,
        experiment: experiment.as_deref().map(Into::into),
        at: at.as_deref().map(Into::into).or_else(|| event.time())
    });
    Some(build!(api::StoredExposure {
        cursor: cursor.to_string(),
        event
    }))
}

/// How often each variant was seen.
pub(crate) async fn counts(call: Call) -> Result<Answer, Problem> {
    let read = read::environment(&call, Consistency::Stale, None).await?;
    let store = call.core()?.sharing.store_of(read.key.as_str()).await;
    let store = store.map_err(|why| refused(&why))?;
    let items = counted(&store, &read.key, call.param("flag"));
    let body = build!(api::ExposureCounts {
        environment: read.key.to_string(),
        items
    });
    Ok(Answer::json(read.decided, json::text(&body)))
}

/// The counts of an environment, or of one flag in it.
fn counted(
    store: &Exposures,
    environment: &EnvironmentKey,
    flag: Option<&str>,
) -> Vec<api::ExposureCount> {
    let counts = store.counts(environment.as_str(), flag);
    counts.iter().map(count).collect()
}

/// The counts of a flag as its status shows them; null while this node cannot tell.
pub(super) fn of_flag(
    core: &Core,
    environment: &EnvironmentKey,
    flag: &FlagKey,
) -> Option<Vec<api::ExposureCount>> {
    let store = core.exposures().store().ok()?;
    let has_begun = store.has_begun(
        environment.as_str(),
        core.view().event_epoch(environment.as_str()),
    );
    Some(if has_begun {
        counted(&store, environment, Some(flag.as_str()))
    } else {
        Vec::new()
    })
}

fn count((counted, count): &(Counted, u64)) -> api::ExposureCount {
    build!(api::ExposureCount {
        flag: counted.flag.to_string(),
        variant: counted.variant.to_string(),
        count: *count,
        experiment: counted.experiment.as_deref().map(Into::into)
    })
}
