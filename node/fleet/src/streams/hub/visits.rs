//! How long a client may stay at a node that lags (I16). Pure.
//!
//! In an outage the node sends all its clients away less and less often. A client that arrives meanwhile has not looked
//! elsewhere yet, so its own intervals begin as short as theirs did.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::protocol::clients::ClientKey;

/// The time between two dismissals, at first and at most.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Clients that have nowhere else to go come back. This keeps them to 500 connections a second.
const INTERVAL_PER_STREAM: Duration = Duration::from_millis(2);

/// Further clients leave only when all are sent away.
const CLIENTS_MAX: usize = 100_000;

/// The time until the next dismissal, after so many that have led to nothing better.
pub fn dismissal_interval(streams: u64, in_vain: u32) -> Duration {
    let first = INTERVAL_MIN.max(INTERVAL_PER_STREAM.mul_f64(streams as f64));
    INTERVAL_MAX.min(first.saturating_mul(2u32.saturating_pow(in_vain)))
}

/// How many streams each client has opened during one lag.
#[derive(Default)]
pub(super) struct Visits(BTreeMap<ClientKey, u32>);

impl Visits {
    /// Counts a new stream, and returns how long it may stay. `None` leaves it to the next dismissal of all.
    pub(super) fn begin(&mut self, client: &ClientKey, streams: u64) -> Option<Duration> {
        if self.0.len() >= CLIENTS_MAX && !self.0.contains_key(client) {
            return None;
        }
        let earlier = self.0.entry(client.clone()).or_default();
        let stay = dismissal_interval(streams, *earlier);
        *earlier = earlier.saturating_add(1);
        if stay == INTERVAL_MAX {
            return None;
        }
        Some(stay)
    }
}
