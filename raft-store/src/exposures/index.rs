//! What a node knows of its exposures, in memory: which ids it holds, and the counts. PURE.
//!
//! Events belong to periods. The node that takes one from a client gives it the newest period there is, or
//! begins the next one; the number goes with the event to every other node. Periods below the *floor* are not held
//! any more: their ids are forgotten, and of each variant one number stays. Floors are the same on nodes that
//! know of the same newest period, and by then everybody has had days to copy those events. Who has not, because
//! it begins empty or was away, takes the numbers of the others over; they are about what it has and more, so the
//! greater one is right ([`EventIndex::merge`]).
//!
//! Two nodes may have taken one event, from a client that asked both, and one of them a period later. It belongs to the
//! older period, and who hears of that puts it there ([`EventIndex::split`]): otherwise one node would have folded it
//! while another one still holds it, and who takes over from both would count it twice.
//!
//! Each environment has a partition with its own periods, so one environment cannot evict another's events.
//!
//! What must hold: an id is in one period at most; a count is what was folded plus what is held; an event of
//! a period below the floor is never taken, because it may have been counted.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::Xxh3;

use super::Place;
use super::event::{Event, IdHash, Stamp};
use super::partition::{EVENT_BYTES, Extent, Head, Partition, counted, epoch, tally_key};
use super::records::Chunk;

/// Periods held. One is under way, so that events are held for seven at least.
pub const PERIODS: u64 = 8;

/// Events in a chunk at most.
pub(super) const CHUNK_LEN_MAX: usize = 128;

/// Bytes in a chunk at most, unless a single event has more: whoever wants one event reads all of its chunk.
const CHUNK_BYTES_MAX: usize = 16 << 10;

/// Different variants, flags and experiments that are counted in one environment, and in all together. Clients name them,
/// so beyond these only names that are configured are taken.
const COUNTED_HERE_MAX: usize = 10_000;
const COUNTED_MAX: usize = 100_000;

/// What is counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Counted {
    /// Where.
    pub environment: Box<str>,
    /// Of which flag.
    pub flag: Box<str>,
    /// Which variant.
    pub variant: Box<str>,
    /// In which experiment, if in one.
    pub experiment: Option<Box<str>>,
}

impl Counted {
    /// A number that no other one has.
    pub(super) fn hash(&self) -> u128 {
        let experiment = self.experiment.as_deref();
        hash(&[
            &self.environment,
            &self.flag,
            &self.variant,
            if experiment.is_some() { "+" } else { "" },
            experiment.unwrap_or_default(),
        ])
    }
}

/// What came of one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// It is held from now on, in this period.
    New(u64),
    /// It was held before, in this period.
    Duplicate(u64),
    /// Its period is not held any more: it may have been counted, and was not taken.
    Late,
    /// There are as many different variants as are counted, in its environment or in all, and it is of another one. Or it
    /// is from a browser token, and their budget is full.
    Uncounted,
}

impl Stored {
    /// The period that it is held in, if it is.
    pub fn period(self) -> Option<u64> {
        match self {
            Self::New(period) | Self::Duplicate(period) => Some(period),
            Self::Late | Self::Uncounted => None,
        }
    }
}

/// How many events of an environment are retained, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The maximum number of events.
    pub events: u64,
    /// The age, in uptime, from which events are evicted.
    pub age: Duration,
}

impl Budget {
    pub(super) fn bytes(self) -> u64 {
        self.events.saturating_mul(EVENT_BYTES)
    }

    pub(super) fn period_ms(self) -> u64 {
        u64::try_from(self.age.as_millis() / u128::from(PERIODS - 1)).unwrap_or(u64::MAX)
    }
}

/// Events by environment and id, with the period that each belongs to.
type Redated = HashMap<(SmolStr, IdHash), u64>;

