//! How long kill switches have waited at the Writer. The voters judge their leader by that (I16).

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// When each kill switch arrived whose caller still waits, oldest first.
#[derive(Debug, Default)]
pub(super) struct Waits(Mutex<Vec<Instant>>);

/// One wait, until it is dropped.
pub(super) struct Wait<'a> {
    waits: &'a Waits,
    since: Instant,
}

impl Waits {
    fn lock(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self) -> Wait<'_> {
        let mut all = self.lock();
        let since = Instant::now();
        all.push(since);
        Wait { waits: self, since }
    }

    pub(super) fn longest(&self) -> Duration {
        self.lock().first().map_or(Duration::ZERO, Instant::elapsed)
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let mut all = self.waits.lock();
        if let Some(place) = all.iter().position(|since| *since == self.since) {
            all.remove(place);
        }
    }
}
