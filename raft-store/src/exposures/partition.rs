//! The index of one environment's events: its periods, ids, counts and chunks. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::event::{Body, Event, IdHash, Stamp};
use super::index::{Budget, Counted, floor};

/// The periods of an epoch. The deletion of an environment begins the next one, which evicts all events and drops their
/// counts. Nodes agree on that as they do on periods.
pub(super) const EPOCH_PERIODS: u64 = 1 << 32;

pub(super) fn epoch(period: u64) -> u64 {
    period / EPOCH_PERIODS
}

/// The bytes that a budget allows for each event. A smaller one counts as this many.
pub(super) const EVENT_BYTES: u64 = 256;

/// How much of a budget events take, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) servers: u64,
    pub(super) browsers: u64,
}

impl Load {
    /// The part that an event adds to, and what it adds.
    fn of(&mut self, event: &Event) -> (&mut u64, u64) {
        let part = if event.is_from_browser() {
            &mut self.browsers
        } else {
            &mut self.servers
        };
        (part, EVENT_BYTES.max(event.bytes() as u64))
    }

    pub(super) fn add(&mut self, event: &Event) {
        let (part, bytes) = self.of(event);
        *part += bytes;
    }

    pub(super) fn remove(&mut self, event: &Event) {
        let (part, bytes) = self.of(event);
        *part = part.saturating_sub(bytes);
    }
}

/// The flag, variant and experiment of an exposure. Outcomes have an empty flag and their metric as the variant.
pub(super) type TallyKey = (SmolStr, SmolStr, Option<SmolStr>);

pub(super) fn tally_key(event: &Event) -> TallyKey {
    match &event.body {
        Body::Exposure {
            flag,
            variant,
            experiment,
            ..
        } => (flag.clone(), variant.clone(), experiment.clone()),
        Body::Outcome { metric, .. } => (SmolStr::default(), metric.clone(), None),
    }
}

pub(super) fn counted(environment: &str, (flag, variant, experiment): &TallyKey) -> Counted {
    Counted {
        environment: environment.into(),
        flag: flag.as_str().into(),
        variant: variant.as_str().into(),
        experiment: experiment.as_deref().map(Into::into),
    }
}

/// The part of a partition that its retained events do not determine. The layout is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) newest: u64,
    /// The store's uptime at the start of each retained period.
    pub(super) starts: BTreeMap<u64, u64>,
    /// No event from this sequence number on was evicted.
    pub(super) kept_from: u64,
    /// A reader before this sequence number may lack events that were evicted before they reached this node.
    pub(super) missed_before: u64,
    /// The latest time of an evicted event.
    pub(super) evicted_until_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Period {
    pub(super) ids: HashMap<IdHash, Stamp>,
    pub(super) load: Load,
    pub(super) latest_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Of evicted periods.
    pub(super) old: u64,
    /// By period.
    pub(super) held: BTreeMap<u64, u64>,
}

/// A chunk with events of this environment. A format 1 chunk can belong to several partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) end: u64,
    pub(super) period: u64,
    pub(super) exposures: u32,
    pub(super) outcomes: u32,
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    pub(super) head: Head,
    /// The head as it is on disk.
    pub(super) saved: Option<Head>,
    pub(super) periods: BTreeMap<u64, Period>,
    pub(super) tallies: BTreeMap<TallyKey, Tally>,
    /// The sum of the tallies' old parts.
    pub(super) evicted: u64,
    /// By first sequence number.
    pub(super) chunks: BTreeMap<u64, Extent>,
    /// Tallies whose old part is not on disk yet.
    pub(super) folded: BTreeSet<TallyKey>,
}

impl Partition {
    pub(super) fn floor(&self) -> u64 {
        floor(self.head.newest)
    }

    pub(super) fn find(&self, id: &IdHash) -> Option<(u64, Stamp)> {
        let mut periods = self.periods.iter().rev();
        periods.find_map(|(number, period)| Some((*number, *period.ids.get(id)?)))
    }

