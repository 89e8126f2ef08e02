//! Reads error responses.

use http::Response;
use hyper::body::Incoming;
pub(crate) use pennon_client_core::response::Refusal;

use crate::net::endpoint::Endpoint;
use crate::net::http1::{self, Outgoing, PROBLEM_LEN_MAX};

/// Reads an error response.
pub(crate) async fn refusal(
    response: Response<Incoming>,
    outgoing: &Outgoing,
    endpoint: &Endpoint,
) -> Refusal {
    let (head, body) = response.into_parts();
    // Without its document a refusal still has its status.
    let body = http1::read_body(body, PROBLEM_LEN_MAX).await;
    let body = body.unwrap_or_default();
    let mut refusal = Refusal::read(head.status, &head.headers, &body, &outgoing.path);
    refusal.error = refusal.error.at(endpoint);
    refusal
}
