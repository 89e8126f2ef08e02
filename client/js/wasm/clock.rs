//! The times that JavaScript passed with the current call.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use pennon_client_core::platform::clock::Clock;

thread_local! {
    static TIMES: Cell<(f64, f64)> = const { Cell::new((0.0, 0.0)) };
}

pub(crate) fn set(now_ms: f64, unix_ms: f64) {
    TIMES.set((now_ms, unix_ms));
}

pub(crate) fn from_ms(ms: f64) -> Duration {
    Duration::from_nanos((ms * 1e6) as u64)
}

pub(crate) fn to_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[derive(Debug)]
pub(crate) struct HostClock;

impl Clock for HostClock {
    fn now(&self) -> Duration {
        from_ms(TIMES.get().0)
    }

    fn time_of_day(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(TIMES.get().1 as u64))
    }
}
