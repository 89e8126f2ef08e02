//! History in memory: the plainest thing with the same answers.

use std::collections::BTreeMap;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::files::closed;
use super::index::Index;
use super::sled::lock;
use super::store::Id;
use super::{Extent, History, HistoryOptions, HistoryRecord, Keep, READ_LIMIT_MAX, Refill, spared};
use crate::storage::disk::Disk;

/// History in memory, with the same limits and answers; gone with the value. For the simulation,
/// where a restarted node finds it empty and refills it.
#[derive(Debug)]
pub struct MemoryHistory {
    options: HistoryOptions,
    state: Mutex<Memory>,
    volume: Option<Volume>,
}

/// The entries that a history queues while its disk is frozen. Fewer than a real one's, because a simulation writes less.
const QUEUE_LEN_MAX: usize = 20;

/// The simulated disk that a history pretends to write to.
struct Volume(AssertUnwindSafe<Arc<dyn Disk>>);

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Volume")
    }
}

#[derive(Debug, Default)]
struct Memory {
    applied: u64,
    closed: bool,
    /// Entries that were recorded since the disk froze.
    queued: usize,
    /// What was said last; until then what the options say.
    keep: Option<Keep>,
    records: BTreeMap<Id, Bytes>,
    objects: Index,
    spared: BTreeMap<Vec<u8>, Bytes>,
}

impl Memory {
    fn add(
        &mut self,
        records: impl IntoIterator<Item = HistoryRecord>,
        keep: &Keep,
        time_of: fn(&[u8]) -> u64,
    ) -> io::Result<()> {
        let mut trimmed = Vec::new();
        for record in records {
            if record.version == spared::VERSION {
                self.spared.insert(record.object, record.body);
                continue;
            }
            self.objects
                .add(&record.object, record.version, record.body.len());
            self.records
                .insert((record.version, record.object.clone()), record.body);
        }
        // Which records go is the same as if all came first: always the oldest.
        for object in self.objects.longer_than(keep.per_object_max) {
            for version in self.objects.expired(&object, &[], keep) {
                self.objects.remove(&object, version);
                trimmed.extend(self.records.remove(&(version, object.clone())));
            }
        }
        while self.records.first_key_value().is_some_and(|(_, body)| {
            self.records.len() as u64 > keep.total_max.max(1) || time_of(body) < keep.since_ms
        }) {
            let Some(((version, object), body)) = self.records.pop_first() else {
                break;
            };
            self.objects.remove(&object, version);
            trimmed.push(body);
        }
        for (object, body) in
            spared::after_trimming(&trimmed, |object| Ok(self.spared.get(object).cloned()))?
        {
            match body {
                Some(body) => self.spared.insert(object, body),
                None => self.spared.remove(&object),
            };
        }
        Ok(())
    }

    fn newest_first(&self, before: Option<u64>) -> impl Iterator<Item = HistoryRecord> {
        let all = self.records.iter().rev();
        let below = all
            .skip_while(move |((version, _), _)| before.is_some_and(|before| *version >= before));
        below.map(|((version, object), body)| HistoryRecord {
            object: object.clone(),
            version: *version,
            body: body.clone(),
        })
    }
}

impl MemoryHistory {
    /// An empty history. The sizes in bytes are not used.
    pub fn new(options: HistoryOptions) -> Self {
        Self {
            options,
            state: Mutex::default(),
            volume: None,
        }
    }

    /// The same, with a queue that fills while this disk is frozen.
    pub fn on(self, disk: Arc<dyn Disk>) -> Self {
        let volume = Some(Volume(AssertUnwindSafe(disk)));
        Self { volume, ..self }
    }

    fn is_frozen(&self) -> bool {
        self.volume.as_ref().is_some_and(|disk| disk.0.is_frozen())
    }

    fn open_state(&self) -> io::Result<MutexGuard<'_, Memory>> {
        let state = lock(&self.state);
        if state.closed {
            Err(closed())
        } else {
            Ok(state)
        }
    }
}

