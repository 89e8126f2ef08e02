//! The events that a relay has taken from callers who cannot wait or retry. They are only in memory.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::{HeaderMap, HeaderValue, StatusCode};
use pennon_client::api::ExposuresTaken;
use pennon_cluster::peer::upstream::Upstream;
use pennon_editing::limits::EVENTS_MAX;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

const QUEUE_BYTES_MAX: usize = 64 << 20;
const BATCH_BYTES_MAX: usize = 256 << 10;
const ATTEMPT_MAX: Duration = Duration::from_secs(8);
const GATHER_TIME: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Events are sent with their caller's token, so that the cluster checks them like any others.
#[derive(Clone, PartialEq)]
pub(crate) struct Destination {
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
}

#[derive(Clone)]
struct QueuedBatch {
    destination: Destination,
    /// JSON objects with commas between them.
    events: String,
    count: usize,
    /// When it was first sent. From then on it takes no more events.
    sent_at: Option<Instant>,
}

pub(crate) struct QueueFull;

pub(crate) struct ReportQueue {
    upstream: Arc<Upstream>,
    batches: Mutex<VecDeque<QueuedBatch>>,
    queued: Notify,
    sending: tokio::sync::Mutex<()>,
}

impl ReportQueue {
    pub(crate) fn new(upstream: Arc<Upstream>) -> Self {
        Self {
            upstream,
            batches: Mutex::default(),
            queued: Notify::new(),
            sending: tokio::sync::Mutex::default(),
        }
    }

    fn batches(&self) -> MutexGuard<'_, VecDeque<QueuedBatch>> {
        self.batches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.batches().iter().map(|batch| batch.count).sum()
    }

    /// Takes all of a report's events, or none.
    pub(crate) fn push(
        &self,
        destination: Destination,
        events: &[String],
    ) -> Result<(), QueueFull> {
        if events.is_empty() {
            return Ok(());
        }
        let count = events.len();
        let events = events.join(",");
        let mut batches = self.batches();
        if events.len()
            + batches
                .iter()
                .map(|batch| batch.events.len())
                .sum::<usize>()
            > QUEUE_BYTES_MAX
        {
            return Err(QueueFull);
        }
        let last = batches
            .iter_mut()
            .rfind(|batch| batch.destination == destination);
        match last {
            Some(batch)
                if batch.sent_at.is_none()
                    && batch.count + count <= EVENTS_MAX
                    && batch.events.len() + events.len() <= BATCH_BYTES_MAX =>
            {
                batch.events.extend([",", &events]);
                batch.count += count;
            }
            _ => batches.push_back(QueuedBatch {
                destination,
                events,
                count,
                sent_at: None,
            }),
        }
        self.queued.notify_one();
        Ok(())
    }

    pub(crate) async fn run(&self) {
        loop {
            self.queued.notified().await;
            sleep(GATHER_TIME).await;
            self.flush().await;
        }
    }

    /// Returns once the queue is empty. Cancelling it loses nothing.
    pub(crate) async fn flush(&self) {
        let _turn = self.sending.lock().await;
        while let Some(batch) = self.begin_attempt() {
            if self.send(batch).await {
                self.batches().pop_front();
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// The oldest batch, as it was before this attempt.
    fn begin_attempt(&self) -> Option<QueuedBatch> {
        let mut batches = self.batches();
        let first = batches.front_mut()?;
        let batch = first.clone();
        first.sent_at.get_or_insert_with(Instant::now);
        Some(batch)
    }

    /// Whether the answer is final. The follower logs why the cluster cannot be reached.
    async fn send(
        &self,
        QueuedBatch {
            destination,
            events,
            count,
            sent_at,
        }: QueuedBatch,
    ) -> bool {
        let Destination { path, mut headers } = destination;
        if let Some(first) = sent_at
            && let Ok(tried) = HeaderValue::try_from(format!("{}ms", first.elapsed().as_millis()))
        {
            headers.insert("pennon-tried-for", tried);
        }
        let body = format!("{{\"events\":[{events}]}}");
        let Ok((status, _, body)) = self
            .upstream
            .forward(&path, headers, body.into(), ATTEMPT_MAX)
            .await
        else {
            return false;
        };
        if status.is_client_error()
            && ![StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT].contains(&status)
        {
            tracing::warn!(count, path, why = %String::from_utf8_lossy(&body), "the cluster refused queued events");
            return true;
        }
        let (true, Ok(taken)) = (
            status.is_success(),
            serde_json::from_slice::<ExposuresTaken>(&body),
        ) else {
            return false;
        };
        for result in taken.results.iter().filter(|result| result.code.is_some()) {
            tracing::warn!(
                id = result.id,
                path,
                why = result.detail,
                "the cluster rejected a queued event"
            );
        }
        true
    }
}
