//! Accepts exposures and outcomes.
//!
//! Each event has its own result, and a client resends it until it is accepted, a duplicate or rejected. A flood is
//! refused before it is parsed (I10).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use pennon_client::api;
use pennon_editing::limits::EVENTS_MAX;
use pennon_evaluator::{Code, Fault, json_kind};
use pennon_events::exposures::ExposureError;
use pennon_events::exposures::attributes::KeptAttributes;
use pennon_events::exposures::catalog::Catalog;
use pennon_events::exposures::json::{EventRejection, Parsed, Parser};
use pennon_events::exposures::names;
use pennon_events::exposures::rate::Traffic;
use pennon_events::exposures::reuse::{Reuse, Taken};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Body, Event, Stored};
use serde_json::Value;

use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::parse::duration;
use crate::http::framework::problem::Problem;
use crate::http::framework::read;
use crate::http::framework::route::WAIT_DEFAULT;

/// The time since a client first sent the same events.
pub(crate) const TRIED_FOR: &str = "Pennon-Tried-For";
/// Marks events that can wait for live uploads.
pub(crate) const IMPORT: &str = "Pennon-Import";
/// How long a request waits to learn of a filter that was written a moment ago.
const CONFIRM_MAX: Duration = Duration::from_secs(1);
/// The typical size of an event, by which an unparsable request is charged.
const EVENT_LEN: usize = 100;

/// The route that events came by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Events,
    /// The same, but nothing is stored.
    DryRun,
    Exposures,
    /// The exposures are from this node's own evaluations.
    PageReport,
}

pub(super) struct Batch {
    /// JSON, as `POST …/events` takes it.
    pub(super) body: Bytes,
    pub(super) tried: Option<Duration>,
    pub(super) origin: Origin,
}

pub(crate) async fn post(call: Call, origin: Origin) -> Result<Answer, Problem> {
    let tried = call
        .header(TRIED_FOR)?
        .map(|text| duration(text, Duration::MAX))
        .transpose();
    let batch = Batch {
        body: call.body.clone(),
        tried: tried.map_err(|why| Problem::in_header(TRIED_FOR, why))?,
        origin,
    };
    let taken = store(&call, batch).await?;
    let text = call.core()?.compute(move || json::text(&taken)).await;
    let text = text.map_err(|why| Problem::internal(&why))?;
    Ok(Answer::text(StatusCode::OK, "application/json", text))
}

/// Parsing runs on a blocking thread, so that it does not delay other requests. (I10)
pub(super) async fn store(call: &Call, batch: Batch) -> Result<api::ExposuresTaken, Problem> {
    let Batch {
        body,
        tried,
        origin,
    } = batch;
    let (environment, core) = (call.environment()?, call.core()?);
    let (collector, from_browser) = (core.exposures(), !call.caller.may_see_rules());
    let charge_browser = |events| match from_browser {
        true => collector
            .admit_browser(environment.as_str(), events, core.now())
            .map_err(|why| refused(&why)),
        false => Ok(()),
    };
    read::exists(
        &core.plane,
        &ObjectId::environment_object(environment.shared()),
        WAIT_DEFAULT,
    )
    .await?;
    charge_browser(0)?;
    let traffic = match call.header(IMPORT)? {
        Some("true") => Traffic::Import,
        _ => Traffic::Live,
    };
    let _permit = collector
        .admit(environment.as_str(), traffic, core.now())
        .map_err(|why| refused(&why))?;
    let parser = Parser {
        environment: environment.as_str().into(),
        now_ms: core.sharing.time_ms(),
        version: core.view().version(),
        exposures_only: origin == Origin::Exposures,
    };
    let parsed = core
        .compute(move || parser.batch(&body).ok_or_else(|| why_not_a_batch(&body)))
        .await;
    let parsed = parsed.map_err(|why| Problem::internal(&why))?;
    let len = parsed
        .as_ref()
        .map_or(call.body.len() / EVENT_LEN, Vec::len);
    charge_browser(len.max(call.body.len() / (10 * EVENT_LEN)))?;
    collector.count(environment.as_str(), traffic, len, core.now());
    let parsed: Vec<Parsed> = parsed?;

    let catalog = |view| Catalog::new(view, &environment, from_browser, call.caller.application());
    let mut known = catalog(core.view());
    let check = |known: &mut Catalog<'_>, event: &Event| match (&event.body, origin) {
        (Body::Exposure { .. }, Origin::PageReport) => Ok(()),
        _ => known.check(event),
    };
    // A rejection is final, so it needs a current view: the metric may have been created a moment ago.
    if parsed
        .iter()
        .flat_map(|(_, event)| event)
        .any(|event| check(&mut known, event).is_err())
    {
        known = catalog(
            core.confirmed(WAIT_DEFAULT)
                .await
                .map_err(|why| Problem::read(&why))?,
        );
    }
    let events = parsed.iter().flat_map(|(_, event)| event);
    let missing = (origin == Origin::DryRun).then(|| names::missing_values(&core.view(), events));
    let (mut valid, mut sent) = (Vec::with_capacity(len), Vec::with_capacity(len));
    for (id, event) in parsed {
        let checked = event.and_then(|mut event| {
            check(&mut known, &event)?;
            known.complete(&mut event);
            valid.push(event);
            Ok(())
        });
        sent.push((id, checked.err()));
    }
    if len == 0 {
        let kept = kept_attributes(call, |_| false).await?;
        return Ok(build!(api::ExposuresTaken {
            outcome_attributes: Some(kept.names())
        }));
    }
    if origin == Origin::DryRun {
        let mut checked = results(sent, &vec![Ok(Stored::New(0)); valid.len()], from_browser);
        checked.missing_values = missing.filter(|names| !names.is_empty());
        return Ok(checked);
    }
    let has_attributes = |event: &Event| event.is_outcome() && event.encoded_context().is_some();
    if valid.iter().any(has_attributes) {
        let keeps_all = |kept: &KeptAttributes| !valid.iter().any(|event| kept.drops_any_of(event));
        let kept = kept_attributes(call, keeps_all).await?;
        for event in &mut valid {
            kept.apply(event);
        }
    }
    let stored = core
        .sharing
        .take_exposures(valid, tried, WAIT_DEFAULT)
        .await
        .map_err(|why| refused(&why))?;
    Ok(results(sent, &stored, from_browser))
}

