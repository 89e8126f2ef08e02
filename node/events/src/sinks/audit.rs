//! Compares a ClickHouse table with what was delivered to it, and has missing rows sent again. It does no IO.
//!
//! A table can lose acknowledged rows: it is dropped or restored, or the address moves to a server that does not share it.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_analysis::sums::DAY_MS;
use pennon_raft_store::exposures::{Checkpoint, Cursor};

use super::counts::Counts;
use super::expected::Expected;
use super::ledger::Ledger;
use super::slot::{RowCounts, Rows, Slot};

/// The bounds of the pause between two resends, which doubles. Servers that share no table would cause them for ever.
const RESEND_PAUSE_MIN_MS: u64 = 30_000;
const RESEND_PAUSE_MAX_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Complete,
    /// Rows were missing, but a replica may only have been behind.
    Suspect,
    /// Every retained event was sent, so rows that are still missing were probably evicted.
    Resent,
}

#[derive(Default)]
pub(super) struct Audit {
    stage: Stage,
    due_ms: u64,
    resend_from_ms: u64,
    resend_pause_ms: u64,
    /// What the table had at the last audit.
    held: RowCounts,
}

impl Audit {
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Spaces the audits, so that counting a large table takes about 1% of the time.
    pub(super) fn schedule(&mut self, now_ms: u64, took: Duration) {
        self.due_ms = now_ms + (100 * took.as_millis() as u64).clamp(10_000, 600_000);
    }

    /// Acts on the table's counts of the slots that are compared, when the sink has caught up.
    pub(super) fn on_counts(
        &mut self,
        ledger: Ledger<'_>,
        counts: &Counts,
        held: RowCounts,
        now_ms: u64,
    ) {
        let mut expected = ledger.expected();
        let lost = |expected: &Expected| expected.slots.values().map(|day| day.lost).sum::<u64>();
        let lost_before = lost(&expected);
        let mut missing_rows = BTreeMap::<Rows, u64>::new();
        for (slot, rows) in &held {
            if let missing @ 1.. = self.settle(ledger, &mut expected, counts, slot, *rows) {
                *missing_rows.entry(slot.rows.clone()).or_default() += missing;
            }
        }
        let missing = missing_rows.values().sum();
        if lost(&expected) > lost_before {
            let Ledger {
                sink, environment, ..
            } = ledger;
            let lost = lost(&expected) - lost_before;
            tracing::error!(
                sink,
                environment,
                lost,
                "ClickHouse lacks events that the nodes have evicted"
            );
            ledger.last_gap_ms().set(now_ms);
        }
        ledger
            .lost_in_all()
            .set((ledger.lost_in_all().get() + lost(&expected)).saturating_sub(lost_before));
        if missing == 0 || self.stage != Stage::Complete {
            ledger.missing().set(missing);
            expected.missing = missing_rows;
        }
        ledger.set_expected(&expected);
        self.held = held;
        self.stage = match self.stage {
            _ if missing == 0 => Stage::Complete,
            Stage::Suspect if now_ms >= self.resend_from_ms => {
                self.resend_pause_ms =
                    (2 * self.resend_pause_ms).clamp(RESEND_PAUSE_MIN_MS, RESEND_PAUSE_MAX_MS);
                self.resend_from_ms = now_ms + self.resend_pause_ms;
                rewind(ledger, missing);
                Stage::Resent
            }
            _ => Stage::Suspect,
        };
    }

    /// Updates what is expected of a slot for which the table has `held` rows, and returns how many are missing.
    fn settle(
        &self,
        ledger: Ledger<'_>,
        expected: &mut Expected,
        counts: &Counts,
        slot: &Slot,
        held: u64,
    ) -> u64 {
        let absent = expected.required(slot, counts).saturating_sub(held);
        let retained = counts.retained(slot);
        if absent == 0 && held == 0 && !expected.slots.contains_key(slot) {
            return 0;
        }
        let day = expected.entry(slot.clone(), counts);
        if absent == 0 {
            // Rows that the nodes never counted would hide as many lost ones. A former leader's last batch looks the same once.
            let lasting = held.min(self.held.get(slot).copied().unwrap_or(0));
            day.rows = day.rows.min(held + day.lost).max(lasting);
            day.lost = day.lost.min(day.rows.saturating_sub(held));
            day.erased = counts.erased;
            return 0;
        }
        if self.stage != Stage::Resent {
            return absent;
        }
        let missing = retained.saturating_sub(held);
        let usage = ledger.store.usage(ledger.environment);
        if absent > missing && usage.evicted > 0 && usage.evicted_until_ms / DAY_MS >= slot.day {
            day.lost += absent - missing;
            day.lost_until_ms = usage.evicted_until_ms;
        } else {
            // What neither the resend nor an eviction explains was never the nodes', and has been removed.
            day.rows = day.rows.saturating_sub(absent - missing);
        }
        missing
    }
}

