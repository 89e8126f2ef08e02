//! Compares a ClickHouse table with what was delivered to it, and has missing rows sent again. It does no IO.
//!
//! A table can lose acknowledged rows: it is dropped or restored, or the address moves to a server that does not share it.

use std::collections::BTreeMap;
use std::time::Duration;

use pennon_raft_store::exposures::{Checkpoint, Cursor};

use super::counts::{Counts, Series};
use super::ledger::Ledger;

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
    /// By how many rows the table exceeded the nodes' counts at the last audit.
    excess: BTreeMap<Series, u64>,
}

impl Audit {
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Spaces the audits, so that counting a large table takes about 1% of the time.
    pub(super) fn schedule(&mut self, now_ms: u64, took: Duration) {
        self.due_ms = now_ms + (100 * took.as_millis() as u64).clamp(10_000, 600_000);
    }

    /// Events were evicted before delivery, so rows are missing that no resend brings.
    pub(super) fn on_gap(&mut self) {
        self.stage = Stage::Resent;
    }

    /// Acts on the counts of the table, when the sink has caught up.
    pub(super) fn on_counts(
        &mut self,
        ledger: Ledger<'_>,
        delivered: &Counts,
        held: &BTreeMap<Series, u64>,
        now_ms: u64,
    ) {
        self.note_surplus(ledger, delivered, held);
        let missing = self.settle(ledger, delivered, held, now_ms);
        if missing == 0 || self.stage != Stage::Complete {
            ledger.missing().set(missing);
        }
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

    /// Rows that the nodes never counted would hide as many lost ones. A former leader's last batch looks the same once.
    fn note_surplus(
        &mut self,
        ledger: Ledger<'_>,
        delivered: &Counts,
        held: &BTreeMap<Series, u64>,
    ) {
        let earlier = std::mem::take(&mut self.excess);
        for (series, held) in held {
            let excess = held.saturating_sub(delivered.get(series).map_or(0, |count| count.total));
            let lasting = excess.min(*earlier.get(series).unwrap_or(&0));
            let surplus = ledger.surplus(series);
            surplus.set(surplus.get().max(lasting));
            self.excess.insert(series.clone(), excess);
        }
    }

    /// Updates how many rows are lost for good, and returns how many more are missing.
    fn settle(
        &self,
        ledger: Ledger<'_>,
        delivered: &Counts,
        held: &BTreeMap<Series, u64>,
        now_ms: u64,
    ) -> u64 {
        let Ledger {
            store,
            sink,
            environment,
        } = ledger;
        let mut missing = 0;
        let mut lost_in_all = 0;
        for (series, count) in delivered {
            let surplus = ledger.surplus(series);
            let mut absent = absent(ledger, series, count.total, held);
            let known = ledger.lost(series).get();
            let lost = absent.min(match self.stage {
                Stage::Resent => count.evicted,
                _ => known,
            });
            if self.stage == Stage::Resent {
                // What neither the resend nor an eviction explains was surplus: removed since, or counted after an import.
                let gone = (absent - lost).min(surplus.get());
                surplus.set(surplus.get() - gone);
                absent -= gone;
            }
            if lost > known {
                tracing::error!(
                    sink,
                    environment,
                    ?series,
                    lost,
                    "ClickHouse lacks events that the nodes have evicted"
                );
                let until_ms = store.usage(environment).evicted_until_ms;
                ledger.lost_until_ms(series).set(until_ms);
                ledger.last_gap_ms().set(now_ms);
            }
            ledger.lost(series).set(lost);
            lost_in_all += lost;
            missing += absent - lost;
        }
        ledger.lost_in_all().set(lost_in_all);
        missing
    }
}

/// How many rows of a series a table lacks, of which the nodes have counted `total`.
fn absent(ledger: Ledger<'_>, series: &Series, total: u64, held: &BTreeMap<Series, u64>) -> u64 {
    (total + ledger.surplus(series).get()).saturating_sub(*held.get(series).unwrap_or(&0))
}

/// Whether a table lacks more rows than are known to be lost.
pub(super) fn lacks_rows(
    ledger: Ledger<'_>,
    delivered: &Counts,
    held: &BTreeMap<Series, u64>,
) -> bool {
    let mut all = delivered.iter();
    all.any(|(series, count)| absent(ledger, series, count.total, held) > ledger.lost(series).get())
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
    use crate::sinks::counts::Count;
    use crate::sinks::testing::{ledger, store};

    /// A sink that has delivered 10 outcomes.
    struct Rig {
        store: Arc<Exposures>,
        audit: Audit,
        evicted: u64,
        now_ms: u64,
    }

    impl Rig {
        fn new(evicted: u64) -> Self {
            Self {
                store: store(),
                audit: Audit::default(),
                evicted,
                now_ms: 0,
            }
        }

        /// Audits a table with this many rows, ten seconds later. Returns the resends so far, and the missing and lost rows.
        fn audit(&mut self, rows: u64) -> (u64, u64, u64) {
            self.now_ms += 10_000;
            let count = Count {
                total: 10,
                evicted: self.evicted,
            };
            let delivered = [(Series::outcomes("buy"), count)].into();
            // A surplus of another metric must hide nothing.
            let held = [
                (Series::outcomes("buy"), rows),
                (Series::outcomes("other"), 99),
            ];
            let ledger = ledger(&self.store);
            self.audit
                .on_counts(ledger, &delivered, &held.into(), self.now_ms);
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
        rig.audit.on_gap();
        assert_eq!(rig.audit(6), (0, 0, 4));
        assert_eq!(rig.audit(10), (0, 0, 0));
    }

    #[test]
    fn resends_that_do_not_help_become_rare_and_the_rows_stay_missing() {
        let mut rig = Rig::new(0);
        let after_an_hour = (0..360).map(|_| rig.audit(5)).max();
        assert_eq!(after_an_hour, Some((7, 5, 0)));
    }
}
