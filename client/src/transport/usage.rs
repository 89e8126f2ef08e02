//! Sends the usage reports that the core's `Reporter` makes.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use pennon_client_core::reporter::{CLOSE_TIME_MAX, Delivery, Origin, Reporter, SEND_TIME_MAX};
use pennon_client_core::request::Requests;
use pennon_evaluator::wire::HEADER_USAGE;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::eval::flags::CountFlusher;
use crate::exposures::Recorder;
use crate::net::endpoint::{Connector, Endpoint};
use crate::net::http1::{Connection, NoAnswer, Outgoing};
use crate::net::refusal::refusal;
use crate::snapshot::held::ClientSnapshot;

/// Shared with the stream or poll in flight, whose response says what the node accepts.
#[derive(Clone, Default)]
pub(crate) struct SharedReporter(Arc<Mutex<Reporter>>);

impl SharedReporter {
    fn lock(&self) -> MutexGuard<'_, Reporter> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn learn(&self, status: StatusCode, response: &HeaderMap) {
        if !status.is_client_error() && !status.is_server_error() {
            self.lock().learn(response.get(HEADER_USAGE));
        }
    }
}

/// How many concurrent flushes share one report.
const FLUSHES_MAX: usize = 1_024;

/// Gives the outcome of a report, and whether a node rejected its token.
type Sending = Pin<Box<dyn Future<Output = (Delivery, bool)> + Send>>;

pub(crate) struct Usage {
    pub(super) origin: Origin,
    pub(super) reporter: SharedReporter,
    recorder: Arc<Recorder>,
    endpoints: Arc<[Endpoint]>,
    connector: Arc<dyn Connector>,
    sending: Option<Sending>,
    flush_requests: Option<mpsc::Receiver<oneshot::Sender<()>>>,
    /// The flushes that wait for the current reports.
    flushes: Vec<oneshot::Sender<()>>,
    is_flush_due: bool,
    /// Whether a node rejected the token of the last report.
    pub(super) denied: bool,
}

impl Usage {
    pub(crate) fn new(
        origin: Origin,
        recorder: Arc<Recorder>,
        endpoints: Arc<[Endpoint]>,
        connector: Arc<dyn Connector>,
    ) -> Usage {
        Usage {
            origin,
            reporter: SharedReporter::default(),
            recorder,
            endpoints,
            connector,
            sending: None,
            flush_requests: None,
            flushes: Vec::new(),
            is_flush_due: false,
            denied: false,
        }
    }

    pub(crate) fn flusher(&mut self) -> CountFlusher {
        let (sender, receiver) = mpsc::channel(FLUSHES_MAX);
        self.flush_requests = Some(receiver);
        CountFlusher(sender)
    }

    /// Starts a report if one is due.
    pub(super) fn report(
        &mut self,
        requests: Requests<'_>,
        endpoint: usize,
        held: Option<&ClientSnapshot>,
        now: Duration,
    ) {
        self.reporter.lock().tick(self.recorder.counts(), held, now);
        if std::mem::take(&mut self.is_flush_due) {
            self.reporter.lock().flush_all(self.recorder.counts(), held);
        }
        self.start(requests, endpoint);
        if !self.is_sending() {
            self.flushes.clear();
        }
    }

    pub(super) fn wake_at(&self) -> Option<Duration> {
        self.reporter.lock().wake_at()
    }

    fn start(&mut self, requests: Requests<'_>, endpoint: usize) {
        let Some((offset, request)) = self.reporter.lock().next(requests) else {
            return;
        };
        let endpoint = self.endpoints[(endpoint + offset) % self.endpoints.len()].clone();
        let request = self.origin.add_to(request);
        self.sending = Some(Box::pin(send(
            Arc::clone(&self.connector),
            endpoint,
            request,
        )));
    }

    fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    /// Waits for the report in flight, or else for a flush. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) {
        if self.is_sending() {
            return self.sent().await;
        }
        let Some(requests) = &mut self.flush_requests else {
            return std::future::pending().await;
        };
        // The channel stays open, because the driver owns its sender.
        requests.recv_many(&mut self.flushes, FLUSHES_MAX).await;
        self.is_flush_due = true;
    }

    /// Waits for the report in flight. Dropping the future loses nothing.
    async fn sent(&mut self) {
        if let Some(sending) = &mut self.sending {
            let (delivery, denied) = sending.await;
            self.reporter.lock().settle(delivery);
            self.denied = denied;
            self.sending = None;
        }
    }

    /// Sends the remaining counts and the goodbye.
    pub(super) async fn close(
        mut self,
        requests: Requests<'_>,
        endpoint: usize,
        held: Option<&ClientSnapshot>,
    ) {
        let endpoints = self.endpoints.len();
        self.reporter
            .lock()
            .close(self.recorder.counts(), held, endpoints);
        let sending = async {
            self.start(requests, endpoint);
            while self.is_sending() {
                self.sent().await;
                self.start(requests, endpoint);
            }
        };
        // Without a goodbye, nodes list the client as probably exited.
        let _ = timeout(CLOSE_TIME_MAX, sending).await;
    }

    /// In a forked process, the counts and the goodbye are the parent's.
    pub(super) fn forget(&mut self) {
        self.sending = None;
        self.reporter.lock().forget(self.recorder.counts());
    }
}

async fn send(
    connector: Arc<dyn Connector>,
    endpoint: Endpoint,
    request: Outgoing,
) -> (Delivery, bool) {
    let deadline = Instant::now() + SEND_TIME_MAX;
    let Ok(Ok(mut connection)) =
        timeout_at(deadline, Connection::open(&*connector, &endpoint)).await
    else {
        return (Delivery::NotCounted, false);
    };
    let exchange = async {
        match connection.send(&request, &endpoint).await {
            Ok(response) if response.status().is_success() => (Delivery::Counted, false),
            Ok(response) => {
                let error = refusal(response, &request, &endpoint).await.error;
                (Delivery::of_error(&error), error.is_denied())
            }
            Err(NoAnswer::NotSent(_)) => (Delivery::NotCounted, false),
            Err(NoAnswer::Lost(_)) => (Delivery::Uncertain, false),
        }
    };
    timeout_at(deadline, exchange)
        .await
        .unwrap_or((Delivery::Uncertain, false))
}