/// A dropped attribute is gone for good. So unless this node's own view `suffices`, the leader confirms it.
async fn kept_attributes(
    call: &Call,
    suffices: impl Fn(&KeptAttributes) -> bool,
) -> Result<Arc<KeptAttributes>, Problem> {
    let core = call.core()?;
    let environment = call.environment()?;
    let own = core.exposures().kept_attributes(&core.view(), &environment);
    if suffices(&own) {
        return Ok(own);
    }
    Ok(match core.confirmed(CONFIRM_MAX).await {
        Ok(view) => core.exposures().kept_attributes(&view, &environment),
        // Events need no leader.
        Err(_) => own,
    })
}

/// `sent` has each event's id and why it was rejected; `stored` has the results of the others.
pub(super) fn results(
    sent: Vec<(String, Option<EventRejection>)>,
    stored: &[Taken],
    from_browser: bool,
) -> api::ExposuresTaken {
    const UNCOUNTED: &str = "limit exceeded: too many combinations of flag, variant and experiment";
    const FULL: &str = "limit exceeded: the environment's budget for browser events is full";
    const LATE: &str =
        "the event is older than the deduplication window and may already have been counted";
    let (mut stored, mut taken) = (stored.iter(), api::ExposuresTaken::default());
    for (id, rejection) in sent {
        let mut recorded_at = None;
        let result = match rejection.ok_or_else(|| stored.next()) {
            Ok(rejection) => Err((rejection.code, rejection.detail)),
            Err(Some(Ok(Stored::New(_)))) => Ok(("accepted", &mut taken.accepted)),
            Err(Some(Ok(Stored::Duplicate(_)))) => Ok(("duplicate", &mut taken.duplicate)),
            Err(Some(Err(Reuse::OtherTime(ms)))) => {
                recorded_at = jiff::Timestamp::from_millisecond(*ms as i64).ok();
                Ok(("duplicate", &mut taken.duplicate))
            }
            Err(Some(Err(why @ Reuse::OtherContents))) => Err((Code::IdReused, why.to_string())),
            Err(Some(Ok(Stored::Late))) => Err((Code::TooLate, LATE.into())),
            Err(_) if from_browser => Err((Code::BrowserBudgetFull, FULL.into())),
            Err(_) => Err((Code::QuotaExceeded, UNCOUNTED.into())),
        };
        let (code, detail) = result.as_ref().err().cloned().unzip();
        let (outcome, count) = result.unwrap_or(("rejected", &mut taken.rejected));
        *count += 1;
        taken.results.push(build!(api::ExposureResult {
            id,
            outcome: outcome.into(),
            code: code.map(|code| code.as_str().into()),
            detail,
            recorded_at: recorded_at
                .filter(|_| !from_browser)
                .map(|time| time.to_string())
        }));
    }
    taken
}

pub(super) fn why_not_a_batch(body: &[u8]) -> Problem {
    let fault = match json::parse(body) {
        Err(problem) => return problem,
        Ok(Value::Object(fields)) => match (
            fields.keys().find(|name| *name != "events"),
            fields.get("events"),
        ) {
            (Some(name), _) => Fault::new(format!("/{name}"), "unknown field; allowed: events"),
            (_, Some(Value::Array(events))) => Fault::new(
                "/events",
                format!(
                    "has {} events; send at most {EVENTS_MAX} at once",
                    events.len()
                ),
            ),
            _ => Fault::new("/events", "must be a list of events"),
        },
        Ok(other) => Fault::new(
            "",
            format!("must be an object {{events}}, not {}", json_kind(&other)),
        ),
    };
    Problem::faults(&[fault])
}

pub(super) fn refused(why: &ExposureError) -> Problem {
    match why {
        ExposureError::Busy(wait) => {
            Problem::flooded(&why.to_string(), (*wait).max(Duration::from_secs(1)))
        }
        ExposureError::NoMajority => Problem::unheld(&why.to_string()),
        ExposureError::Unusable(why) => Problem::not_ready("exposures", vec![why.clone()]),
    }
}
