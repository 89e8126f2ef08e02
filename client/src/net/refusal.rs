//! Failed requests, with the retry delay that the node asked for.

use std::time::Duration;

use http::Response;
use http::header::RETRY_AFTER;
use hyper::body::Incoming;

use crate::error::Error;
use crate::net::endpoint::Endpoint;
use crate::net::http1::{self, Outgoing, PROBLEM_LEN_MAX};

/// A request that was rejected or got no response.
pub(crate) struct Refusal {
    pub(crate) error: Error,
    pub(crate) retry_after: Option<Duration>,
}

impl Refusal {
    pub(crate) fn no_answer(error: Error) -> Refusal {
        Refusal {
            error,
            retry_after: None,
        }
    }
}

/// Reads an error response.
pub(crate) async fn refusal(
    response: Response<Incoming>,
    outgoing: &Outgoing,
    endpoint: &Endpoint,
) -> Refusal {
    let (head, body) = response.into_parts();
    let retry_after = head.headers.get(RETRY_AFTER);
    let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
    // Without its document a refusal still has its status.
    let body = http1::read_body(body, PROBLEM_LEN_MAX).await;
    let version = http1::version_of(&head.headers);
    let error = Error::refused(head.status, version, &body.unwrap_or_default());
    let path = outgoing.path.split('?').next().unwrap_or_default();
    Refusal {
        error: error.during(path).at(endpoint),
        retry_after: seconds.map(Duration::from_secs),
    }
}
