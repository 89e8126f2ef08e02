//! Exposures: "subject S saw variant V of flag F at version N", each counted once by its event id (I10).
//!
//! A set that only grows needs no consensus, so this stays beside the Raft log: every node has a store of
//! its own, takes events in any order, and what one of them missed it copies from another. Source configuration,
//! but of a kind of its own: it decides nothing, and cannot be made anew from the log.
//!
//! What must hold:
//! - [`Exposures::ingest`] returns after what it stored is durable. An id that is held changes nothing.
//! - Nodes that hold the same events have the same counts, whatever each has forgotten meanwhile.
//! - What is held is bounded. Events belong to numbered **periods**, given by the node that takes them; the newest
//!   [`PERIODS`] are held, and of what was before only the counts stay (`index.rs`). No clock is compared with
//!   another one, and none that can be set is read: a period ends when it is full, or after a time that the
//!   store was open.
//!
//! The store also holds outcomes (`event.rs`). `reading.rs` serves exports and results, `exchange.rs` replication.
//! `index.rs` is what is known of the events, pure and in memory; `records.rs` the layout; `log.rs` where
//! records stand on a [`Disk`].
//!
//! Left out: how many nodes have to hold an event, and how they find out what they missed (the node's part).

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::storage::disk::{Disk, Space};

mod event;
mod exchange;
mod extent;
mod index;
mod last_used;
mod log;
mod losses;
mod partition;
mod reading;
mod records;
mod retention;
mod salvage;
mod side_records;
mod usage_parts;

pub use event::{Body, Context, Event, parse_time};
pub use exchange::{Evicted, Offer};
pub use index::{Budget, Counted, PERIODS, Stored};
pub use last_used::LastUsed;
pub use losses::{Loss, LossCause};
pub use reading::{Cursor, EventPage, Select, Usage};
pub use retention::Headroom;
pub use salvage::Verified;
pub use side_records::Checkpoint;
pub use usage_parts::UsagePart;

use index::EventIndex;
use log::EventLog;
pub(crate) use log::copy_files;
use records::{Chunk, Meta};
use side_records::SideRecords;

/// Most events that one read returns, whatever limit it asks for.
pub const PAGE_LEN_MAX: usize = 1_000;

/// Events that one read looks at, whatever it filters.
const SCAN_LEN_MAX: usize = 20_000;

/// So long after its first start others can say more of what was sent before that.
const YOUNG_MAX: Duration = Duration::from_secs(600);

/// Forgotten chunks removed with one batch.
const REMOVED_LEN_MAX: usize = 256;

/// Bytes of a file of a small store, and of a large one.
const FILE_LEN_MIN: u64 = 32 << 10;
const FILE_LEN_MAX: u64 = 32 << 20;

/// Starts that a store remembers. Whoever read it last before that reads it from the beginning.
const RUNS_MAX: usize = 64;

/// A place in the order in which a store took its events. It means something only to that store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The start of the store at which it was given.
    pub run: u64,
    /// The number of the next event.
    pub at: u64,
}

/// An event, with its period if a node has assigned one.
type PeriodAndEvent = (Option<u64>, Event);

/// Events to store together.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// The events.
    pub events: Vec<PeriodAndEvent>,
    /// The time since a client first sent them, if this is a retry.
    pub tried: Option<Duration>,
    /// The node that they were copied from, and where to continue there.
    pub copied: Option<(u64, Place)>,
}

/// Bounds of a store.
#[derive(Clone, Debug)]
pub struct ExposureOptions {
    /// Events held, about.
    pub events_max: u64,
    /// How long they are held at least while there are not more, in time that the store is open.
    pub held_min: Duration,
    /// Nothing is stored while less than twice its mark is free: the rest is for configuration (I10).
    pub space: Space,
    /// Differs from one start to the next.
    pub run: u64,
}

impl Default for ExposureOptions {
    fn default() -> Self {
        Self {
            events_max: 5_000_000,
            held_min: Duration::from_secs(7 * 86_400),
            space: Space::unbounded(),
            run: 0,
        }
    }
}

