//! The time limits of an HTTP/1.1 connection outside its requests. hyper has only one for both a head and the wait before it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{HEAD_MAX, IDLE_MAX, Place};

/// A connection in use keeps its place over a shorter pause.
const IDLE_MIN: Duration = Duration::from_secs(1);

pub(super) struct Requests {
    /// Counts each beginning and each end, so it is odd during a request.
    events: AtomicU64,
    /// Whether bytes have arrived since the last response.
    has_read: Arc<AtomicBool>,
}

/// The request ends when this is dropped.
pub(super) struct OpenRequest(Arc<Requests>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.events.fetch_add(1, Relaxed);
        self.0.has_read.store(false, Relaxed);
    }
}

impl Requests {
    pub(super) fn new(has_read: Arc<AtomicBool>) -> Arc<Self> {
        has_read.store(true, Relaxed);
        Arc::new(Self {
            events: AtomicU64::new(0),
            has_read,
        })
    }

    pub(super) fn begin(self: &Arc<Self>) -> OpenRequest {
        self.events.fetch_add(1, Relaxed);
        OpenRequest(self.clone())
    }

    /// Returns when the connection must end. Nothing wakes it for a request, so the connection's task must poll it
    /// after the connection.
    pub(super) async fn expired(&self, place: &Arc<Place>) {
        let mut timer = pin!(sleep(HEAD_MAX));
        let mut seen = (0, true);
        let mut idle = None;
        poll_fn(|context| {
            let events = self.events.load(Relaxed);
            let has_head_begun = self.has_read.load(Relaxed);
            if events % 2 == 1 {
                idle = None;
                return Poll::Pending;
            }
            if seen != (events, has_head_begun) {
                seen = (events, has_head_begun);
                idle = None;
                timer
                    .as_mut()
                    .reset(Instant::now() + if has_head_begun { HEAD_MAX } else { IDLE_MIN });
            }
            if !has_head_begun && idle.is_none() && timer.as_mut().poll(context).is_ready() {
                idle = Some(place.mark_idle());
                timer.as_mut().reset(Instant::now() + IDLE_MAX - IDLE_MIN);
            }
            timer.as_mut().poll(context)
        })
        .await;
    }
}

/// A response body that keeps its request open.
pub(super) struct Responding {
    pub(super) body: axum::body::Body,
    pub(super) _request: OpenRequest,
}

impl http_body::Body for Responding {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}
