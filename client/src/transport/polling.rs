//! One poll: a plain request over a connection of its own, and its answer read.
//!
//! What must hold: what is asked for begins with what is held, and names its cluster, because a node of
//! another one has other versions and gives everything; an answer that does not name its cluster, its
//! staleness bound and its age (`Pennon-Staleness-Ms`, the node's own) is none; reading JSON does not
//! hold up the runtime.
//!
//! Left out: when to poll (`session/polls.rs`), what becomes of the answer (`session.rs`), receipts
//! (`receipts.rs`).

use http::StatusCode;
use pennon_client_core::response;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::wire::FRAME_LEN_MAX_DEFAULT;
use pennon_evaluator::wire::Visibility;

use crate::error::Error;
use crate::net::endpoint::Endpoint;
use crate::net::http1::{self, Connection, Outgoing};
use crate::net::refusal::{Refusal, refusal};
use crate::session::Polled;

/// What to ask for.
pub(crate) struct Poll {
    pub(crate) environment: EnvironmentKey,
    pub(crate) outgoing: Outgoing,
}

impl Poll {
    /// Asks, and waits for the answer.
    pub(crate) async fn ask(
        self,
        mut connection: Connection,
        endpoint: Endpoint,
        reporter: super::usage::SharedReporter,
    ) -> Result<(Polled, Option<Visibility>), Refusal> {
        let response = connection.send(&self.outgoing, &endpoint).await;
        let response = response.map_err(|e| Refusal::no_answer(e.into_error()))?;
        if !matches!(response.status(), StatusCode::OK | StatusCode::NOT_MODIFIED) {
            return Err(refusal(response, &self.outgoing, &endpoint).await);
        }
        let (head, body) = response.into_parts();
        reporter.learn(head.status, &head.headers);
        let at = |error: Error| Refusal::no_answer(error.at(&endpoint));
        if head.status == StatusCode::NOT_MODIFIED {
            return Ok((
                response::polled(&head.headers, None, &self.environment).map_err(at)?,
                None,
            ));
        }
        let text = http1::read_body(body, FRAME_LEN_MAX_DEFAULT as usize).await;
        let text = text.map_err(at)?;
        let reading = move || {
            let polled = response::polled(&head.headers, Some(&text), &self.environment)?;
            Ok((polled, response::visibility(Some(&text))?))
        };
        let polled = tokio::task::spawn_blocking(reading).await;
        polled.unwrap_or_else(|_| Err(Error::stopped())).map_err(at)
    }
}