/// See the module.
#[derive(Debug)]
pub(super) struct EventIndex {
    default_budget: Budget,
    /// `None` until they are set.
    budgets: Option<BTreeMap<SmolStr, Budget>>,
    /// Whether a lower budget or a deletion has evicted events, whose space is to be freed at once.
    pub(super) has_shrunk: bool,
    /// The period in which a new partition starts. It is above 0 only if the store once had chunks of format 1, whose
    /// periods all environments shared.
    newest: u64,
    /// The number of the next event.
    next: u64,
    pub(super) partitions: BTreeMap<SmolStr, Partition>,
    /// Events below this number may be forgotten; none from it on is.
    kept_from: u64,
    /// How far the stores of others were read.
    pub(super) readers: BTreeMap<u64, Place>,
    /// Events that are to be written.
    entered: BTreeMap<u64, Vec<Event>>,
    /// Events that were written in another period than the one they belong to: in which, and to which.
    redated: HashMap<(SmolStr, IdHash), (u64, u64)>,
    /// Chunks that are to be removed.
    forgotten: Vec<u64>,
}

impl EventIndex {
    pub(super) fn new(events: u64, age: Duration) -> Self {
        Self {
            default_budget: Budget { events, age },
            budgets: None,
            has_shrunk: false,
            newest: 0,
            next: 0,
            partitions: BTreeMap::new(),
            kept_from: 0,
            readers: BTreeMap::new(),
            entered: BTreeMap::new(),
            redated: HashMap::new(),
            forgotten: Vec::new(),
        }
    }

    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// The oldest period that is held of an environment.
    pub(super) fn floor(&self, environment: &str) -> u64 {
        self.partitions
            .get(environment)
            .map_or(floor(self.newest), Partition::floor)
    }

    pub(super) fn budget(&self, environment: &str) -> Budget {
        let own = self.budgets.as_ref().and_then(|all| all.get(environment));
        *own.unwrap_or(&self.default_budget)
    }

    /// Sets the budgets, and evicts what exceeds a lowered one. Otherwise periods end as they fill, on every node alike.
    pub(super) fn set_budgets(&mut self, budgets: BTreeMap<SmolStr, Budget>, ran_ms: u64) {
        let before = Vec::from_iter(
            self.partitions
                .keys()
                .map(|name| (name.clone(), self.budget(name))),
        );
        let is_first = self.budgets.replace(budgets).is_none();
        for (environment, before) in before {
            let budget = self.budget(&environment);
            let periods = self.partition(&environment).periods.values();
            let is_lowered = match is_first {
                // It was lowered while the store was closed, if no regular eviction would have left so many.
                true => {
                    periods.map(|period| period.ids.len() as u64).sum::<u64>() / 3 > budget.events
                }
                false => budget.events < before.events || budget.age < before.age,
            };
            while is_lowered
                && self.partition(&environment).exceeds(budget, ran_ms)
                && let Some(next) = self.partition(&environment).head.newest.checked_add(1)
            {
                self.rise_one(&environment, next, ran_ms);
            }
            // Another node may have evicted first.
            self.has_shrunk |= is_lowered;
        }
    }

    pub(super) fn partition(&mut self, environment: &str) -> &mut Partition {
        self.partitions
            .entry(environment.into())
            .or_insert_with(|| Partition {
                head: Head {
                    newest: self.newest,
                    kept_from: self.kept_from,
                    ..Head::default()
                },
                ..Partition::default()
            })
    }

    /// Whether what others have forgotten, whose newest period this is, was never here: the store is new, or was closed
    /// while it came and went. (I10)
    pub(super) fn has_missed(&self, environment: &str, newest: u64) -> bool {
        let theirs = floor(newest);
        let Some(ours) = self.partitions.get(environment) else {
            return theirs > 0;
        };
        let was_here = ours.evicted > 0 || ours.periods.range(..theirs).next().is_some();
        theirs > ours.head.newest || theirs > 0 && !was_here
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest
    }

    /// The number from which on nothing is forgotten.
    pub(super) fn kept_from(&self) -> u64 {
        self.kept_from
    }

    /// The time with which an event is held.
    pub(super) fn time_of(&self, event: &Event) -> Option<u64> {
        let (_, stamp) = self
            .partitions
            .get(&event.environment)?
            .find(&event.id_hash())?;
        Some(stamp.time_ms())
    }

