//! Reports which flags were evaluated: soon after the start, then every minute, and at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use pennon_client_core::usage::UsedFlags;
use pennon_evaluator::wire::HEADER_USAGE;

use super::Driver;
use crate::net::http1::Connection;

const SEND_MAX: Duration = Duration::from_secs(3);

/// Whether the node that answered last accepts reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepted(Arc<AtomicBool>);

impl Accepted {
    pub(crate) fn learn(&self, response: &HeaderMap) {
        self.0
            .store(response.contains_key(HEADER_USAGE), Ordering::Relaxed);
    }
}

type Sending = std::pin::Pin<Box<dyn Future<Output = Result<(), Unsent>> + Send>>;

#[derive(Default)]
pub(crate) struct Usage {
    pub(super) accepted: Accepted,
    pub(super) flags: UsedFlags,
    sending: Option<Sending>,
    /// Whether a node rejected the token of the last report.
    pub(super) denied: bool,
}

struct Unsent {
    flags: Vec<String>,
    denied: bool,
}

impl Usage {
    pub(super) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    /// Waits for the report in flight. Dropping the future loses nothing.
    pub(super) async fn sent(&mut self) {
        if let Some(sending) = &mut self.sending
            && let Err(unsent) = sending.await
        {
            self.flags.put_back(unsent.flags);
            self.denied = unsent.denied;
        }
        self.sending = None;
    }
}

impl Driver {
    /// Starts a report if one is due.
    pub(super) fn report_usage(&mut self, now: Duration) {
        let usage = &mut self.usage;
        if usage.is_sending() || !usage.accepted.0.load(Ordering::Relaxed) {
            return;
        }
        let flags = usage.flags.take(now);
        let endpoint = self.shared.endpoints.get(self.session.endpoint());
        let Some(endpoint) = endpoint.filter(|_| !flags.is_empty()).cloned() else {
            return;
        };
        let (requests, connector) = (self.requests().usage(&flags), self.connector.clone());
        self.usage.sending = Some(Box::pin(async move {
            let send = async {
                for request in requests {
                    let mut connection = Connection::open(&*connector, &endpoint).await.ok()?;
                    let status = connection.send(&request, &endpoint).await.ok()?.status();
                    if !status.is_success() {
                        return Some(status);
                    }
                }
                Some(StatusCode::OK)
            };
            let status = tokio::time::timeout(SEND_MAX, send).await.ok().flatten();
            let denied = matches!(
                status,
                Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            );
            match status {
                Some(StatusCode::OK) => Ok(()),
                _ => Err(Unsent { flags, denied }),
            }
        }));
    }
}
