//! Collects the flags that were evaluated. Reports are due soon after the start, then every minute.

use std::collections::BTreeSet;
use std::time::Duration;

use pennon_evaluator::Snapshot;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct UsedFlags {
    /// The current snapshot, and how many full snapshots had arrived by then.
    current: Option<(Snapshot, u64)>,
    unsent: BTreeSet<String>,
    due: Duration,
    interval: Duration,
}

impl UsedFlags {
    fn collect(&mut self) {
        self.unsent.extend(
            self.current
                .iter()
                .flat_map(|(snapshot, _)| snapshot.take_used_flags())
                .map(Into::into),
        );
    }

    pub fn follow(&mut self, snapshot: &Snapshot, full_snapshots: u64) {
        if self
            .current
            .as_ref()
            .is_some_and(|(_, before)| *before != full_snapshots)
        {
            self.collect();
        }
        self.current = Some((snapshot.clone(), full_snapshots));
    }

    /// Takes the flags to report; empty if no report is due.
    pub fn take(&mut self, now: Duration) -> Vec<String> {
        if now < self.due {
            return Vec::new();
        }
        self.interval = (self.interval * 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.due = now.saturating_add(self.interval);
        self.collect();
        Vec::from_iter(std::mem::take(&mut self.unsent))
    }

    /// Keeps the flags of a failed report for the next one.
    pub fn put_back(&mut self, flags: Vec<String>) {
        self.unsent.extend(flags);
    }
}