    /// Takes an event, unless its id is held. Without a period it is a client's and gets one. (I10)
    pub(super) fn enter(&mut self, event: &Event, period: Option<u64>, ran_ms: u64) -> Stored {
        let (id, environment) = (event.id_hash(), &event.environment);
        let partition = self.partition(environment);
        let period = match (partition.find(&id), period) {
            (Some((held, _)), None) => return Stored::Duplicate(held),
            (Some(held), Some(period)) => {
                return Stored::Duplicate(self.reconcile(event, held, period, ran_ms));
            }
            // A correction follows its original, so that was evicted.
            (None, Some(period)) if period < partition.floor() || event.corrects.is_some() => {
                return Stored::Late;
            }
            (None, Some(period)) => period,
            (None, None) => match self.has_room_for(event) && !self.is_over_browser_budget(event) {
                true => self.period_now(environment, ran_ms),
                false => return Stored::Uncounted,
            },
        };
        self.rise_one(environment, period, ran_ms);
        self.partition(environment).add(period, id, event, ran_ms);
        self.entered.entry(period).or_default().push(event.clone());
        Stored::New(period)
    }

    /// Gives a held event the older period and the earlier time of another node's copy. Returns its period.
    fn reconcile(
        &mut self,
        copy: &Event,
        (mut held, stamp): (u64, Stamp),
        period: u64,
        ran_ms: u64,
    ) -> u64 {
        if (self.floor(&copy.environment)..held).contains(&period) {
            self.redate(copy, stamp, [held, period], ran_ms);
            held = period;
        }
        if copy.stamp().is_earlier_copy_of(stamp) {
            self.partition(&copy.environment)
                .hold(held, copy.id_hash(), copy.stamp(), ran_ms);
            let corrects = Some(stamp.time_ms());
            self.entered.entry(held).or_default().push(Event {
                corrects,
                ..copy.clone()
            });
        }
        held
    }

    /// Takes an event of a client that may have sent it before, first when the store had been open for `first_ms`: it
    /// may have been counted and forgotten since, here or elsewhere. (I10)
    pub(super) fn enter_again(&mut self, event: &Event, first_ms: u64, ran_ms: u64) -> Stored {
        let floor = self.floor(&event.environment);
        let partition = self.partitions.get(&event.environment);
        let is_complete = floor == 0 || partition.is_none_or(|one| one.evicted == 0);
        // Events got the period that was the newest on their node, and that may have been behind by one.
        let is_held = || {
            let start = partition.and_then(|one| one.head.starts.range(floor + 1..).next());
            start.is_some_and(|(_, since_ms)| *since_ms <= first_ms)
        };
        match is_complete || is_held() || self.time_of(event).is_some() {
            true => self.enter(event, None, ran_ms),
            false => Stored::Late,
        }
    }

    fn has_room_for(&self, event: &Event) -> bool {
        let here = self.partitions.get(&event.environment);
        here.is_some_and(|here| here.tallies.contains_key(&tally_key(event)))
            || self.has_room_for_names(&event.environment)
    }

    pub(super) fn has_room_for_names(&self, environment: &str) -> bool {
        let all = || {
            self.partitions
                .values()
                .map(|one| one.tallies.len())
                .sum::<usize>()
        };
        self.partitions
            .get(environment)
            .is_none_or(|here| here.tallies.len() < COUNTED_HERE_MAX && all() < COUNTED_MAX)
    }

    /// Makes room for the names of an event, whatever the limit, if `is_configured` says so.
    pub(super) fn admit_names(
        &mut self,
        event: &Event,
        is_configured: impl FnOnce(&Event) -> bool,
    ) {
        if !self.has_room_for(event) && is_configured(event) {
            self.partition(&event.environment)
                .tallies
                .entry(tally_key(event))
                .or_default();
        }
    }

    /// Anyone can send browser events, so they must not end the periods of a server's events. They get a budget of their own.
    fn is_over_browser_budget(&self, event: &Event) -> bool {
        let here = event
            .is_from_browser()
            .then(|| self.partitions.get(&event.environment));
        here.flatten().map(Partition::load).is_some_and(|load| {
            load.servers > 0 && load.browsers >= self.budget(&event.environment).bytes()
        })
    }

