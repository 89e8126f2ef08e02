//! Reads the event store in the background, so that damage is found while other nodes still have the events.

use std::time::Duration;

use pennon_raft_store::exposures::Verified;
use tokio::time::Instant;

use super::sharing::Sharing;

/// Between two steps. A step reads 4 MiB, so a gibibyte takes 43 minutes.
const STEP_PAUSE: Duration = Duration::from_secs(10);
/// Before each pass. Opening the store has read all of it.
const PASS_PAUSE: Duration = Duration::from_secs(60);

/// Where and when the next step reads.
pub(super) struct Scrub {
    from: Verified,
    due: Instant,
}

impl Scrub {
    pub(super) fn new() -> Self {
        Self {
            from: Verified::default(),
            due: Instant::now() + PASS_PAUSE,
        }
    }

    /// Takes a step if one is due. The store remembers the damage that a read finds, for the node's health and for mending.
    pub(super) async fn step(&mut self, sharing: &Sharing) {
        if Instant::now() < self.due {
            return;
        }
        let from = self.from;
        let next = sharing.with_store(move |store| store.verify(from).ok()?);
        *self = match next.await {
            Some(from) => Self {
                from,
                due: Instant::now() + STEP_PAUSE,
            },
            None => Self::new(),
        };
    }
}
