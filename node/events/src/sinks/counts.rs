//! Counts the events that this node retains, by day and name.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use pennon_analysis::erased::Erased;
use pennon_analysis::sums::DAY_MS;
use pennon_raft_store::exposures::{Body, Exposures, Select};
use smol_str::SmolStr;

use super::slot::{Rows, Slot};

/// Erased events are not counted. A corrected time moves an event to another day, so a number can be negative.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) retained: BTreeMap<Slot, i64>,
    /// Those that have arrived since the previous count. Empty at the first one.
    pub(super) added: BTreeMap<Slot, i64>,
    /// By experiment, the time of its earliest exposure.
    pub(super) first_ms: BTreeMap<SmolStr, u64>,
    /// The version of the latest erasure.
    pub(super) erased: u64,
    /// Whether every member keeps the counts of names when it leads.
    pub(super) may_store_names: bool,
}

impl Counts {
    pub(super) fn retained(&self, slot: &Slot) -> u64 {
        let count = match slot.rows {
            Rows::All => {
                let names = self.retained.range(Slot::of_days(slot.day..slot.day + 1));
                names.map(|(_, count)| count).sum()
            }
            _ => self.retained.get(slot).copied().unwrap_or(0),
        };
        count.max(0).unsigned_abs()
    }
}

/// Counts one environment. Between evictions and erasures, it reads each event once.
#[derive(Default)]
pub(super) struct Counter {
    store: Weak<Exposures>,
    generation: u64,
    end: u64,
    counts: Counts,
}

impl Counter {
    /// The counts before the sequence number `end`, or before a later one that it has reached. Blocks.
    pub(super) fn count(
        &mut self,
        store: &Arc<Exposures>,
        environment: &str,
        end: u64,
        erased: &Erased,
    ) -> io::Result<Counts> {
        // A scan that fails leaves nothing behind.
        let earlier = std::mem::take(self);
        let is_same_store = earlier.store.ptr_eq(&Arc::downgrade(store));
        let (new_from, end) = match is_same_store {
            true => (earlier.end, end.max(earlier.end)),
            false => (end, end),
        };
        let generation = store.generation(environment);
        let (mut counts, begin) = match is_same_store
            && (earlier.generation, earlier.counts.erased) == (generation, erased.version)
        {
            true => (earlier.counts, earlier.end),
            false => (
                Counts {
                    erased: erased.version,
                    ..Counts::default()
                },
                0,
            ),
        };
        counts.added.clear();
        store.scan_range(environment, Select::All, begin..end, |number, event| {
            let times = [
                Some((event.time_ms, 1)),
                event.corrects.map(|time_ms| (time_ms, -1)),
            ];
            for (time_ms, change) in times.into_iter().flatten() {
                if erased.hides(event.subject_key, time_ms) {
                    continue;
                }
                let rows = match event.body {
                    Body::Exposure { experiment, .. } => {
                        Rows::Exposures(experiment.unwrap_or_default().into())
                    }
                    Body::Outcome { metric, .. } => Rows::Outcomes(metric.into()),
                };
                let slot = Slot {
                    day: time_ms / DAY_MS,
                    rows,
                };
                if number >= new_from {
                    *counts.added.entry(slot.clone()).or_default() += change;
                }
                *counts.retained.entry(slot).or_default() += change;
                if let (
                    Body::Exposure {
                        experiment: Some(key),
                        ..
                    },
                    1..,
                ) = (&event.body, time_ms)
                {
                    let first_ms = counts.first_ms.entry((*key).into()).or_insert(time_ms);
                    *first_ms = time_ms.min(*first_ms);
                }
            }
        })?;
        *self = Self {
            store: Arc::downgrade(store),
            generation,
            end,
            counts: counts.clone(),
        };
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::values::Erasure;

    use super::*;
    use crate::sinks::testing::{ENVIRONMENT, TIME_MS, add, evict_all, outcomes, purchases, store};

    const DAY: u64 = TIME_MS / DAY_MS;

    #[test]
    fn each_event_is_added_once_whatever_is_evicted() {
        let store = store();
        let mut counter = Counter::default();
        let mut count = |end| {
            let counts = counter
                .count(&store, ENVIRONMENT, end, &Erased::default())
                .unwrap();
            let added = counts.added.values().copied().reduce(|sum, one| sum + one);
            (counts.retained(&Slot::whole(DAY)), added)
        };
        add(&store, outcomes(0..3));
        let middle = store.end();
        add(&store, outcomes(2..5));
        assert_eq!(count(middle), (3, None));
        assert_eq!(count(store.end()), (5, Some(2)));
        assert_eq!(count(middle), (5, None));
        evict_all(&store);
        add(&store, outcomes(5..7));
        assert_eq!(count(store.end()), (3, Some(3)));
    }

    #[test]
    fn a_corrected_time_moves_the_event() {
        let store = store();
        let mut events = outcomes(0..1);
        add(&store, events.clone());
        events[0].time_ms -= DAY_MS;
        add(&store, events);
        let counts = Counter::default()
            .count(&store, ENVIRONMENT, 2, &Erased::default())
            .unwrap();
        assert_eq!(
            [DAY - 1, DAY].map(|day| counts.retained(&purchases(day))),
            [1, 0]
        );
    }

    #[test]
    fn erased_events_are_not_counted() {
        let store = store();
        add(&store, outcomes(0..3));
        let mut counter = Counter::default();
        let erased = Erased {
            until_ms: [(Erasure::hash("subject"), TIME_MS)].into(),
            version: 1,
        };
        for (erased, retained) in [(Erased::default(), 3), (erased, 0)] {
            assert_eq!(
                counter
                    .count(&store, ENVIRONMENT, 3, &erased)
                    .unwrap()
                    .retained(&purchases(DAY)),
                retained
            );
        }
    }
}