impl History for MemoryHistory {
    fn begin(&self, applied: u64, refill: Refill) -> io::Result<()> {
        match self.applied() < applied {
            true => refill(self),
            false => Ok(()),
        }
    }

    fn is_full(&self) -> bool {
        self.is_frozen() && lock(&self.state).queued >= QUEUE_LEN_MAX
    }

    fn record(&self, applied: u64, records: Vec<HistoryRecord>) {
        let Ok(mut state) = self.open_state() else {
            return;
        };
        state.queued = match self.is_frozen() {
            true => state.queued + 1,
            false => 0,
        };
        if applied > state.applied {
            let keep = state.keep.unwrap_or(self.options.keep);
            if let Err(error) = state.add(records, &keep, self.options.time_of) {
                tracing::error!(%error, "history: a trimmed value could not be kept");
            }
            state.applied = applied;
        }
    }

    fn keep(&self, keep: Keep) {
        lock(&self.state).keep = Some(keep);
    }

    fn applied(&self) -> u64 {
        lock(&self.state).applied
    }

    fn drain(&self) -> io::Result<u64> {
        self.open_state().map(|state| state.applied)
    }

    fn of_object(
        &self,
        object: &[u8],
        before: Option<u64>,
        limit: usize,
    ) -> io::Result<Vec<HistoryRecord>> {
        let state = self.open_state()?;
        let of_it = state
            .newest_first(before)
            .filter(|record| record.object == object);
        Ok(of_it.take(limit.min(READ_LIMIT_MAX)).collect())
    }

    fn latest(&self, before: Option<u64>, limit: usize) -> io::Result<Vec<HistoryRecord>> {
        let limit = limit.min(READ_LIMIT_MAX);
        let state = self.open_state()?;
        let mut records: Vec<HistoryRecord> = Vec::new();
        for record in state
            .newest_first(before)
            .take(if limit == 0 { 0 } else { usize::MAX })
        {
            if records.len() >= limit
                && records
                    .last()
                    .is_some_and(|last| last.version != record.version)
            {
                break;
            }
            records.push(record);
        }
        Ok(records)
    }

    fn objects_ending_with(&self, suffix: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.open_state()?.objects.ending_with(suffix))
    }

    fn spared(&self, object: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.open_state()?.spared.get(object).cloned())
    }

    fn extent(&self, object: &[u8]) -> io::Result<Extent> {
        let state = self.open_state()?;
        Ok(Extent {
            of_object: state.objects.count(object),
            oldest_of_object: state.objects.versions(object).next(),
            of_all: state.records.len() as u64,
            oldest: state.records.keys().next().map(|(version, _)| *version),
        })
    }

    fn for_each_up_to(
        &self,
        version_max: u64,
        f: &mut dyn FnMut(HistoryRecord) -> io::Result<()>,
    ) -> io::Result<()> {
        // A copy, so that `f` may call the history.
        let state = self.open_state()?;
        let spared = state
            .spared
            .iter()
            .rev()
            .map(|(object, body)| HistoryRecord {
                object: object.clone(),
                version: spared::VERSION,
                body: body.clone(),
            });
        let records = Vec::from_iter(state.newest_first(version_max.checked_add(1)).chain(spared));
        drop(state);
        records.into_iter().try_for_each(f)
    }

    fn replace_all(
        &self,
        applied: u64,
        records: &mut dyn Iterator<Item = io::Result<HistoryRecord>>,
    ) -> io::Result<()> {
        let records = records.collect::<io::Result<Vec<_>>>()?;
        let mut state = self.open_state()?;
        let mut fresh = Memory {
            applied,
            keep: state.keep,
            ..Memory::default()
        };
        let keep = state.keep.unwrap_or(self.options.keep);
        fresh.add(records, &keep, self.options.time_of)?;
        *state = fresh;
        Ok(())
    }

    fn failed(&self) -> Option<String> {
        None
    }

    fn close(&self) {
        lock(&self.state).closed = true;
    }
}