/// The exposures that one node holds. All calls may block; none panics.
///
/// ```
/// use std::{sync::Arc, time::Duration};
/// use pennon_raft_store::disk::MemoryDisk;
/// use pennon_raft_store::exposures::{Body, Event, ExposureOptions, Exposures, Input, Stored};
///
/// let now = Duration::ZERO;
/// let disk = Arc::new(MemoryDisk::new());
/// let (store, _) = Exposures::open(disk, ExposureOptions::default(), now)?;
/// let event = Event {
///     id: "c1-17".into(),
///     environment: "production".into(),
///     subject_key: "user-42".into(),
///     time_ms: 1_700_000_000_000,
///     corrects: None,
///     body: Body::Outcome { metric: "revenue".into(), value: 9.5 },
/// };
/// let twice = Input { events: vec![(None, event.clone()), (None, event)], ..Input::default() };
/// assert_eq!(store.ingest(&mut [twice], now)?, [[Stored::New(0), Stored::Duplicate(0)]]);
/// assert_eq!(store.usage("production").retained, 1);
///
/// // Refused: a closed store takes nothing any more.
/// store.close();
/// assert!(store.ingest(&mut [Input::default()], now).is_err());
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct Exposures {
    options: ExposureOptions,
    /// When it was opened, and for how long it had been open before, in milliseconds.
    opened: (Duration, u64),
    /// Each start of the store with the number of the event that came next, this one the last.
    runs: Vec<(u64, u64)>,
    /// Events below this number are durable.
    readable: AtomicU64,
    /// Held by whoever writes, from the first look at the index until all is durable.
    writing: Mutex<Writing>,
    /// That of `writing`, for health checks, which must not wait for a sync.
    failed: Arc<OnceLock<String>>,
    is_configured: OnceLock<IsConfigured>,
    index: Mutex<EventIndex>,
    exchange: Mutex<exchange::State>,
    side_records: Mutex<SideRecords>,
    log: EventLog,
}

/// Whether the names in an event are those of a flag or a metric that exists.
type IsConfigured = Box<dyn Fn(&Event) -> bool + Send + Sync>;

#[derive(Debug, Default)]
struct Writing {
    /// Chunks that nobody reads any more.
    forgotten: Vec<u64>,
    /// Why nothing is stored any more.
    failed: Arc<OnceLock<String>>,
    closed: bool,
}

impl Writing {
    /// # Errors
    /// When nothing is stored any more.
    fn check(&self) -> io::Result<()> {
        match self.failed.get() {
            Some(why) => Err(io::Error::other(why.clone())),
            None if self.closed => {
                let why = "the store is closed";
                Err(io::Error::new(io::ErrorKind::NotConnected, why))
            }
            None => Ok(()),
        }
    }

    fn fail(&mut self, why: &io::Error) {
        tracing::error!(%why, "exposures: storage is disabled until the node restarts");
        self.failed.get_or_init(|| format!("storing failed: {why}"));
    }
}

