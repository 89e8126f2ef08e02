//! A relay's requests to the cluster. They go to one node until that fails.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, StatusCode};
use pennon_client::admin::Admin;
use serde::Serialize;
use serde_json::Value;

const AGENT: &str = concat!("pennon-relay/", env!("CARGO_PKG_VERSION"));

pub struct Upstream {
    /// One for each URL.
    nodes: Vec<Admin>,
    authorization: Option<HeaderValue>,
    /// Counts the changes of node.
    turn: AtomicUsize,
}

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct UpstreamError {
    text: String,
    /// Whether a node may have acted on the request.
    pub may_have_arrived: bool,
}

impl Upstream {
    pub fn new(nodes: Vec<Admin>, token: Option<&str>) -> Result<Self, String> {
        let authorization = token.map(|token| HeaderValue::try_from(format!("Bearer {token}")));
        let mut authorization = authorization
            .transpose()
            .map_err(|_| "the token has invalid characters")?;
        authorization
            .iter_mut()
            .for_each(|value| value.set_sensitive(true));
        match nodes.is_empty() {
            true => Err("at least one URL is required".into()),
            false => Ok(Self {
                nodes,
                authorization,
                turn: AtomicUsize::new(0),
            }),
        }
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub fn turn(&self) -> usize {
        self.turn.load(Ordering::Relaxed)
    }

    /// Moves to the next node, unless another request has since `turn`.
    pub fn leave(&self, turn: usize) {
        let _ = self.turn.compare_exchange(
            turn,
            turn.wrapping_add(1),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    /// Posts a request as it is, and returns any response.
    pub async fn forward(
        &self,
        path: &str,
        mut headers: HeaderMap,
        body: Bytes,
        within: Duration,
    ) -> Result<(StatusCode, HeaderMap, Bytes), UpstreamError> {
        let turn = self.turn();
        let node = self.nodes[turn % self.nodes.len()].clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let sent = node
            .with_timeout(within)
            .with_attempts_max(1)
            .forward(path.into(), headers, body)
            .await;
        if !sent
            .as_ref()
            .is_ok_and(|(status, ..)| !status.is_server_error())
        {
            self.leave(turn);
        }
        sent.map_err(|why| UpstreamError {
            text: match why.outcome_unknown() {
                true => "a node did not respond in time, or closed the connection".into(),
                false => why.to_string(),
            },
            may_have_arrived: why.outcome_unknown(),
        })
    }

    /// Posts a request with the relay's token, and returns the body of a successful response.
    pub async fn post(
        &self,
        path: &str,
        request: &impl Serialize,
        within: Duration,
    ) -> Result<Bytes, UpstreamError> {
        let refused = |text| UpstreamError {
            text,
            may_have_arrived: false,
        };
        let body = serde_json::to_vec(request).map_err(|why| refused(why.to_string()))?;
        let mut headers = HeaderMap::from_iter(
            self.authorization
                .clone()
                .map(|value| (AUTHORIZATION, value)),
        );
        headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let turn = self.turn();
        let (status, _, body) = self.forward(path, headers, body.into(), within).await?;
        if status.is_success() {
            return Ok(body);
        }
        self.leave(turn);
        // A proxy's response has no detail.
        let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
        Err(refused(match status {
            StatusCode::NOT_FOUND => {
                "the URL is not that of a node of release 0.4.0 or later".into()
            }
            _ => format!(
                "{} ({status})",
                problem["detail"]
                    .as_str()
                    .unwrap_or("the URL may not be that of a node's API")
            ),
        }))
    }
}
