//! A time of day that follows the median of the voters while the node's own is far from it. `cluster/clocks.rs` feeds it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::Clock;

/// A clock that is further than this from the median is not used.
pub const SKEW_MAX_MS: u64 = 30_000;
const CHECK_WAIT_MAX: Duration = Duration::from_secs(1);
const UNKNOWN: i64 = i64::MIN;

/// A node's clocks, with a time of day that is checked against the voters.
#[derive(Debug)]
pub struct AgreedClock {
    own: Arc<dyn Clock>,
    /// The median time of day at which the monotonic clock was zero, or `UNKNOWN`.
    origin_ms: AtomicI64,
    is_checked: watch::Sender<bool>,
}

impl AgreedClock {
    pub fn new(own: Arc<dyn Clock>) -> Self {
        Self {
            own,
            origin_ms: UNKNOWN.into(),
            is_checked: watch::Sender::default(),
        }
    }

    /// This node's own time of day, which it reports to its peers.
    pub fn own_ms(&self) -> u64 {
        self.own.unix_ms()
    }

    pub(crate) fn monotonic_ms(&self) -> i64 {
        self.own.monotonic().as_millis() as i64
    }

    fn skew_of(&self, unix_ms: u64) -> i64 {
        match self.origin_ms.load(Ordering::Relaxed) {
            UNKNOWN => 0,
            origin_ms => {
                (unix_ms as i64).saturating_sub(origin_ms.saturating_add(self.monotonic_ms()))
            }
        }
    }

    /// How far this node's own clock is ahead of the median.
    pub fn skew_ms(&self) -> i64 {
        self.skew_of(self.own_ms())
    }

    /// Sets the median time of day at which the monotonic clock was zero.
    pub(crate) fn set_origin(&self, origin_ms: Option<i64>) {
        self.origin_ms
            .store(origin_ms.unwrap_or(UNKNOWN), Ordering::Relaxed);
    }

    /// Whether the clock of a node with this origin can be used.
    pub(crate) fn agrees_with(&self, origin_ms: i64) -> bool {
        origin_ms.abs_diff(self.origin_ms.load(Ordering::Relaxed)) <= SKEW_MAX_MS
    }

    /// Notes that a majority of the voters has answered.
    pub(crate) fn set_checked(&self) {
        self.is_checked
            .send_if_modified(|is_checked| !std::mem::replace(is_checked, true));
    }

    pub(crate) fn is_checked(&self) -> bool {
        *self.is_checked.borrow()
    }

    /// Waits a moment for the first comparison with a majority. Without one, nothing is committed anyway.
    pub async fn checked(&self) {
        if !self.is_checked() {
            let _ = timeout(
                CHECK_WAIT_MAX,
                self.is_checked
                    .subscribe()
                    .wait_for(|is_checked| *is_checked),
            )
            .await;
        }
    }
}

impl Clock for AgreedClock {
    fn monotonic(&self) -> Duration {
        self.own.monotonic()
    }

    fn unix_ms(&self) -> u64 {
        let own_ms = self.own_ms();
        match self.skew_of(own_ms) {
            skew_ms if skew_ms.unsigned_abs() > SKEW_MAX_MS => {
                (own_ms as i64).saturating_sub(skew_ms).max(0) as u64
            }
            _ => own_ms,
        }
    }
}