    /// Puts an event into the older period in which another node took it. (I10)
    fn redate(&mut self, event: &Event, stamp: Stamp, [from, to]: [u64; 2], ran_ms: u64) {
        let (id, key) = (event.id_hash(), tally_key(event));
        let partition = self.partition(&event.environment);
        if let Some(held) = partition.periods.get_mut(&from) {
            held.ids.remove(&id);
            held.load.remove(event);
        }
        partition.periods.entry(to).or_default().load.add(event);
        let tally = partition.tallies.get_mut(&key);
        let count = tally.and_then(|tally| tally.held.get_mut(&from));
        // A client may have used one id twice, and the other one, of another variant, is what is counted.
        if let Some(count) = count.filter(|count| **count > 0) {
            *count -= 1;
            partition.count(key, to);
        }
        partition.hold(to, id, stamp, ran_ms);
        let key = (event.environment.clone(), id);
        let mut entered = self.entered.get_mut(&from).into_iter().flatten();
        match entered.position(|other| original(other).as_ref() == Some(&key)) {
            Some(at) => {
                let event = self.entered.entry(from).or_default().remove(at);
                self.entered.entry(to).or_default().push(event);
            }
            None => self.redated.entry(key).or_insert((from, to)).1 = to,
        }
    }

    /// The period of an event that comes now: the newest one, unless that is full or has lasted long enough.
    fn period_now(&self, environment: &str, ran_ms: u64) -> u64 {
        let Some(partition) = self.partitions.get(environment) else {
            return self.newest;
        };
        let newest = partition.head.newest;
        let len = match partition.periods.get(&newest).map(|period| period.load) {
            None => 0,
            Some(load) if load.servers > 0 || partition.load().servers > 0 => {
                load.servers / EVENT_BYTES
            }
            Some(load) => load.browsers / EVENT_BYTES,
        };
        let start_ms = partition.head.starts.get(&newest);
        let lasted_ms = start_ms.map(|since| ran_ms.saturating_sub(*since));
        let budget = self.budget(environment);
        let is_over =
            len >= (budget.events / PERIODS).max(1) || lasted_ms >= Some(budget.period_ms());
        newest.saturating_add(is_over.into())
    }

