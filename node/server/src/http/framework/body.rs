//! Reads a request body within its limit and the node's [budgets](super::budget).

use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT};
use http_body_util::BodyExt;
use tokio::sync::SemaphorePermit;

use super::budget::{BodyBudgets, FREE_LEN_MAX, USUAL_LEN_MAX};
use super::call::Call;
use super::json::{self, Size};
use super::parse;
use super::problem::{Problem, Slug};
use super::route::Permission;

/// Longest wait for a whole request body.
const BODY_WAIT_MAX: Duration = Duration::from_secs(60);

/// Bytes of a body that is not wanted, at most.
const UNWANTED_BODY_LEN_MAX: usize = 1024;

/// Bytes of a body beyond its limit that are read and forgotten, so that the answer is heard.
const DISCARDED_LEN_MAX: usize = 64 << 20;

/// Returns the body, and its share of the bytes in flight.
pub(super) async fn read_body<'a>(
    call: &Call,
    budgets: &'a BodyBudgets,
    mut body: Body,
) -> Result<(Bytes, Option<SemaphorePermit<'a>>), Problem> {
    let (route, headers) = (call.route, call.headers());
    let max = route.body.map_or(UNWANTED_BODY_LEN_MAX, |body| body.max);
    let announced = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    // Who asks before sending is told before sending.
    if announced > Some(max) && headers.contains_key(EXPECT) {
        return Err(Problem::too_large(max));
    }
    let from_browser = !call.caller.may_see_rules();
    let mut upload = Upload {
        budgets,
        from_browser,
        announced,
        max,
        permit: None,
    };
    let body = match upload.take(&mut body).await {
        Err(problem) if problem.slug() != Slug::RequestTimeout => {
            // Many callers look for an answer only after they have sent everything.
            drop(upload);
            discard(body, max.saturating_add(DISCARDED_LEN_MAX)).await;
            return Err(problem);
        }
        taken => taken?,
    };
    match route.body {
        Some(_) => check_content_type(headers)?,
        None if !matches!(body.trim_ascii(), b"" | b"{}") => {
            let message = "this path does not accept a request body; its options, such as a reason, are in the query";
            let fault = pennon_evaluator::Fault::new("", message);
            return Err(Problem::faults(&[fault]));
        }
        None => {}
    }
    Ok((body, upload.permit))
}

/// Reads on past a refusal, without keeping anything, for those who listen only after they have sent all.
pub(super) async fn forget_body(headers: &HeaderMap, body: Body) {
    if !headers.contains_key(EXPECT) {
        discard(body, DISCARDED_LEN_MAX).await;
    }
}

async fn discard(mut body: Body, mut left: usize) {
    let reading = async {
        while left > 0
            && let Some(Ok(frame)) = body.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        }
    };
    // Whatever comes of it, the refusal is the answer.
    let _ = tokio::time::timeout(BODY_WAIT_MAX, reading).await;
}

/// A body that is being read.
struct Upload<'a> {
    budgets: &'a BodyBudgets,
    from_browser: bool,
    announced: Option<usize>,
    max: usize,
    /// Its share of the bytes in flight.
    permit: Option<SemaphorePermit<'a>>,
}

impl Upload<'_> {
    /// Takes a body up to its limit.
    async fn take(&mut self, body: &mut Body) -> Result<Bytes, Problem> {
        let (mut taken, mut allowed) = (BytesMut::new(), FREE_LEN_MAX);
        let mut deadline = tokio::time::Instant::now() + BODY_WAIT_MAX;
        let late = |_| {
            Problem::new(
                Slug::RequestTimeout,
                "the request body did not arrive in time; send the request again",
            )
        };
        while let Some(frame) = tokio::time::timeout_at(deadline, body.frame())
            .await
            .map_err(late)?
        {
            let frame = frame.map_err(|why| {
                let detail = format!("the request body was interrupted ({why}); retry the request");
                Problem::new(Slug::RequestTimeout, detail)
            })?;
            let Ok(piece) = frame.into_data() else {
                continue;
            };
            let length = taken.len() + piece.len();
            if length.max(self.announced.unwrap_or(0)) > self.max {
                return Err(Problem::too_large(self.max));
            }
            if length > allowed {
                let unannounced = if length > USUAL_LEN_MAX {
                    self.max
                } else {
                    self.max.min(USUAL_LEN_MAX)
                };
                allowed = self.announced.unwrap_or(unannounced);
                self.permit = Some(
                    self.budgets
                        .pool(allowed, self.from_browser)
                        .bytes
                        .take(allowed)
                        .await?,
                );
                taken.reserve(self.announced.unwrap_or(0).saturating_sub(taken.len()));
                deadline = tokio::time::Instant::now() + BODY_WAIT_MAX;
            }
            taken.extend_from_slice(&piece);
        }
        Ok(taken.freeze())
    }
}

/// Counts the values of a body before anything is made of them, and takes its share of those in flight.
pub(super) async fn weigh<'a>(
    call: &mut Call,
    budgets: &'a BodyBudgets,
) -> Result<Option<SemaphorePermit<'a>>, Problem> {
    let body = call.body.clone();
    let (len, count) = (body.len(), move || Size::of_body(&body));
    if len <= FREE_LEN_MAX {
        return Ok(None);
    }
    call.size = match len > USUAL_LEN_MAX {
        true => call
            .plane()?
            .compute(count)
            .await
            .map_err(|why| Problem::internal(&why))?,
        false => count(),
    };
    match call.route.permission {
        // A restore has as many objects as the cluster had.
        Permission::Admin => {}
        _ if call.route.body.is_some_and(|body| body.is_incident) => {}
        Permission::WriteEach => {
            json::check_values(call.size.largest_item, call.plane()?.view().limits())?
        }
        _ => json::check_values(call.size.values, call.plane()?.view().limits())?,
    }
    let pool = budgets.pool(len, !call.caller.may_see_rules());
    pool.values.take(call.size.values).await.map(Some)
}

fn check_content_type(headers: &HeaderMap) -> Result<(), Problem> {
    let given = headers
        .get(CONTENT_TYPE)
        .map(|value| value.to_str().unwrap_or_default());
    match given {
        Some(given) if !parse::is_json(given) => {
            let detail =
                format!("the body is declared as {given:?}; send Content-Type: application/json");
            Err(Problem::new(Slug::UnsupportedMediaType, detail))
        }
        _ => Ok(()),
    }
}
