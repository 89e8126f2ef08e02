//! Why events are lost, and the rate-limited warning about it.

use std::time::Duration;

use super::Recorder;

/// The least time between two warnings.
const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    Full,
    Invalid,
    Closed,
    Rejected,
    Undelivered,
}

/// Lost events, indexed by [`Loss`].
pub(super) type Losses<T = u64> = [T; Loss::ALL.len()];

impl Loss {
    const ALL: [Loss; 5] = [
        Loss::Full,
        Loss::Invalid,
        Loss::Closed,
        Loss::Rejected,
        Loss::Undelivered,
    ];

    fn explanation(self) -> &'static str {
        match self {
            Loss::Full => "did not fit in the queue (raise the exposure capacity)",
            Loss::Invalid => "had an invalid subject key, metric or value",
            Loss::Closed => "were not sent before the client stopped",
            Loss::Rejected => "were rejected by a node",
            Loss::Undelivered => "were not accepted by any node",
        }
    }
}

/// Remembers which losses were logged.
#[derive(Debug, Default)]
pub struct LossLog {
    logged: Losses,
    quiet_until: Duration,
}

impl LossLog {
    /// Returns a warning about the losses since the last one, if it is due. `Duration::MAX` ignores the rate limit.
    pub fn warning(&mut self, recorder: &Recorder, now: Duration) -> Option<String> {
        let losses = recorder.losses();
        if losses == self.logged || now < self.quiet_until {
            return None;
        }
        if now != Duration::MAX {
            self.quiet_until = now.saturating_add(INTERVAL);
        }
        let before = std::mem::replace(&mut self.logged, losses);
        let mut total = 0;
        let mut causes = Vec::new();
        for loss in Loss::ALL {
            let count = losses[loss as usize].saturating_sub(before[loss as usize]);
            if count > 0 {
                total += count;
                causes.push(format!("{count} {}", loss.explanation()));
            }
        }
        let causes = causes.join("; ");
        Some(format!("dropped {total} exposures or outcomes: {causes}"))
    }
}