    /// Ends the periods that have lasted long enough, so that an idle environment's events expire too.
    pub(super) fn expire(&mut self, ran_ms: u64) {
        let used = self
            .partitions
            .iter()
            .filter(|(_, one)| !one.periods.is_empty());
        for environment in used.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let period_ms = self.budget(&environment).period_ms();
            let head = &mut self.partition(&environment).head;
            let (newest, since) = (
                head.newest,
                *head.starts.entry(head.newest).or_insert(ran_ms),
            );
            if ran_ms.saturating_sub(since) >= period_ms {
                self.rise_one(&environment, newest.saturating_add(1), ran_ms);
            }
        }
    }

    /// Hears of a period of all environments. What falls below the floor is folded into one number.
    pub(super) fn rise(&mut self, newest: u64) {
        if newest > self.newest {
            self.newest = newest;
            let evicted = self
                .partitions
                .values_mut()
                .flat_map(|one| one.rise(newest))
                .collect();
            self.forget(evicted);
        }
    }

    /// The same for one environment.
    pub(super) fn rise_one(&mut self, environment: &str, newest: u64, ran_ms: u64) {
        let partition = self.partition(environment);
        if newest > partition.head.newest {
            partition.head.starts.insert(newest, ran_ms);
            let is_deleted =
                epoch(newest) > epoch(partition.head.newest) && !partition.tallies.is_empty();
            let evicted = partition.rise(newest);
            self.has_shrunk |= is_deleted;
            self.forget(evicted);
        }
    }

    /// Removes the evicted chunks that no other partition needs, and evicted events that were not written yet.
    fn forget(&mut self, mut evicted: Vec<u64>) {
        for (environment, partition) in &mut self.partitions {
            evicted.retain(|first| !partition.chunks.contains_key(first));
            self.kept_from = self.kept_from.max(partition.head.kept_from);
            for (_, events) in self.entered.range_mut(..partition.floor()) {
                if events
                    .extract_if(.., |event| event.environment == *environment)
                    .count()
                    > 0
                {
                    partition.head.missed_before = self.next + 1;
                }
            }
        }
        self.forgotten.extend(evicted);
    }

    /// Takes over what another node counted in periods that it does not hold any more. Both knew of all events
    /// of a period before they forgot them, or were away; so the greater number is right.
    pub(super) fn merge(&mut self, counts: Vec<(Counted, u64)>) {
        let next = self.next;
        for (counted, count) in counts {
            let partition = self.partition(&counted.environment);
            if let Some(key) = partition.raise_old(counted, count) {
                partition.folded.insert(key);
                partition.head.missed_before = next + 1;
            }
        }
    }

    pub(super) fn counts(&self, environment: &str, flag: Option<&str>) -> Vec<(Counted, u64)> {
        let tallies = self
            .partitions
            .get(environment)
            .into_iter()
            .flat_map(|one| &one.tallies);
        tallies
            .filter(|((of, ..), _)| !of.is_empty() && flag.is_none_or(|flag| of == flag))
            .map(|(key, tally)| {
                (
                    counted(environment, key),
                    tally.old.saturating_add(tally.held.values().sum()),
                )
            })
            .collect()
    }

    pub(super) fn old_counts(&self, environment: &str) -> Vec<(Counted, u64)> {
        let tallies = self
            .partitions
            .get(environment)
            .into_iter()
            .flat_map(|one| &one.tallies);
        tallies
            .filter(|(_, tally)| tally.old > 0)
            .map(|(key, tally)| (counted(environment, key), tally.old))
            .collect()
    }

    pub(super) fn reader(&self, node: u64) -> Place {
        self.readers.get(&node).copied().unwrap_or_default()
    }

    /// Notes how far the store of a node was read; whether that is something new.
    pub(super) fn read_up_to(&mut self, node: u64, next: Place) -> bool {
        self.readers.insert(node, next) != Some(next)
    }

    /// What has to be written of the events that were taken.
    pub(super) fn take_chunks(&mut self, ran_ms: u64) -> Vec<Chunk> {
        let mut chunks = Vec::new();
        for (period, events) in std::mem::take(&mut self.entered) {
            let mut events = events.into_iter().peekable();
            while let Some(first) = events.next() {
                let mut bytes = first.bytes();
                let mut some = vec![first];
                while let Some(event) = events.next_if(|event| {
                    bytes += event.bytes();
                    let may_share = event.environment == some[0].environment;
                    bytes <= CHUNK_BYTES_MAX && some.len() < CHUNK_LEN_MAX && may_share
                }) {
                    some.push(event);
                }
                let chunk = Chunk {
                    first: self.next,
                    period,
                    ran_ms,
                    events: some,
                };
                self.next = chunk.end();
                self.index(&chunk);
                chunks.push(chunk);
            }
        }
        chunks
    }

    /// Adds a chunk to the partitions that retain its events, or removes it if none does.
    fn index(&mut self, chunk: &Chunk) {
        let (end, period, mut is_needed) = (chunk.end(), chunk.period, false);
        for events in chunk.events.chunk_by(|a, b| a.environment == b.environment) {
            let partition = self.partition(&events[0].environment);
            if period < partition.floor() {
                partition.head.kept_from = partition.head.kept_from.max(end);
                self.kept_from = self.kept_from.max(end);
                continue;
            }
            let extent = partition.chunks.entry(chunk.first).or_insert(Extent {
                end,
                period,
                exposures: 0,
                outcomes: 0,
            });
            let outcomes = events.iter().filter(|event| event.is_outcome()).count();
            extent.outcomes += outcomes as u32;
            extent.exposures += (events.len() - outcomes) as u32;
            is_needed = true;
        }
        if !is_needed {
            self.forgotten.push(chunk.first);
        }
    }

    /// Events that were written in other periods than those they belong to, by the former.
    pub(super) fn take_redated(&mut self) -> BTreeMap<(SmolStr, u64), Redated> {
        let mut written = BTreeMap::<_, Redated>::new();
        for (key, (from, to)) in std::mem::take(&mut self.redated) {
            written
                .entry((key.0.clone(), from))
                .or_default()
                .insert(key, to);
        }
        written
    }

    /// The chunks of a period, newest first.
    pub(super) fn chunks_of(&mut self, environment: &str, period: u64) -> Vec<u64> {
        let chunks = self.partition(environment).chunks.iter().rev();
        chunks
            .filter(|(_, chunk)| chunk.period == period)
            .map(|(first, _)| *first)
            .collect()
    }

    /// What a chunk becomes when some of its events belong to other periods; nothing when none does. Events keep their
    /// numbers, so whoever reads on gets each once.
    pub(super) fn split(&mut self, chunk: Chunk, redated: &mut Redated) -> Vec<Chunk> {
        let (first, written_in) = (chunk.first, chunk.period);
        let mut pieces: Vec<Chunk> = Vec::new();
        for (number, event) in (first..).zip(chunk.events) {
            let period = original(&event)
                .and_then(|key| redated.remove(&key))
                .unwrap_or(written_in);
            match pieces.last_mut().filter(|piece| piece.period == period) {
                Some(piece) => piece.events.push(event),
                None => pieces.push(Chunk {
                    first: number,
                    period,
                    ran_ms: chunk.ran_ms,
                    events: vec![event],
                }),
            }
        }
        if pieces.iter().all(|piece| piece.period == written_in) {
            return Vec::new();
        }
        for partition in self.partitions.values_mut() {
            partition.chunks.remove(&first);
        }
        pieces.iter().for_each(|piece| self.index(piece));
        pieces
    }

    /// The tallies whose old part changed, with that.
    pub(super) fn take_folded(&mut self) -> Vec<(Counted, u64)> {
        let mut folded = Vec::new();
        for (environment, partition) in &mut self.partitions {
            for key in std::mem::take(&mut partition.folded) {
                let old = partition.tallies.get(&key).map_or(0, |tally| tally.old);
                folded.push((counted(environment, &key), old));
            }
        }
        folded
    }

    /// The chunks that nobody needs any more.
    pub(super) fn take_forgotten(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.forgotten)
    }
}

