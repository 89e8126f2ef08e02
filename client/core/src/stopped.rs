//! The warning of a client that has stopped. Its background task can no longer report that flags are stale, so a read does.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// Why a client gets no more updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    Closed = 1,
    Dropped,
    BlockingClientDropped,
    TaskEnded,
}

impl StopCause {
    const ALL: [StopCause; 4] = [
        StopCause::Closed,
        StopCause::Dropped,
        StopCause::BlockingClientDropped,
        StopCause::TaskEnded,
    ];

    fn warning(self) -> &'static str {
        match self {
            StopCause::Closed => {
                "flags are stale: the client was closed and gets no updates; close it only after its last read"
            }
            StopCause::Dropped => {
                "flags are stale: the client was dropped and gets no updates; keep the Client, and pin it for each request"
            }
            StopCause::BlockingClientDropped => {
                "flags are stale: the BlockingClient was dropped and gets no updates; its clones do not keep it \
                 running, so keep it, or share it in an Arc"
            }
            StopCause::TaskEnded => {
                "flags are stale: the client gets no updates, probably because its Tokio runtime ended; keep the \
                 runtime alive, or use connect_blocking"
            }
        }
    }
}

const RUNNING: u8 = 0;
const WARNED: u8 = u8::MAX;

/// Goes from `RUNNING` to a cause, and then to `WARNED`. It has no lock, so a forked process can use it.
#[derive(Debug, Default)]
pub(crate) struct StopWarning(AtomicU8);

impl StopWarning {
    /// The first cause stands, because a close is followed by the end of the task and by a drop.
    pub(crate) fn arm(&self, cause: StopCause) {
        let _ = self
            .0
            .compare_exchange(RUNNING, cause as u8, Relaxed, Relaxed);
    }

    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        !matches!(self.0.load(Relaxed), RUNNING | WARNED)
    }

    /// Returns the warning to one caller.
    pub(crate) fn take(&self) -> Option<&'static str> {
        // Loads first, so that the reads of all threads during an outage write to no shared memory.
        if !self.is_due() {
            return None;
        }
        let state = self.0.swap(WARNED, Relaxed);
        let cause = StopCause::ALL.into_iter().find(|one| *one as u8 == state);
        cause.map(StopCause::warning)
    }
}
