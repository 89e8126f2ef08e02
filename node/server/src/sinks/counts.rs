//! Counts the events that a sink should have, evicted ones included.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use pennon_raft_store::exposures::{Body, Exposures, Select};
use smol_str::SmolStr;

/// The outcomes of a metric, the exposures of an experiment, or, if both names are empty, all other exposures.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Series {
    pub(super) metric: SmolStr,
    pub(super) experiment: SmolStr,
}

impl Series {
    pub(super) fn outcomes(metric: &str) -> Self {
        Self {
            metric: metric.into(),
            ..Self::default()
        }
    }

    pub(super) fn exposures(experiment: &str) -> Self {
        Self {
            experiment: experiment.into(),
            ..Self::default()
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) total: u64,
    pub(super) evicted: u64,
}

pub(super) type Counts = BTreeMap<Series, Count>;

/// Counts one environment. Between evictions, it reads each event once.
#[derive(Default)]
pub(super) struct Counter {
    store: Weak<Exposures>,
    generation: u64,
    end: u64,
    retained: BTreeMap<Series, u64>,
}

impl Counter {
    /// The counts before the sequence number `end`. Blocks.
    pub(super) fn count(
        &mut self,
        store: &Arc<Exposures>,
        environment: &str,
        end: u64,
    ) -> io::Result<Counts> {
        // An eviction during the scan would count its events twice or not at all.
        for _ in 0..3 {
            let generation = store.generation(environment);
            // A scan that fails leaves nothing behind.
            let mut counter = std::mem::take(self);
            let is_same_store = counter.store.ptr_eq(&Arc::downgrade(store));
            if !is_same_store || counter.generation != generation || counter.end > end {
                counter = Self {
                    store: Arc::downgrade(store),
                    generation,
                    ..Self::default()
                };
            }
            counter.scan(store, environment, end)?;
            *self = counter;
            let counts = self.with_evicted(store, environment);
            if store.generation(environment) == generation {
                return Ok(counts);
            }
        }
        Err(io::Error::other(
            "events are evicted faster than they can be counted",
        ))
    }

    fn scan(&mut self, store: &Exposures, environment: &str, end: u64) -> io::Result<()> {
        let numbers = std::mem::replace(&mut self.end, end)..end;
        store.scan_range(environment, Select::All, numbers, |_, event| {
            let series = match event.body {
                Body::Exposure { experiment, .. } => Series::exposures(experiment.unwrap_or("")),
                Body::Outcome { metric, .. } => Series::outcomes(metric),
            };
            *self.retained.entry(series).or_default() += u64::from(event.corrects.is_none());
        })
    }

    fn with_evicted(&self, store: &Exposures, environment: &str) -> Counts {
        let mut counts = Counts::new();
        for (series, retained) in &self.retained {
            counts.entry(series.clone()).or_default().total = *retained;
        }
        for (counted, evicted) in store.evicted(environment).counts {
            let series = match &*counted.flag {
                "" => Series::outcomes(&counted.variant),
                _ => Series::exposures(counted.experiment.as_deref().unwrap_or("")),
            };
            let count = counts.entry(series).or_default();
            count.total += evicted;
            count.evicted += evicted;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sinks::testing::{ENVIRONMENT, add, evict_all, exposure, outcomes, store};

    #[test]
    fn counts_end_where_asked_and_survive_an_eviction() {
        let store = store();
        let mut counter = Counter::default();
        let mut count = |end, series: Series| {
            let Count { total, evicted } =
                counter.count(&store, ENVIRONMENT, end).unwrap()[&series];
            (total, evicted)
        };
        add(&store, outcomes(0..3));
        let middle = store.end();
        add(&store, outcomes(2..5));
        add(&store, vec![exposure("e", "test")]);
        assert_eq!(count(middle, Series::outcomes("buy")), (3, 0));
        assert_eq!(count(store.end(), Series::outcomes("buy")), (5, 0));
        assert_eq!(count(middle, Series::outcomes("buy")), (3, 0));
        evict_all(&store);
        add(&store, outcomes(5..7));
        assert_eq!(count(store.end(), Series::outcomes("buy")), (7, 5));
        assert_eq!(count(store.end(), Series::exposures("test")), (1, 1));
    }

    #[test]
    fn a_corrected_time_does_not_count_again() {
        let store = store();
        let mut events = outcomes(0..1);
        add(&store, events.clone());
        events[0].time_ms -= 1;
        add(&store, events);
        assert_eq!(store.end(), 2);
        let counts = Counter::default().count(&store, ENVIRONMENT, 2).unwrap();
        assert_eq!(counts[&Series::outcomes("buy")].total, 1);
    }
}
