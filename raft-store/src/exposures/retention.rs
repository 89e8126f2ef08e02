//! Evicts the events that are too old, too many, or of a deleted environment, and frees their space.

use std::io;
use std::time::Duration;

use super::index::{EventIndex, PERIODS};
use super::partition::{EPOCH_PERIODS, EVENT_BYTES, epoch};
use super::{Budget, Exposures, lock};

/// What can happen before some events are evicted. Either limit evicts them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headroom {
    /// The periods that must end, including the current one.
    pub periods: u64,
    /// The further events that fill them.
    pub events: u64,
    /// The uptime that ends them.
    pub time: Duration,
}

impl Exposures {
    /// The headroom of an experiment's oldest exposures since a time, or else of events that arrive now.
    pub fn headroom(
        &self,
        environment: &str,
        experiment: &str,
        since_ms: u64,
        now: Duration,
    ) -> Headroom {
        let index = lock(&self.index);
        let budget = index.budget(environment);
        let empty = Default::default();
        let partition = index.partitions.get(environment).unwrap_or(&empty);
        let newest = partition.head.newest;
        let oldest = partition
            .tallies
            .iter()
            .filter(|((.., key), _)| key.as_deref() == Some(experiment))
            .flat_map(|(_, tally)| tally.held.keys().copied())
            .filter(|number| {
                partition
                    .periods
                    .get(number)
                    .is_some_and(|period| period.latest_ms >= since_ms)
            })
            .min();
        let periods = PERIODS.saturating_sub(newest - oldest.unwrap_or(newest));
        let load = partition
            .periods
            .get(&newest)
            .map_or(0, |period| period.load.servers.max(period.load.browsers));
        let lasted_ms = partition
            .head
            .starts
            .get(&newest)
            .map_or(0, |ms| self.ran_ms(now).saturating_sub(*ms));
        Headroom {
            periods,
            events: (budget.events / PERIODS * periods).saturating_sub(load / EVENT_BYTES),
            time: Duration::from_millis(
                budget
                    .period_ms()
                    .saturating_mul(periods)
                    .saturating_sub(lasted_ms),
            ),
        }
    }

    /// Whether lowering the budget of an environment to this one would evict events at once.
    pub fn would_evict(&self, environment: &str, budget: Budget, now: Duration) -> bool {
        let index = lock(&self.index);
        let partition = index.partitions.get(environment);
        partition.is_some_and(|partition| partition.exceeds(budget, self.ran_ms(now)))
    }

    /// Sets the budgets of the environments, evicts expired events and saves checkpoints. Call it
    /// periodically. After a budget was lowered or an epoch begun, it rewrites the files, which takes a while.
    ///
    /// # Errors
    /// As [`Exposures::ingest`], but it goes on until the disk is almost completely full.
    pub fn maintain(&self, budgets: Vec<(String, Budget)>, now: Duration) -> io::Result<()> {
        let budgets = budgets
            .into_iter()
            .map(|(name, budget)| (name.into(), budget));
        self.evict(now, |index, ran_ms| {
            index.set_budgets(budgets.collect(), ran_ms);
            index.expire(ran_ms);
        })?;
        if lock(&self.index).has_shrunk {
            while !lock(&self.writing).forgotten.is_empty() {
                self.evict(now, |_, _| {})?;
            }
            lock(&self.index).has_shrunk = false;
            self.log.retire()?;
        }
        // A file at a time, so that new events get their turn.
        loop {
            let mut writing = lock(&self.writing);
            writing.check()?;
            if !self.log.compact().inspect_err(|why| writing.fail(why))? {
                return Ok(());
            }
        }
    }

    /// Whether an environment has reached an [epoch](crate::machine::Machine::event_epoch) here.
    pub fn has_begun(&self, environment: &str, wanted: u32) -> bool {
        self.epoch(environment) >= wanted.into()
    }

    /// The epoch of the events that an environment has here.
    pub fn epoch(&self, environment: &str) -> u64 {
        let index = lock(&self.index);
        let newest = index
            .partitions
            .get(environment)
            .map_or(0, |one| one.head.newest);
        epoch(newest)
    }

    /// Drops the events and counts that an environment has from earlier epochs.
    ///
    /// # Errors
    /// As [`Exposures::maintain`].
    pub fn begin_epoch(&self, environment: &str, epoch: u32, now: Duration) -> io::Result<()> {
        self.evict(now, |index, ran_ms| {
            index.rise_one(environment, u64::from(epoch) * EPOCH_PERIODS, ran_ms)
        })
    }

    /// Writes a change that frees space. It is small, so it may use half of what is kept free.
    fn evict(&self, now: Duration, change: impl FnOnce(&mut EventIndex, u64)) -> io::Result<()> {
        let mut writing = lock(&self.writing);
        writing.check()?;
        let space = &self.options.space;
        if space
            .free_bytes()
            .is_some_and(|free| free < space.min_free() / 2)
        {
            self.check_space()?;
        }
        let mut index = lock(&self.index);
        change(&mut index, self.ran_ms(now));
        self.finish(&mut writing, index, Vec::new(), now)
    }
}