/// The oldest period that is held by who knows of this newest one.
pub(super) fn floor(newest: u64) -> u64 {
    newest.saturating_sub(PERIODS - 1)
}

/// The environment and id of an event, unless it is a correction.
fn original(event: &Event) -> Option<(SmolStr, IdHash)> {
    event
        .corrects
        .is_none()
        .then(|| (event.environment.clone(), event.id_hash()))
}

/// From what was written, in the order: where it was, heads, old counts and readers, chunks.
impl EventIndex {
    pub(super) fn begin_at(&mut self, newest: u64, next: u64, kept_from: u64) {
        (self.newest, self.next, self.kept_from) = (newest, next, kept_from);
    }

    pub(super) fn put_head(&mut self, environment: &str, head: Head) {
        let partition = self.partition(environment);
        (partition.head, partition.saved) = (head.clone(), Some(head));
    }

    pub(super) fn put_old(&mut self, counted: Counted, count: u64) {
        self.partition(&counted.environment)
            .raise_old(counted, count);
    }

    pub(super) fn put_chunk(&mut self, chunk: &Chunk) {
        self.index(chunk);
        for event in &chunk.events {
            let (id, partition) = (event.id_hash(), self.partition(&event.environment));
            if event.corrects.is_some() {
                if let Some((period, _)) = partition.find(&id) {
                    partition.hold(period, id, event.stamp(), chunk.ran_ms);
                }
            } else if chunk.period >= partition.floor() {
                partition.add(chunk.period, id, event, chunk.ran_ms);
            }
        }
    }
}