/// Moves the checkpoint to the oldest retained event.
fn rewind(ledger: Ledger<'_>, missing: u64) {
    let Ledger {
        store,
        sink,
        environment,
    } = ledger;
    tracing::warn!(
        sink,
        environment,
        missing,
        "ClickHouse lacks delivered events; sending all retained events again"
    );
    // The table may still have the evicted events. The next audit tells.
    let mut cursor = Cursor::default();
    cursor.cover(store.generation(environment));
    let checkpoint = ledger.checkpoint();
    let rewound = Checkpoint {
        sequence: checkpoint.sequence + 1,
        cursor,
        ..checkpoint
    };
    store.set_checkpoint(&ledger.consumer(), &rewound);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use pennon_raft_store::exposures::Exposures;

    use super::*;
    use crate::sinks::testing::{TIME_MS, add, evict_all, ledger, outcomes, purchases, store};

    const DAY: u64 = TIME_MS / DAY_MS;

    /// A sink that has delivered 10 outcomes.
    struct Rig {
        store: Arc<Exposures>,
        audit: Audit,
        counts: Counts,
        now_ms: u64,
    }

    impl Rig {
        fn new(evicted: i64) -> Self {
            let store = store();
            if evicted > 0 {
                add(&store, outcomes(0..1));
                evict_all(&store);
            }
            let counts = Counts {
                retained: [(purchases(DAY), 10 - evicted)].into(),
                added: [(purchases(DAY), 10)].into(),
                may_store_names: true,
                ..Counts::default()
            };
            let mut expected = Expected::default();
            expected.add(&counts);
            ledger(&store).set_expected(&expected);
            Self {
                store,
                audit: Audit::default(),
                counts,
                now_ms: 0,
            }
        }

        /// Audits a table with this many rows, ten seconds later. Returns the resends so far, and the missing and lost rows.
        fn audit(&mut self, rows: u64) -> (u64, u64, u64) {
            self.now_ms += 10_000;
            // A surplus on another day must hide nothing.
            let held = [(purchases(DAY), rows), (purchases(DAY - 1), 99)];
            let ledger = ledger(&self.store);
            self.audit
                .on_counts(ledger, &self.counts, held.into(), self.now_ms);
            let resends = ledger.checkpoint().sequence;
            (resends, ledger.missing().get(), ledger.lost_in_all().get())
        }

        fn last_gap_ms(&self) -> u64 {
            ledger(&self.store).last_gap_ms().get()
        }
    }

    #[test]
    fn a_replica_that_is_behind_once_causes_nothing() {
        let mut rig = Rig::new(4);
        for rows in [10, 7, 10, 7, 10] {
            assert_eq!(rig.audit(rows), (0, 0, 0));
        }
    }

    #[test]
    fn missing_rows_are_sent_again() {
        let mut rig = Rig::new(4);
        rig.audit(7);
        assert_eq!(rig.audit(7), (1, 3, 0));
        assert_eq!(rig.audit(10), (1, 0, 0));
        assert_eq!(rig.last_gap_ms(), 0);
    }

    #[test]
    fn evicted_rows_are_reported_once_as_a_gap() {
        let mut rig = Rig::new(4);
        rig.audit(0);
        assert_eq!(rig.audit(0), (1, 10, 0));
        for _ in 0..10 {
            assert_eq!(rig.audit(6), (1, 0, 4));
            assert_eq!(rig.last_gap_ms(), 30_000);
        }
    }

    #[test]
    fn rows_from_before_a_recovery_hide_no_loss() {
        let mut rig = Rig::new(4);
        for rows in [100, 100, 97] {
            assert_eq!(rig.audit(rows), (0, 0, 0));
        }
        assert_eq!(rig.audit(97), (1, 3, 0));
        assert_eq!(rig.audit(98), (1, 0, 2));
    }

    #[test]
    fn a_surplus_that_is_gone_costs_one_resend() {
        let mut rig = Rig::new(0);
        for rows in [100, 100, 10, 10] {
            rig.audit(rows);
        }
        for _ in 0..10 {
            assert_eq!(rig.audit(10), (1, 0, 0));
        }
    }

    #[test]
    fn an_excess_that_is_seen_once_is_no_surplus() {
        let mut rig = Rig::new(4);
        for rows in [10, 15, 10, 10, 10] {
            assert_eq!(rig.audit(rows), (0, 0, 0));
        }
    }

    #[test]
    fn rows_that_come_back_are_no_longer_lost() {
        let mut rig = Rig::new(4);
        rig.audit(6);
        rig.audit(6);
        assert_eq!(rig.audit(6), (1, 0, 4));
        assert_eq!(rig.audit(10), (1, 0, 0));
    }

    #[test]
    fn erased_rows_are_no_loss_but_later_ones_are() {
        let mut rig = Rig::new(4);
        rig.counts.erased = 7;
        for _ in 0..3 {
            assert_eq!(rig.audit(8), (0, 0, 0));
        }
        rig.audit(7);
        assert_eq!(rig.audit(7), (1, 1, 0));
    }

    #[test]
    fn an_erasure_does_not_account_for_retained_rows() {
        let mut rig = Rig::new(4);
        rig.counts.erased = 7;
        rig.audit(5);
        assert_eq!(rig.audit(5), (1, 1, 0));
    }

    #[test]
    fn resends_that_do_not_help_become_rare_and_the_rows_stay_missing() {
        let mut rig = Rig::new(0);
        let after_an_hour = (0..360).map(|_| rig.audit(5)).max();
        assert_eq!(after_an_hour, Some((7, 5, 0)));
    }
}