impl Exposures {
    /// Opens the store of a disk, in its directory `exposures`, and reads all of it. What cannot be used is set
    /// aside, in place of what was before, and an empty one is begun; then the second value says why.
    ///
    /// # Errors
    /// Only what an empty store would not mend: no permission, no space, no more files.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: ExposureOptions,
        now: Duration,
    ) -> io::Result<(Self, Option<String>)> {
        match Self::read(disk.clone(), options.clone(), now) {
            Err(why) if why.kind() == io::ErrorKind::InvalidData => {
                log::set_aside(&*disk)?;
                let why = format!("{why}; the files were renamed to exposures/*.damaged");
                Ok((Self::read(disk, options, now)?, Some(why)))
            }
            read => Ok((read?, None)),
        }
    }

    fn read(disk: Arc<dyn Disk>, options: ExposureOptions, now: Duration) -> io::Result<Self> {
        // Some twenty files when all is there that may be.
        let file_len = options.events_max.saturating_mul(8);
        let log = EventLog::open(disk, file_len.clamp(FILE_LEN_MIN, FILE_LEN_MAX))?;
        let mut index = EventIndex::new(options.events_max, options.held_min);
        let meta = records::read(&log, &mut index)?;
        if log.has_lost() {
            // Compaction may have moved events that were copied long ago into the batches that are gone.
            index.readers.clear();
        }
        let (is_new, meta) = (meta.is_none(), meta.unwrap_or_default());
        let (forgotten, next) = (index.take_forgotten(), index.next());
        let mut runs = meta.runs;
        runs.push((options.run, next));
        runs.drain(..runs.len().saturating_sub(RUNS_MAX));
        let failed = Arc::<OnceLock<String>>::default();
        let store = Self {
            options,
            opened: (now, meta.ran_ms),
            runs,
            readable: AtomicU64::new(next),
            writing: Mutex::new(Writing {
                forgotten,
                failed: failed.clone(),
                closed: false,
            }),
            failed,
            is_configured: OnceLock::new(),
            exchange: Mutex::new(exchange::State::new(index.readers.clone())),
            side_records: Mutex::new(SideRecords::new(records::side_records(&log)?)),
            index: Mutex::new(index),
            log,
        };
        // Whoever reads from a place of this start has to be understood after the next one. Without space that is left to
        // the next batch: at worst somebody reads all of it again.
        if !is_new && store.check_space().is_ok() {
            store.log.apply(&[store.meta(now)?])?;
        }
        Ok(store)
    }

    /// Stores batches together, durably, and returns the result of each event in their order. Afterwards each event has
    /// the period and time with which it is stored, or no period. (I10)
    ///
    /// # Errors
    /// The disk is nearly full (`StorageFull`: nothing was done), or failed: then nothing is taken any more.
    pub fn ingest(&self, inputs: &mut [Input], now: Duration) -> io::Result<Vec<Vec<Stored>>> {
        let mut writing = lock(&self.writing);
        writing.check()?;
        self.check_space()?;
        let ran_ms = self.ran_ms(now);
        let (mut changes, mut chunks, mut said) = (Vec::new(), BTreeMap::new(), Vec::new());
        let mut index = lock(&self.index);
        for input in inputs {
            let first_ms = input.tried.map(|since| {
                ran_ms.saturating_sub(since.as_millis().try_into().unwrap_or(u64::MAX))
            });
            if let Some((node, next)) = input.copied
                && index.read_up_to(node, next)
            {
                changes.push(records::reader(node, next)?);
            }
            let enter = |(period, event): &mut (Option<u64>, Event)| {
                if let (None, Some(is_configured)) = (&period, self.is_configured.get()) {
                    index.admit_names(event, is_configured);
                }
                let stored = match first_ms {
                    Some(first_ms) => index.enter_again(event, first_ms, ran_ms),
                    None => index.enter(event, *period, ran_ms),
                };
                if let Stored::Duplicate(_) = stored {
                    event.time_ms = index.time_of(event).unwrap_or(event.time_ms);
                }
                *period = stored.period();
                stored
            };
            said.push(input.events.iter_mut().map(enter).collect());
            index = self
                .redate(index, &mut chunks)
                .inspect_err(|why| writing.fail(why))?;
            // A batch forms the same chunks on every node, which therefore need not copy them from each other.
            for chunk in index.take_chunks(ran_ms) {
                lock(&self.exchange).remember(&chunk);
                chunks.insert(chunk.first, chunk);
            }
        }
        for chunk in chunks.into_values() {
            changes.push(chunk.record()?);
        }
        self.finish(&mut writing, index, changes, now)?;
        Ok(said)
    }

    /// Exempts the events that pass this test from the limit on distinct names. Only the first call counts.
    pub fn always_admit(&self, is_configured: impl Fn(&Event) -> bool + Send + Sync + 'static) {
        self.is_configured.get_or_init(|| Box::new(is_configured));
    }

    /// Whether an environment still takes events with names that are new and not configured.
    pub fn has_room_for_names(&self, environment: &str) -> bool {
        lock(&self.index).has_room_for_names(environment)
    }

    /// The budget of an environment that has none of its own.
    pub fn default_budget(&self) -> Budget {
        Budget {
            events: self.options.events_max,
            age: self.options.held_min,
        }
    }

    fn update(&self, now: Duration, change: impl FnOnce(&mut EventIndex, u64)) -> io::Result<()> {
        let mut writing = lock(&self.writing);
        writing.check()?;
        self.check_space()?;
        let mut index = lock(&self.index);
        change(&mut index, self.ran_ms(now));
        self.finish(&mut writing, index, Vec::new(), now)
    }

    /// Whether another store can say more of events that were first sent so long ago: this one is younger than that, and
    /// does not know what was held at the time. After some minutes it is as good as any.
    pub fn is_too_young(&self, since: Duration, now: Duration) -> bool {
        let ran = Duration::from_millis(self.ran_ms(now));
        ran < since.min(YOUNG_MAX) && {
            let index = lock(&self.index);
            index.newest() >= PERIODS || index.partitions.values().any(|one| one.evicted > 0)
        }
    }

    /// Writes events anew that belong to an older period than the one they were written in: seldom any, and late ones.
    fn redate<'a>(
        &'a self,
        mut index: MutexGuard<'a, EventIndex>,
        unwritten: &mut BTreeMap<u64, Chunk>,
    ) -> io::Result<MutexGuard<'a, EventIndex>> {
        for ((environment, written_in), mut ids) in index.take_redated() {
            for first in index.chunks_of(&environment, written_in) {
                if ids.is_empty() {
                    break;
                }
                let chunk = match unwritten.get(&first) {
                    Some(chunk) => Some(chunk.clone()),
                    None => {
                        // Async workers lock the index, so it is released for the read. The caller still excludes other
                        // writers, and readers stop at the last durable event.
                        drop(index);
                        let chunk = records::chunk(&self.log, first)?;
                        index = lock(&self.index);
                        chunk
                    }
                };
                let pieces = chunk
                    .into_iter()
                    .flat_map(|chunk| index.split(chunk, &mut ids));
                unwritten.extend(pieces.map(|piece| (piece.first, piece)));
            }
        }
        Ok(index)
    }

    /// Writes what the index says has changed, without holding up those who read it.
    fn finish(
        &self,
        writing: &mut Writing,
        mut index: MutexGuard<'_, EventIndex>,
        mut changes: Vec<log::Change>,
        now: Duration,
    ) -> io::Result<()> {
        for (counted, count) in index.take_folded() {
            changes.push(records::old_count(&counted, count)?);
        }
        writing.forgotten.extend(index.take_forgotten());
        let next = index.next();
        let readers = index.readers.clone();
        for (environment, partition) in &mut index.partitions {
            if partition.saved.as_ref() != Some(&partition.head) {
                changes.push(records::head(
                    environment,
                    partition.saved.insert(partition.head.clone()),
                )?);
            }
        }
        drop(index);
        changes.extend(lock(&self.side_records).take_unsaved()?);
        if changes.is_empty() && writing.forgotten.is_empty() {
            return Ok(());
        }
        let removed = writing.forgotten.len().min(REMOVED_LEN_MAX);
        changes.extend(writing.forgotten.drain(..removed).map(Chunk::removal));
        changes.push(self.meta(now)?);
        let applied = self.log.apply(&changes);
        applied.inspect_err(|why| writing.fail(why))?;
        self.readable.store(next, Ordering::Release);
        lock(&self.exchange).copied = readers;
        Ok(())
    }

    fn meta(&self, now: Duration) -> io::Result<log::Change> {
        let index = lock(&self.index);
        let meta = Meta {
            newest: index.newest(),
            next: index.next(),
            kept_from: index.kept_from(),
            ran_ms: self.ran_ms(now),
            runs: self.runs.clone(),
        };
        meta.record()
    }

    fn check_space(&self) -> io::Result<()> {
        let (space, mark) = (&self.options.space, self.options.space.min_free());
        match space.free_bytes() {
            Some(free) if free < 2 * mark => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the disk is nearly full; the remaining space is reserved for configuration",
            )),
            _ => Ok(()),
        }
    }

    /// How long the store has been open in its life, in milliseconds.
    fn ran_ms(&self, now: Duration) -> u64 {
        let (opened, before) = self.opened;
        let since = now.saturating_sub(opened).as_millis();
        before.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }

    /// Reads a page of the retained events of all environments, with their periods. Also returns where to continue.
    fn read_from(&self, begin: u64) -> io::Result<(Vec<PeriodAndEvent>, u64)> {
        let next = self.readable.load(Ordering::Acquire);
        let (mut events, mut at, mut seen) = (Vec::new(), begin, 0);
        let full = |events: &Vec<_>, seen| events.len() >= PAGE_LEN_MAX || seen >= SCAN_LEN_MAX;
        records::chunks(&self.log, begin, &mut |chunk| {
            let (chunk_end, index) = (chunk.end(), lock(&self.index));
            for (number, event) in (chunk.first..).zip(chunk.events) {
                if number < at || number >= next {
                    continue;
                }
                if full(&events, seen) {
                    return Ok(false);
                }
                (at, seen) = (number + 1, seen + 1);
                if chunk.period >= index.floor(&event.environment) {
                    events.push((Some(chunk.period), event));
                }
            }
            at = at.max(chunk_end.min(next));
            Ok(true)
        })?;
        let more = full(&events, seen) && at < next;
        Ok((events, if more { at } else { at.max(next) }))
    }

    fn place(&self, at: u64) -> Place {
        let run = self.options.run;
        Place { run, at }
    }

    /// Where to go on for somebody who has read up to a place; none when this store did not give it. What a
    /// start did not find any more, because it was lost with the power, was given to other events since.
    pub fn resume(&self, place: Place) -> Option<u64> {
        let known = self.runs.iter().position(|(run, _)| *run == place.run)?;
        let later = self.runs[known + 1..].iter().map(|(_, began)| *began);
        Some(later.fold(place.at, u64::min))
    }

    /// From where to read on in the store of another node.
    pub fn reader(&self, node: u64) -> Place {
        lock(&self.index).reader(node)
    }

    /// How often each variant was seen in an environment, of one flag if one is named. In the order of their names.
    pub fn counts(&self, environment: &str, flag: Option<&str>) -> Vec<(Counted, u64)> {
        lock(&self.index).counts(environment, flag)
    }

    /// What went wrong, if nothing is stored any more because of that.
    pub fn failed(&self) -> Option<String> {
        self.failed.get().cloned()
    }

    /// The damage that a read has found. Opening the store again sets its files aside.
    pub fn damage(&self) -> Option<String> {
        self.log.damage.get().cloned()
    }

    /// Lets go of the files. Later calls fail.
    pub fn close(&self) {
        lock(&self.writing).closed = true;
        self.log.close();
    }
}

impl Drop for Exposures {
    fn drop(&mut self) {
        self.close();
    }
}

/// Nothing that holds one of these locks can leave half a change behind.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::MemoryDisk;

    #[test]
    fn a_health_check_does_not_wait_for_a_write() {
        let opened = Exposures::open(
            Arc::new(MemoryDisk::new()),
            ExposureOptions::default(),
            Duration::ZERO,
        );
        let store = Arc::new(opened.unwrap().0);
        let (checked, (sender, answer)) = (store.clone(), std::sync::mpsc::channel());
        let _writing = lock(&store.writing);
        std::thread::spawn(move || sender.send(checked.failed()));
        assert_eq!(answer.recv_timeout(Duration::from_secs(60)), Ok(None));
    }
}