/// 128 bits over parts of which none can pass for the end of the one before.
fn hash(parts: &[&str]) -> u128 {
    let mut hasher = Xxh3::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.digest128()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(n: usize, variant: &str) -> Event {
        Event::exposure(&n.to_string(), "e", variant)
    }

    #[test]
    fn what_clients_name_is_not_counted_without_bound() {
        let mut index = EventIndex::new(1 << 30, Duration::MAX);
        let elsewhere = |environment: usize, event: Event| Event {
            environment: environment.to_string().into(),
            ..event
        };
        for n in 0..COUNTED_HERE_MAX {
            let event = event(n, &n.to_string());
            assert_eq!(index.enter(&event, None, 0), Stored::New(0));
        }
        let more = event(COUNTED_HERE_MAX, "one more");
        assert_eq!(index.enter(&more, None, 0), Stored::Uncounted);
        let known = event(COUNTED_HERE_MAX, "7");
        assert_eq!(index.enter(&known, None, 0), Stored::New(0));
        // Others go on, up to what all may have together.
        for n in COUNTED_HERE_MAX..COUNTED_MAX {
            let event = elsewhere(n % 20, event(n, &n.to_string()));
            assert_eq!(index.enter(&event, None, 0), Stored::New(0));
        }
        let other = elsewhere(20, more.clone());
        assert_eq!(index.enter(&other, None, 0), Stored::Uncounted);
        // What another node took is counted here as well, or the two would differ.
        let other = Event {
            id: "x".into(),
            ..more
        };
        assert_eq!(index.enter(&other, Some(0), 0), Stored::New(0));
    }

    // I10
    #[test]
    fn an_id_that_came_twice_as_different_events_counts_once() {
        let total = |index: &EventIndex| -> u64 {
            let counts = index.counts("e", Some("f")).into_iter();
            counts.map(|(_, count)| count).sum()
        };
        // Of the other variant nothing is held in that period, or another event, or one that was and went.
        for (others, expected) in [(&[][..], 1), (&[2], 2), (&[2, 1], 2)] {
            let mut index = EventIndex::new(1 << 30, Duration::MAX);
            assert_eq!(index.enter(&event(0, "off"), Some(2), 0), Stored::New(2));
            for period in others {
                index.enter(&event(1, "on"), Some(*period), 0);
            }
            assert_eq!(total(&index), expected);
            assert_eq!(
                index.enter(&event(0, "on"), Some(1), 0),
                Stored::Duplicate(1)
            );
            assert_eq!(total(&index), expected, "{others:?}");
        }
    }

    // I10
    #[test]
    fn what_may_have_been_forgotten_is_not_counted_again() {
        // Ten events a period, one a millisecond.
        let mut index = EventIndex::new(10 * PERIODS, Duration::MAX);
        for n in 0..200 {
            assert!(matches!(
                index.enter(&event(n, "v"), None, n as u64),
                Stored::New(_)
            ));
        }
        let held = 10 * index.floor("e") as usize;
        assert_eq!(held, 120);
        for (n, first_ms, expected) in [
            (7, 7, Stored::Late),
            (held - 1, held - 1, Stored::Late),
            (held, held, Stored::Duplicate(12)),
            // New ones: whether they were here in the oldest period that is held, or just before it, nobody knows.
            (300, held + 9, Stored::Late),
            (301, held + 10, Stored::New(20)),
        ] {
            let again = index.enter_again(&event(n, "v"), first_ms as u64, 200);
            assert_eq!(again, expected, "{n}");
        }
        assert_eq!(index.counts("e", None)[0].1, 201);
        // Who has forgotten nothing yet knows them all.
        let mut young = EventIndex::new(1 << 30, Duration::MAX);
        assert_eq!(young.enter_again(&event(1, "v"), 0, 200), Stored::New(0));
    }

    #[test]
    fn the_largest_period_and_count_from_a_peer_do_not_wrap() {
        let mut index = EventIndex::new(PERIODS, Duration::MAX);
        let last = Stored::New(u64::MAX);
        assert_eq!(index.enter(&event(0, "v"), Some(u64::MAX), 0), last);
        assert_eq!(index.enter(&event(1, "v"), None, 0), last);
        let (counted, _) = index.counts("e", None).remove(0);
        index.merge(vec![(counted, u64::MAX)]);
        assert_eq!(index.counts("e", None)[0].1, u64::MAX);
    }

    #[test]
    fn a_chunk_is_bounded_in_bytes_and_never_empty() {
        let mut index = EventIndex::new(1 << 30, Duration::MAX);
        for n in 0..40 {
            let subject_key = "s".repeat(if n % 10 == 9 { CHUNK_BYTES_MAX } else { 900 });
            let subject_key = subject_key.into();
            let event = Event {
                subject_key,
                ..event(n, "v")
            };
            index.enter(&event, None, 0);
        }
        let chunks = index.take_chunks(0);
        let lens: Vec<usize> = chunks.iter().map(|chunk| chunk.events.len()).collect();
        assert_eq!(lens, [9, 1, 9, 1, 9, 1, 9, 1]);
        let firsts: Vec<u64> = chunks.iter().map(|chunk| chunk.first).collect();
        assert_eq!(firsts, [0, 9, 10, 19, 20, 29, 30, 39]);
    }

    #[test]
    fn parts_do_not_run_into_each_other() {
        assert_ne!(hash(&["ab", "c"]), hash(&["a", "bc"]));
        let counted = |variant: &str, experiment: Option<&str>| Counted {
            environment: "e".into(),
            flag: "f".into(),
            variant: variant.into(),
            experiment: experiment.map(Into::into),
        };
        assert_ne!(counted("v", None).hash(), counted("v", Some("")).hash());
    }
}
