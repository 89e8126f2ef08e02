//! The handlers that differ on a relay.

use std::time::Duration;

use axum::body::Body;
use http::HeaderMap;
use http::header::{AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use pennon_client::api::{self, Operation, ops};
use pennon_evaluator::wire::HEADER_CLUSTER;
use pennon_events::exposures::json::Parser;
use pennon_events::exposures::names;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::ingest::{self, IMPORT, TRIED_FOR};
use super::{health, page_reports};
use crate::http::App;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;
use crate::http::report_queue::{Destination, QueueFull, ReportQueue};

/// A little more than a node takes to give up on a majority.
const FORWARD_MAX: Duration = Duration::from_secs(8);

/// Passes events on with the client's own token, so that the cluster checks them, and only its answer acknowledges them.
pub(crate) async fn forward(call: Call) -> Result<Answer, Problem> {
    let upstream = call
        .app
        .upstream
        .as_ref()
        .ok_or_else(|| Problem::internal("this is not a relay"))?;
    let plane = call.plane()?;
    if health::stale(plane, plane.fresh_at(), &plane.view()).is_some() {
        return Err(Problem::unheld(&format!(
            "this relay cannot reach the cluster: {}",
            call.app.waits_for()
        )));
    }
    let path = path_of(&call, call.route.path)?;
    let is_passed = |name: &str| {
        [
            AUTHORIZATION.as_str(),
            "X-API-Key",
            USER_AGENT.as_str(),
            TRIED_FOR,
            IMPORT,
        ]
        .iter()
        .any(|one| one.eq_ignore_ascii_case(name))
    };
    let headers = call
        .headers()
        .iter()
        .filter(|(name, _)| is_passed(name.as_str()));
    let headers = HeaderMap::from_iter(headers.map(|(name, value)| (name.clone(), value.clone())));
    let forwarded = upstream
        .forward(&path, headers, call.body.clone(), FORWARD_MAX)
        .await;
    let (status, headers, body) = forwarded
        .map_err(|why| Problem::unheld(&format!("this relay cannot reach the cluster: {why}")))?;
    let media_type = if status.is_success() {
        "application/json"
    } else {
        "application/problem+json"
    };
    let answer = Answer::new(status, media_type, Body::from(body));
    Ok(match headers.get(RETRY_AFTER) {
        Some(pause) => answer.header(RETRY_AFTER, pause.clone()),
        None => answer,
    })
}

fn path_of(call: &Call, template: &str) -> Result<String, Problem> {
    let environment =
        utf8_percent_encode(call.environment()?.as_str(), NON_ALPHANUMERIC).to_string();
    Ok(template.replace("{environment}", &environment))
}

/// Anybody can have a browser token, so only a server may ask for a place in the queue.
pub(crate) async fn page_report(call: Call) -> Result<Answer, Problem> {
    let mut preferences = call.header("Prefer")?.unwrap_or_default().split(',');
    let cannot_wait = preferences.any(|one| one.trim().eq_ignore_ascii_case("respond-async"));
    match &call.app.report_queue {
        Some(queue) if cannot_wait && call.caller.may_see_rules() => {
            let now_ms = call.plane()?.time_ms();
            // A relay has no experiments that have stopped.
            let units = || {
                Ok(names::unit_attributes(
                    &call.plane()?.view(),
                    &call.environment()?,
                ))
            };
            let mut result = page_reports::take(&call, now_ms, units, |events, _| {
                std::future::ready(enqueue(&call, queue, events))
            })
            .await?;
            result.queued = Some(true);
            Ok(Answer::text(
                http::StatusCode::ACCEPTED,
                "application/json",
                json::text(&result),
            ))
        }
        _ => forward(call).await,
    }
}

/// Returns the invalid events. Only the cluster knows the metrics and the ids in use.
fn enqueue(
    call: &Call,
    queue: &ReportQueue,
    events: Vec<Value>,
) -> Result<Vec<api::ExposureResult>, Problem> {
    let plane = call.plane()?;
    let parser = Parser {
        environment: call.environment()?.as_str().into(),
        now_ms: plane.time_ms(),
        version: plane.view().version(),
        exposures_only: false,
    };
    let body = json!({ "events": events }).to_string().into_bytes();
    let parsed = parser
        .batch(&body)
        .ok_or_else(|| ingest::why_not_a_batch(&body))?;
    let mut valid = Vec::new();
    let mut invalid = Vec::new();
    for (event, (id, parsed)) in events.iter().zip(parsed) {
        match parsed {
            Ok(_) => valid.push(event.to_string()),
            Err(rejection) => invalid.push((id, Some(rejection))),
        }
    }
    let tokens = call
        .headers()
        .iter()
        .filter(|(name, _)| *name == AUTHORIZATION || *name == "x-api-key");
    let destination = Destination {
        path: path_of(call, ops::PostEvents::SPEC.path)?,
        headers: tokens
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
    };
    queue.push(destination, &valid).map_err(|QueueFull| {
        Problem::flooded("this relay's queue of reports is full", FORWARD_MAX)
    })?;
    Ok(ingest::results(invalid, &[], false).results)
}

/// Why a relay is not ready for a purpose. By default it is also while it is cut off, because a sidecar has no substitute.
pub(crate) fn obstacles(app: &App, purpose: &str) -> Vec<String> {
    let Some(plane) = app.plane() else {
        return vec![app.waits_for()];
    };
    let mut reasons = Vec::new();
    if app.draining().is_cancelled() || app.leaving.is_cancelled() {
        reasons.push("the relay is draining".to_owned());
    }
    match purpose {
        "write" => reasons.push("a relay takes no writes".into()),
        "evaluate" | "stream" | "ofrep" => {
            let mut lag = health::lag::behind(app, plane);
            if purpose != "ofrep" {
                lag = lag.or_else(|| health::stale(plane, plane.fresh_at(), &plane.view()));
            }
            if let Some(lag) = lag {
                reasons.extend([lag, app.waits_for()]);
            }
        }
        _ => {}
    }
    reasons
}

pub(crate) async fn ready(call: Call) -> Result<Answer, Problem> {
    let purpose = call.param("for").unwrap_or("everything");
    let reasons = obstacles(&call.app, purpose);
    if !reasons.is_empty() {
        return Err(Problem::not_ready(purpose, reasons));
    }
    let view = call.plane()?.view();
    let body = build!(api::Ready {
        status: "ready".into(),
        r#for: purpose.into(),
        node: call.app.name().into(),
        version: view.version()
    });
    Ok(
        Answer::text(http::StatusCode::OK, "application/json", json::text(&body))
            .named(HEADER_CLUSTER, view.cluster()),
    )
}
