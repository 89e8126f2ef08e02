//! Reports which flags were evaluated: soon after the start, then every minute, and at the end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use pennon_evaluator::Snapshot;
use pennon_evaluator::wire::HEADER_USAGE;

use super::Driver;
use crate::net::http1::{self, Connection, Outgoing};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
const SEND_MAX: Duration = Duration::from_secs(3);
/// So many of the longest keys fit into a request.
const FLAGS_MAX: usize = 4_000;

/// Whether the node that answered last accepts reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepted(Arc<AtomicBool>);

impl Accepted {
    pub(crate) fn learn(&self, response: &HeaderMap) {
        self.0
            .store(response.contains_key(HEADER_USAGE), Ordering::Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Usage {
    pub(super) accepted: Accepted,
    /// The current snapshot, and how many full snapshots had arrived by then.
    current: Option<(Snapshot, u64)>,
    unsent: BTreeSet<String>,
    /// Gives the flags that could not be sent.
    sending: Option<std::pin::Pin<Box<dyn Future<Output = Vec<String>> + Send>>>,
    due: Duration,
    interval: Duration,
}

impl Usage {
    fn collect(&mut self) {
        self.unsent.extend(
            self.current
                .iter()
                .flat_map(|(snapshot, _)| snapshot.take_used_flags())
                .map(Into::into),
        );
    }

    pub(super) fn follow(&mut self, snapshot: &Snapshot, full_snapshots: u64) {
        if self
            .current
            .as_ref()
            .is_some_and(|(_, before)| *before != full_snapshots)
        {
            self.collect();
        }
        self.current = Some((snapshot.clone(), full_snapshots));
    }

    pub(super) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    /// Waits for the report in flight. Dropping the future loses nothing.
    pub(super) async fn sent(&mut self) {
        if let Some(sending) = &mut self.sending {
            let failed = sending.await;
            self.unsent.extend(failed);
        }
        self.sending = None;
    }
}

impl Driver {
    /// Starts a report if one is due.
    pub(super) fn report_usage(&mut self, now: Duration) {
        let usage = &mut self.usage;
        if now < usage.due || usage.is_sending() || !usage.accepted.0.load(Ordering::Relaxed) {
            return;
        }
        usage.interval = (usage.interval * 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        usage.due = now.saturating_add(usage.interval);
        usage.collect();
        let Some(endpoint) = self
            .shared
            .endpoints
            .get(self.session.endpoint())
            .filter(|_| !usage.unsent.is_empty())
            .cloned()
        else {
            return;
        };
        let (flags, connector) = (
            Vec::from_iter(std::mem::take(&mut usage.unsent)),
            self.connector.clone(),
        );
        let (path, mut headers) = (
            format!(
                "/v1/environments/{}/usage",
                http1::segment(&self.environment)
            ),
            http1::headers(self.token.as_ref()),
        );
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        usage.sending = Some(Box::pin(async move {
            let send = async {
                for flags in flags.chunks(FLAGS_MAX) {
                    let request = Outgoing {
                        method: Method::POST,
                        path: path.clone(),
                        headers: headers.clone(),
                        body: serde_json::json!({"flags": flags}).to_string().into(),
                    };
                    let mut connection = Connection::open(&*connector, &endpoint).await.ok()?;
                    connection
                        .send(&request, &endpoint)
                        .await
                        .ok()
                        .filter(|response| response.status().is_success())?;
                }
                Some(())
            };
            if tokio::time::timeout(SEND_MAX, send).await == Ok(Some(())) {
                Vec::new()
            } else {
                flags
            }
        }));
    }
}
