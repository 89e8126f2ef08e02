//! Time, handed in.
//!
//! Waiting is always `tokio::time`, which a simulation pauses. Two more readings are needed: a
//! monotonic one that runs while the machine is suspended, for ages (I5), and the time of day, for
//! the stamp a leader puts on its entries, for schedules and for expiry. No invariant rests on the latter.

pub mod agreed;

use std::fmt;
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};

/// A monotonic clock that keeps counting during suspend (I5).
#[cfg(not(target_vendor = "apple"))]
const SUSPEND_AWARE: ClockId = ClockId::Boottime;
/// On Apple systems `CLOCK_MONOTONIC` includes sleep, unlike on Linux.
#[cfg(target_vendor = "apple")]
const SUSPEND_AWARE: ClockId = ClockId::Monotonic;

/// The clocks of one node.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Time since some fixed moment; never runs backwards, runs during suspend.
    fn monotonic(&self) -> Duration;

    /// Milliseconds since 1970, as well as this machine knows.
    fn unix_ms(&self) -> u64;
}

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        let now = clock_gettime(SUSPEND_AWARE);
        Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32)
    }

    fn unix_ms(&self) -> u64 {
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, |since| since.as_millis() as u64)
    }
}

/// tokio's clock, which tests can pause; the time of day starts at a fixed moment.
#[derive(Clone, Copy, Debug)]
pub struct TokioClock {
    start: tokio::time::Instant,
}

impl TokioClock {
    /// The time of day at the start: 2026-01-01.
    const START_UNIX_MS: u64 = 1_767_225_600_000;

    /// Starts at the current tokio instant.
    pub fn start() -> Self {
        Self {
            start: tokio::time::Instant::now(),
        }
    }
}

impl Clock for TokioClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn unix_ms(&self) -> u64 {
        Self::START_UNIX_MS + self.start.elapsed().as_millis() as u64
    }
}