    pub(super) fn hold(&mut self, period: u64, id: IdHash, stamp: Stamp, ran_ms: u64) {
        self.head.starts.entry(period).or_insert(ran_ms);
        let held = self.periods.entry(period).or_default();
        held.latest_ms = held.latest_ms.max(stamp.time_ms());
        held.ids.insert(id, stamp);
    }

    /// Holds and counts a new event.
    pub(super) fn add(&mut self, period: u64, id: IdHash, event: &Event, ran_ms: u64) {
        self.hold(period, id, event.stamp(), ran_ms);
        self.count(tally_key(event), period);
        self.periods.entry(period).or_default().load.add(event);
    }

    /// Of all retained periods.
    pub(super) fn load(&self) -> Load {
        let loads = self.periods.values().map(|period| period.load);
        loads.fold(Load::default(), |sum, load| Load {
            servers: sum.servers + load.servers,
            browsers: sum.browsers + load.browsers,
        })
    }

    /// Whether the oldest retained period is beyond a budget.
    pub(super) fn exceeds(&self, budget: Budget, ran_ms: u64) -> bool {
        let Some(oldest) = self.periods.keys().next() else {
            return false;
        };
        let (load, ended_ms) = (
            self.load(),
            self.head.starts.range((Excluded(oldest), Unbounded)).next(),
        );
        load.servers.max(load.browsers) > budget.bytes()
            || ended_ms.is_some_and(|(_, ms)| {
                u128::from(ran_ms.saturating_sub(*ms)) >= budget.age.as_millis()
            })
    }

    pub(super) fn count(&mut self, key: TallyKey, period: u64) {
        *self
            .tallies
            .entry(key)
            .or_default()
            .held
            .entry(period)
            .or_default() += 1;
    }

    /// Raises an evicted count to `count`, and returns its key if it changed.
    pub(super) fn raise_old(&mut self, counted: Counted, count: u64) -> Option<TallyKey> {
        let key: TallyKey = (
            counted.flag.into(),
            counted.variant.into(),
            counted.experiment.map(Into::into),
        );
        let tally = self.tallies.entry(key.clone()).or_default();
        let more = count.saturating_sub(tally.old);
        tally.old += more;
        self.evicted = self.evicted.saturating_add(more);
        (more > 0).then_some(key)
    }

    /// Advances to a period, evicts what falls below the floor, and returns the evicted chunks.
    pub(super) fn rise(&mut self, newest: u64) -> Vec<u64> {
        if newest <= self.head.newest {
            return Vec::new();
        }
        let is_new_epoch = epoch(newest) > epoch(self.head.newest);
        self.head.newest = newest;
        let (floor, head) = (self.floor(), &mut self.head);
        head.starts = head.starts.split_off(&floor);
        for (_, old) in self.periods.extract_if(..floor, |_, _| true) {
            head.evicted_until_ms = head.evicted_until_ms.max(old.latest_ms);
        }
        for (key, tally) in &mut self.tallies {
            for (_, count) in tally.held.extract_if(..floor, |_, _| true) {
                tally.old = tally.old.saturating_add(count);
                self.evicted = self.evicted.saturating_add(count);
                self.folded.insert(key.clone());
            }
        }
        if is_new_epoch {
            self.folded
                .extend(std::mem::take(&mut self.tallies).into_keys());
            (self.evicted, head.evicted_until_ms) = (0, 0);
        }
        let evicted = self.chunks.extract_if(.., |_, chunk| chunk.period < floor);
        evicted
            .map(|(first, chunk)| {
                head.kept_from = head.kept_from.max(chunk.end);
                first
            })
            .collect()
    }

    /// The chunks with events from a sequence number on.
    pub(super) fn chunks_from(&self, at: u64) -> impl Iterator<Item = (u64, Extent)> {
        let before = self
            .chunks
            .range(..at)
            .next_back()
            .filter(|(_, chunk)| chunk.end > at);
        before
            .into_iter()
            .chain(self.chunks.range(at..))
            .map(|(first, chunk)| (*first, *chunk))
    }
}
