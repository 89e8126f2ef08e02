//! A relay's requests to the cluster. They go to one node until that fails.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, StatusCode};
use pennon_client::admin::Admin;
use serde::Serialize;

const AGENT: &str = concat!("pennon-relay/", env!("CARGO_PKG_VERSION"));

pub struct Upstream {
    /// One for each URL.
    nodes: Vec<Admin>,
    authorization: Mutex<Option<HeaderValue>>,
    /// Read again when a node rejects the token.
    token_file: Option<PathBuf>,
    /// Counts the changes of node.
    turn: AtomicUsize,
}

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct UpstreamError {
    text: String,
    is_denied: bool,
    /// Whether a node may have acted on the request.
    pub may_have_arrived: bool,
}

impl Upstream {
    pub fn new(
        nodes: Vec<Admin>,
        token: Option<&str>,
        token_file: Option<PathBuf>,
    ) -> Result<Self, String> {
        let authorization = Mutex::new(token.map(bearer).transpose()?);
        match nodes.is_empty() {
            true => Err("at least one URL is required".into()),
            false => Ok(Self {
                nodes,
                authorization,
                token_file,
                turn: AtomicUsize::new(0),
            }),
        }
    }

    fn reread_token(&self) -> Result<(), String> {
        let Some(file) = &self.token_file else {
            return Ok(());
        };
        let text = crate::offload::in_place(|| pennon_client::read_text(file))
            .map_err(|why| why.to_string())?;
        let token = text.split_whitespace().next().ok_or("it is empty")?;
        *self
            .authorization
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(bearer(token)?);
        Ok(())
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
                _ if let Some(message) = why.proxy_message() => message.into(),
                true => "a node did not respond in time, or closed the connection".into(),
                false => why.to_string(),
            },
            is_denied: why.is_denied(),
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
            is_denied: false,
            may_have_arrived: false,
        };
        let body = serde_json::to_vec(request).map_err(|why| refused(why.to_string()))?;
        let mut headers = HeaderMap::from_iter(
            self.authorization
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone()
                .map(|value| (AUTHORIZATION, value)),
        );
        headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let turn = self.turn();
        let sent = self.forward(path, headers, body.into(), within).await;
        let (status, headers, body) = sent.map_err(|mut error| {
            if error.is_denied
                && let Err(why) = self.reread_token()
            {
                error
                    .text
                    .push_str(&format!("; the token file is unusable: {why}"));
            }
            error
        })?;
        if status.is_success() {
            return Ok(body);
        }
        self.leave(turn);
        let error = pennon_client::Error::of_response(status, &headers, &body);
        Err(refused(match status {
            StatusCode::NOT_FOUND if error.proxy_message().is_none() => {
                "the URL is not that of a Pennon node".into()
            }
            _ => error.to_string(),
        }))
    }
}

fn bearer(token: &str) -> Result<HeaderValue, &'static str> {
    let mut value = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|_| "the token has invalid characters")?;
    value.set_sensitive(true);
    Ok(value)
}
