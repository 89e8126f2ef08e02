//! Collects the keys that `Snapshot::take_used_flags` gives. It is released API, which Pennon's clients no longer use.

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
    /// What the early reports have named. Each report opens a connection, so they do not repeat it.
    reported: BTreeSet<String>,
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

    /// Takes the flags to report; empty if no report is due. `Duration::MAX` takes all, for the last report.
    pub fn take(&mut self, now: Duration) -> Vec<String> {
        if now < self.due {
            return Vec::new();
        }
        self.interval = (self.interval * 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        self.due = now.saturating_add(self.interval);
        self.collect();
        if self.interval == INTERVAL_MAX || now == Duration::MAX {
            self.reported.clear();
            return Vec::from_iter(std::mem::take(&mut self.unsent));
        }
        let is_new = |flag: &String| self.reported.insert(flag.clone());
        self.unsent.extract_if(.., is_new).collect()
    }

    /// Keeps the flags of a failed report for the next one.
    pub fn put_back(&mut self, flags: Vec<String>) {
        for flag in flags {
            self.reported.remove(&flag);
            self.unsent.insert(flag);
        }
    }
}
