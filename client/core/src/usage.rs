//! Collects the flags that were evaluated. Reports are due every minute; in the first one, new flags are reported sooner.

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

#[cfg(test)]
mod tests {
    use pennon_evaluator::Subject;

    use super::*;
    use crate::testing::{Flag, State};

    fn following() -> (UsedFlags, impl Fn(&str)) {
        let mut state = State::default();
        for key in ["a", "b"] {
            let flag = Flag {
                value: Some(true.into()),
                ..Flag::default()
            };
            state.flags.insert(key.parse().unwrap(), flag);
        }
        let (snapshot, mut used) = (state.load().unwrap(), UsedFlags::default());
        used.follow(&snapshot, 1);
        (used, move |flag: &str| {
            snapshot.decide(flag, &Subject::new("ada"));
        })
    }

    #[test]
    fn early_reports_name_only_new_flags() {
        let ((mut used, evaluate), mut reports) = (following(), Vec::new());
        for second in 0..130 {
            evaluate(if second == 5 { "b" } else { "a" });
            let flags = used.take(Duration::from_secs(second));
            reports.extend((!flags.is_empty()).then(|| format!("{second}: {}", flags.concat())));
        }
        assert_eq!(reports, ["0: a", "7: b", "63: a", "123: a"]);
    }

    #[test]
    fn a_failed_report_is_repeated_and_the_last_one_holds_nothing_back() {
        let (mut used, evaluate) = following();
        evaluate("a");
        let failed = used.take(Duration::ZERO);
        used.put_back(failed);
        assert_eq!(used.take(Duration::from_secs(1)), ["a"]);
        evaluate("a");
        assert!(used.take(Duration::from_secs(3)).is_empty());
        assert_eq!(used.take(Duration::MAX), ["a"]);
    }
}
