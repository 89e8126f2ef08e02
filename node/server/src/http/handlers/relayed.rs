//! The handlers that differ on a relay.

use std::time::Duration;

use axum::body::Body;
use http::HeaderMap;
use http::header::{AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use pennon_client::api;
use pennon_evaluator::wire::HEADER_CLUSTER;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::health;
use super::ingest::TRIED_FOR;
use crate::http::App;
use crate::http::framework::answer::Answer;
use crate::http::framework::call::Call;
use crate::http::framework::json;
use crate::http::framework::problem::Problem;

/// A little more than a node takes to give up on a majority.
const FORWARD_MAX: Duration = Duration::from_secs(8);

/// Passes events on with the client's own token, so that the cluster checks them, and only its answer acknowledges them.
pub(crate) async fn forward(call: Call) -> Result<Answer, Problem> {
    let upstream = call
        .app
        .upstream
        .as_ref()
        .ok_or_else(|| Problem::internal("this is not a relay"))?;
    let environment =
        utf8_percent_encode(call.environment()?.as_str(), NON_ALPHANUMERIC).to_string();
    let path = call.route.path.replace("{environment}", &environment);
    let is_passed = |name: &str| {
        [
            AUTHORIZATION.as_str(),
            "X-API-Key",
            USER_AGENT.as_str(),
            TRIED_FOR,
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
        "evaluate" | "stream" => {
            if let Some(stale) = health::stale(plane, plane.fresh_at(), &plane.view()) {
                reasons.extend([stale, app.waits_for()]);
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
