//! A stale read warns once, unless the background task has reported this staleness. A known cause chooses the words.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::Duration;

use pennon_evaluator::Freshness;

use crate::platform::clock::Clock;
use crate::snapshot::held::ClientSnapshot;

/// How long a running task may take to report that flags have turned stale. Without it, a read would often come first.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);

const UNKNOWN_CAUSE: &str = "flags are stale: the client's background task has not run since they were fresh; look \
                             for a fork, a paused process, or a blocked runtime or event loop";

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

/// The task found the flags stale or missing, or a read has warned in its place. A client starts like this.
const REPORTED: u8 = 0;
/// The task last found the flags fresh.
const UNREPORTED: u8 = u8::MAX - 1;
/// A read has warned of a [`StopCause`].
const WARNED: u8 = u8::MAX;

/// Alternates between `REPORTED` and `UNREPORTED` while the client runs. Then it goes to a cause, and to `WARNED`.
/// It has no lock, so a forked process can use it.
#[derive(Debug, Default)]
pub(crate) struct StaleWarning(AtomicU8);

impl StaleWarning {
    /// Loads first, so that a call without an effect writes to no shared memory.
    fn change(&self, from: u8, to: u8) -> bool {
        self.0.load(Relaxed) == from && self.0.compare_exchange(from, to, Relaxed, Relaxed).is_ok()
    }

    pub(crate) fn note_report(&self, freshness: Freshness) {
        match freshness {
            Freshness::Fresh => self.change(REPORTED, UNREPORTED),
            Freshness::Stale => self.change(UNREPORTED, REPORTED),
        };
    }

    /// The first cause stands, because a close is followed by the end of the task and by a drop.
    pub(crate) fn note_stop(&self, cause: StopCause) {
        let stop = |state| matches!(state, REPORTED | UNREPORTED).then_some(cause as u8);
        let _ = self.0.fetch_update(Relaxed, Relaxed, stop);
    }

    /// Returns the warning to one caller. `held` is the client's snapshot, which is stale or missing.
    pub(crate) fn take(
        &self,
        held: Option<&ClientSnapshot>,
        clock: &dyn Clock,
    ) -> Option<&'static str> {
        match self.0.load(Relaxed) {
            REPORTED | WARNED => None,
            UNREPORTED => {
                let held = held?;
                let (age, _) = held.freshness(clock.now());
                let is_overdue = age > held.bound().saturating_add(REPORT_DELAY_MAX);
                (is_overdue && self.change(UNREPORTED, REPORTED)).then_some(UNKNOWN_CAUSE)
            }
            state => {
                let cause = StopCause::ALL.into_iter().find(|one| *one as u8 == state)?;
                self.change(state, WARNED).then(|| cause.warning())
            }
        }
    }
}
