//! How many exposures a node takes. PURE.

use std::time::Duration;

/// What may come at once after a pause: what is taken in so long.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// Lets so many through a second. They are counted after they were let in, because only then somebody knows how
/// many they were; who comes next waits for that.
#[derive(Debug)]
pub struct Rate {
    each: Duration,
    /// The moment by which everything let in so far has had its time.
    busy_until: Duration,
}

impl Rate {
    pub fn new(per_second: u32) -> Self {
        Self {
            each: Duration::from_secs(1) / per_second.max(1),
            busy_until: Duration::ZERO,
        }
    }

    /// Whether more may come; if not, after how long.
    pub fn admit(&self, now: Duration) -> Result<(), Duration> {
        match self.busy_until.saturating_sub(now + AHEAD_MAX) {
            Duration::ZERO => Ok(()),
            wait => Err(wait),
        }
    }

    /// Counts what was let in.
    pub fn count(&mut self, events: usize, now: Duration) {
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        self.busy_until = self.busy_until.max(now) + self.each * events;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Live,
    /// It can wait, and would take any rate that it gets.
    Import,
}

/// The rate of an environment. Imports get what live uploads leave of it.
#[derive(Debug)]
pub struct Rates {
    live: Rate,
    all: Rate,
}

impl Rates {
    pub fn new(per_second: u32) -> Self {
        Self {
            live: Rate::new(per_second),
            all: Rate::new(per_second),
        }
    }

    pub fn admit(&self, traffic: Traffic, now: Duration) -> Result<(), Duration> {
        match traffic {
            Traffic::Live => self.live.admit(now),
            Traffic::Import => self.all.admit(now),
        }
    }

    pub fn count(&mut self, traffic: Traffic, events: usize, now: Duration) {
        self.all.count(events, now);
        if traffic == Traffic::Live {
            self.live.count(events, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_gets_only_what_live_uploads_leave() {
        let mut rates = Rates::new(1_000);
        let mut imported = 0;
        for now in (0..100_000).step_by(10).map(Duration::from_millis) {
            if rates.admit(Traffic::Import, now).is_ok() {
                rates.count(Traffic::Import, 1_000, now);
                imported += 1_000;
            }
            assert_eq!(rates.admit(Traffic::Live, now), Ok(()));
            rates.count(Traffic::Live, 6, now);
        }
        assert!((39_000..=42_000).contains(&imported), "{imported}");
    }

    #[test]
    fn what_gets_through_is_what_was_said() {
        let mut rate = Rate::new(1_000);
        let (mut taken, mut refused) = (0, 0);
        // Fifty times as much as is allowed, for ten seconds.
        for ms in (0..10_000).step_by(10) {
            let now = Duration::from_millis(ms);
            match rate.admit(now) {
                Ok(()) => {
                    rate.count(500, now);
                    taken += 500;
                }
                Err(wait) => {
                    assert!(wait <= Duration::from_millis(500));
                    assert_eq!(rate.admit(now + wait), Ok(()));
                    refused += 1;
                }
            }
        }
        assert!((10_000..=11_500).contains(&taken), "{taken}");
        assert!(refused > 900);
    }
}
