//! Where the records of exposures stand: ordered keys, and batches that are written as a whole.
//!
//! ```text
//! exposures/<number>.log   batches one after the other; a file that is full is followed by the next one
//! batch                    format u8 | length u32 | crc32 u32 | body | zeros up to a multiple of 512
//! body                     number u64 | changes: key length u32, key, value length u32 (all ones: removed), value
//! ```
//! All numbers are little-endian; the crc covers the body. Keys and where their values stand are in memory, the
//! values are not. When more is written than twice what stands, what still stands in the oldest file is written
//! again at the end, and that file goes.
//!
//! What must hold: [`EventLog::apply`] returns after everything is durable, and nothing is written before the batch
//! before is: so only the last batch can be incomplete, or in doubt after a failed sync. That one is cut away,
//! or written again, when the log is opened. Anything else that cannot be read is damage, and an error of the kind
//! `InvalidData`. Batches that are missing at the end show only in `extent.rs`.
//!
//! Not sled, in which the history is: a cut of the power left it in a state that it did not open, with all that was
//! acknowledged. The history can be made anew from log and snapshot; exposures cannot.

mod damage;

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::extent::{Extent, ExtentFile};
use crate::storage::disk::{Disk, DiskFile, Open, read_fully, read_whole};

/// A key with its new value; none removes it.
pub(super) type Change = (Vec<u8>, Option<Vec<u8>>);

/// Hears of a key and its value; says whether to go on.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<bool>;

const DIRECTORY: &str = "exposures";
const SUFFIX: &str = ".log";
const SUFFIX_ASIDE: &str = ".damaged";

const FORMAT: u8 = 1;
const HEADER_LEN: usize = 9;
const REMOVED: u32 = u32::MAX;

/// What a disk writes as a whole. A batch begins with one of its own, so that what was durable before is not
/// written again with it.
const SECTOR_LEN: usize = 512;

/// A file is full at some length, and one more batch may have begun before: far more than that.
const FILE_LEN_MAX: u64 = 1 << 32;

/// Keys looked up at once.
const SCAN_LEN: usize = 64;

/// See the module.
pub(super) struct EventLog {
    disk: Arc<dyn Disk>,
    /// Bytes after which a file is full.
    file_len: u64,
    state: Mutex<State>,
    /// The first damage that a read has found.
    pub(super) damage: OnceLock<String>,
    /// Whether durable batches are gone, until [`EventLog::accept_loss`]. Outside of `state`, which is held during a sync.
    has_lost: AtomicBool,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    /// The number of the next batch.
    next: u64,
    /// The files before this one are to be rewritten, and take no more batches.
    retired_below: u64,
    files: BTreeMap<u64, Segment>,
    keys: BTreeMap<Vec<u8>, Place>,
    /// Opened with the first write.
    extent: Option<ExtentFile>,
}

struct Segment {
    file: Arc<dyn DiskFile>,
    len: u64,
    /// Bytes of values that still stand.
    standing: u64,
}

/// Where a value stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    file: u64,
    at: u64,
    len: u32,
}

impl EventLog {
    /// Reads all files. A log without any has none until something is written.
    ///
    /// # Errors
    /// Damage, of the kind `InvalidData`; or those of the disk.
    pub(super) fn open(disk: Arc<dyn Disk>, file_len: u64) -> io::Result<Self> {
        let mut state = State::default();
        let numbers = files_in(&*disk)?;
        let extent = Extent::load(&*disk, !numbers.is_empty())?;
        if let (Some(extent), Some(first)) = (extent, numbers.first())
            && *first > extent.oldest_file
        {
            return Err(damaged(&format!("{} is missing", path(extent.oldest_file))));
        }
        for (&number, after) in numbers.iter().zip(1..) {
            let file = disk.open(&path(number), Open::Existing)?;
            let is_last = after == numbers.len();
            state.read(number, file.into(), is_last)?;
        }
        if !numbers.is_empty() {
            sync_names(&*disk)?;
        }
        let has_lost = extent.is_some_and(|extent| state.next < extent.next_batch);
        if has_lost {
            record_loss(&*disk)?;
        }
        let state = Mutex::new(state);
        Ok(Self {
            disk,
            file_len,
            state,
            damage: OnceLock::new(),
            has_lost: has_lost.into(),
        })
    }

    pub(super) fn has_lost(&self) -> bool {
        self.has_lost.load(Ordering::Acquire)
    }

    /// Takes what is here now for all that there must be.
    pub(super) fn accept_loss(&self) -> io::Result<()> {
        let mut state = self.lock()?;
        state.record_extent(&*self.disk, ExtentFile::write_durably)?;
        self.has_lost.store(false, Ordering::Release);
        Ok(())
    }

    /// Makes these changes, all or none of them; durable when it returns. After an error nothing may be written any
    /// more until the log is opened again.
    pub(super) fn apply(&self, changes: &[Change]) -> io::Result<()> {
        let mut state = self.lock()?;
        self.write(&mut state, changes)?;
        self.tidy(&mut state)
    }

    /// Hands over what stands from a key up to another one, in order, until `f` says false. What is written
    /// meanwhile may be missing.
    pub(super) fn scan(&self, from: Vec<u8>, to: Vec<u8>, f: Visit<'_>) -> io::Result<()> {
        let mut from = Included(from);
        loop {
            let state = self.lock()?;
            let found = state.keys.range((from, Excluded(to.clone())));
            let found: Vec<_> = found
                .take(SCAN_LEN)
                .filter_map(|(key, place)| Some((key.clone(), state.value(place)?)))
                .collect();
            drop(state);
            let Some((last, _)) = found.last() else {
                return Ok(());
            };
            from = Excluded(last.clone());
            for (key, value) in found {
                let visited = value.read().and_then(|value| f(&key, &value));
                if !visited.inspect_err(|why| self.note(why))? {
                    return Ok(());
                }
            }
        }
    }

    fn note(&self, why: &io::Error) {
        if why.kind() == io::ErrorKind::InvalidData {
            self.damage.get_or_init(|| {
                tracing::error!(%why, "the event store is damaged");
                format!("the event store is damaged: {why}")
            });
        }
    }

    /// Has [`EventLog::compact`] rewrite all present files.
    pub(super) fn retire(&self) -> io::Result<()> {
        let mut state = self.lock()?;
        state.retired_below = state.files.last_key_value().map_or(0, |(last, _)| last + 1);
        Ok(())
    }

    /// Rewrites one retired file without what was removed from it. False if there is none, or no space.
    pub(super) fn compact(&self) -> io::Result<bool> {
        let mut state = self.lock()?;
        match state.files.first_key_value() {
            Some((oldest, _)) if *oldest < state.retired_below => self.rewrite_oldest(&mut state),
            _ => Ok(false),
        }
    }

    /// Lets go of the files.
    pub(super) fn close(&self) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = State {
            is_closed: true,
            ..State::default()
        };
    }

    fn lock(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let closed = || io::Error::new(io::ErrorKind::NotConnected, "the store is closed");
        (!state.is_closed).then_some(state).ok_or_else(closed)
    }

    fn write(&self, state: &mut State, changes: &[Change]) -> io::Result<()> {
        let (bytes, values) = frame(state.next, changes)?;
        let last = state.files.last_key_value();
        let number = match last {
            Some((number, last)) if last.len < self.file_len && *number >= state.retired_below => {
                *number
            }
            _ => {
                let number = last.map_or(1, |(number, _)| number + 1);
                self.disk.create_dir_all(DIRECTORY)?;
                let file = self.disk.open(&path(number), Open::CreateNew)?.into();
                sync_names(&*self.disk)?;
                state.files.insert(number, Segment::new(file));
                number
            }
        };
        let Some(last) = state.files.get_mut(&number) else {
            return Err(damaged("the last file is missing")); // It was found or made just now.
        };
        last.file.write_at(&bytes, last.len)?;
        last.file.sync_data()?;
        let at = last.len;
        last.len += bytes.len() as u64;
        state.next += 1;
        for ((key, _), value) in changes.iter().zip(values) {
            state.put(number, at, key, value);
        }
        if !self.has_lost() {
            // Without any durable record, a deletion after a power cut would look like a new node.
            let write = match state.extent.is_none() {
                true => ExtentFile::write_durably,
                false => ExtentFile::write,
            };
            state.record_extent(&*self.disk, write)?;
        }
        Ok(())
    }

    /// Takes the oldest file away when there is much in all of them that does not stand any more.
    fn tidy(&self, state: &mut State) -> io::Result<()> {
        let (len, standing) = state.files.values().fold((0, 0), |(len, standing), file| {
            (len + file.len, standing + file.standing)
        });
        if state.files.len() < 2 || len < 2 * standing + 2 * self.file_len {
            return Ok(());
        }
        self.rewrite_oldest(state).map(drop)
    }

    /// Moves what stands in the oldest file to the end, and removes that file. False without the space for it.
    fn rewrite_oldest(&self, state: &mut State) -> io::Result<bool> {
        let Some((&oldest, file)) = state.files.first_key_value() else {
            return Ok(false);
        };
        if matches!(self.disk.free_bytes(), Ok(Some(free)) if free < 2 * file.standing) {
            return Ok(false);
        }
        let here = state.keys.iter().filter(|(_, place)| place.file == oldest);
        let here = here.filter_map(|(key, place)| Some((key.clone(), state.value(place)?)));
        let standing = here.map(|(key, value)| Ok((key, Some(value.read()?))));
        let standing: Vec<Change> = standing.collect::<io::Result<_>>()?;
        if !standing.is_empty() {
            self.write(state, &standing)?;
        }
        // What was removed in it was written in it or before: nothing that is older is left.
        state.files.remove(&oldest);
        if !self.has_lost() {
            state.record_extent(&*self.disk, ExtentFile::write_durably)?;
        }
        self.disk.remove(&path(oldest))?;
        self.disk.sync_dir(DIRECTORY).map(|()| true)
    }
}

impl State {
    fn record_extent(
        &mut self,
        disk: &dyn Disk,
        write: fn(&ExtentFile, Extent) -> io::Result<()>,
    ) -> io::Result<()> {
        let extent = Extent {
            oldest_file: self.files.keys().next().copied().unwrap_or(1),
            next_batch: self.next,
        };
        match &self.extent {
            Some(file) => write(file, extent),
            None => write(self.extent.insert(ExtentFile::open(disk)?), extent),
        }
    }

    /// Takes a file over that was written before.
    fn read(&mut self, number: u64, file: Arc<dyn DiskFile>, is_last: bool) -> io::Result<()> {
        let bytes = read_whole(&*file, FILE_LEN_MAX)?;
        self.files.insert(number, Segment::new(file.clone()));
        let (mut at, mut last) = (0, 0..0);
        while let Some(batch) = Batch::read(&bytes[at..]) {
            let is_first = self.files.len() == 1 && at == 0;
            if batch.number != self.next && !is_first {
                return Err(damaged(&format!("a batch is missing in {}", path(number))));
            }
            self.next = batch.number + 1;
            for (key, value) in batch.changes {
                self.put(number, at as u64, &key, value);
            }
            last = at..at + batch.len;
            at = last.end;
        }
        let rest = &bytes[at.min(bytes.len())..];
        let goes_on = rest
            .chunks(SECTOR_LEN)
            .enumerate()
            .any(|(sector, _)| Batch::read(&rest[sector * SECTOR_LEN..]).is_some());
        if !rest.is_empty() && (!is_last || goes_on) {
            let text = format!("{} cannot be read from byte {at} on", path(number));
            return Err(damaged(&text));
        }
        if is_last {
            // Its sync may have failed; a disk does not try that twice, and says nothing. (I10)
            file.write_at(&bytes[last.clone()], last.start as u64)?;
            file.set_len(at as u64)?;
            file.sync_all()?;
        }
        if let Some(segment) = self.files.get_mut(&number) {
            segment.len = at as u64;
        }
        Ok(())
    }

    /// Notes where the newest value of a key stands, in a batch that begins at `at`.
    fn put(&mut self, file: u64, at: u64, key: &[u8], value: InBatch) {
        let place = value.map(|value| Place {
            file,
            at: at + value.start as u64,
            len: value.len() as u32,
        });
        let before = match place {
            Some(place) => self.keys.insert(key.to_owned(), place),
            None => self.keys.remove(key),
        };
        if let Some(place) = place
            && let Some(segment) = self.files.get_mut(&file)
        {
            segment.standing += u64::from(place.len);
        }
        if let Some(before) = before
            && let Some(segment) = self.files.get_mut(&before.file)
        {
            segment.standing -= u64::from(before.len);
        }
    }

    fn value(&self, place: &Place) -> Option<Value> {
        let file = self.files.get(&place.file)?.file.clone();
        let place = *place;
        Some(Value { file, place })
    }
}

impl Segment {
    fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            len: 0,
            standing: 0,
        }
    }
}

/// A value that stands, or did a moment ago.
struct Value {
    file: Arc<dyn DiskFile>,
    place: Place,
}

impl Value {
    fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.place.len as usize];
        match read_fully(&*self.file, &mut bytes, self.place.at)? {
            len if len == bytes.len() => Ok(bytes),
            _ => Err(damaged("an exposure file was truncated")),
        }
    }
}

/// Where the value of a change is in its batch; none where it removes one.
type InBatch = Option<Range<usize>>;

/// A batch as it stands in a file.
struct Batch {
    number: u64,
    changes: Vec<(Vec<u8>, InBatch)>,
    len: usize,
}

impl Batch {
    /// The batch that these bytes begin with; none when it is not whole.
    fn read(bytes: &[u8]) -> Option<Self> {
        let (&format, header) = bytes.split_first()?;
        let [length, crc] = [0, 4].map(|at| number_at(header, at));
        let end = HEADER_LEN.checked_add(length? as usize)?;
        let body = bytes.get(HEADER_LEN..end)?;
        if format != FORMAT || crc32fast::hash(body) != crc? {
            return None;
        }
        let number = u64::from_le_bytes(body.get(..8)?.try_into().ok()?);
        let (mut changes, mut at) = (Vec::new(), HEADER_LEN + 8);
        while at < end {
            let key = at + 4..at + 4 + number_at(bytes, at)? as usize;
            let value = key.end + 4;
            let len = number_at(bytes, key.end)?;
            let value = (len != REMOVED).then(|| value..value + len as usize);
            at = value.as_ref().map_or(key.end + 4, |value| value.end);
            changes.push((bytes.get(key)?.to_owned(), value));
        }
        let len = end.next_multiple_of(SECTOR_LEN);
        (at == end && bytes.len() >= len).then_some(Self {
            number,
            changes,
            len,
        })
    }
}

fn number_at(bytes: &[u8], at: usize) -> Option<u32> {
    let number = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(number.try_into().ok()?))
}

/// A batch as it is written, and where the value of each change is in it.
fn frame(number: u64, changes: &[Change]) -> io::Result<(Vec<u8>, Vec<InBatch>)> {
    let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "a batch is too long");
    let mut bytes = vec![0; HEADER_LEN];
    bytes.extend_from_slice(&number.to_le_bytes());
    let mut values = Vec::with_capacity(changes.len());
    for (key, value) in changes {
        bytes.extend_from_slice(&u32::try_from(key.len()).map_err(too_long)?.to_le_bytes());
        bytes.extend_from_slice(key);
        let len = value
            .as_ref()
            .map_or(Ok(REMOVED), |value| value.len().try_into());
        bytes.extend_from_slice(&len.map_err(too_long)?.to_le_bytes());
        let at = bytes.len();
        bytes.extend_from_slice(value.as_deref().unwrap_or_default());
        values.push(value.as_ref().map(|_| at..bytes.len()));
    }
    let length = u32::try_from(bytes.len() - HEADER_LEN).map_err(too_long)?;
    let crc = crc32fast::hash(&bytes[HEADER_LEN..]);
    bytes[0] = FORMAT;
    bytes[1..5].copy_from_slice(&length.to_le_bytes());
    bytes[5..9].copy_from_slice(&crc.to_le_bytes());
    bytes.resize(bytes.len().next_multiple_of(SECTOR_LEN), 0);
    Ok((bytes, values))
}

fn record_loss(disk: &dyn Disk) -> io::Result<()> {
    ExtentFile::open(disk)?.write_durably(Extent::LOST)
}

/// Gives files that cannot be used another name, in place of those that had it before.
pub(super) fn set_aside(disk: &dyn Disk) -> io::Result<()> {
    record_loss(disk)?;
    for name in names_in(disk)? {
        if name.ends_with(SUFFIX_ASIDE) {
            disk.remove(&format!("{DIRECTORY}/{name}"))?;
        }
    }
    for number in files_in(disk)? {
        let path = path(number);
        disk.rename(&path, &format!("{path}{SUFFIX_ASIDE}"))?;
    }
    disk.sync_dir(DIRECTORY)
}

/// Copies the files of a closed log to a disk that has none, durably.
pub(crate) fn copy_files(from: &dyn Disk, to: &dyn Disk) -> io::Result<()> {
    to.create_dir_all(DIRECTORY)?;
    let numbers = files_in(from)?;
    for path in numbers.iter().copied().map(path) {
        let bytes = read_whole(&*from.open(&path, Open::Existing)?, FILE_LEN_MAX)?;
        let copy = to.open(&path, Open::CreateNew)?;
        copy.write_at(&bytes, 0)?;
        copy.sync_all()?;
    }
    if let Some(extent) = Extent::load(from, !numbers.is_empty())? {
        ExtentFile::open(to)?.write_durably(extent)?;
    }
    sync_names(to)
}

/// The numbers of the files, oldest first. What has another name is not ours.
fn files_in(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    let names = names_in(disk)?;
    let numbers = names.iter().filter_map(|name| {
        let number = name.strip_suffix(SUFFIX)?.parse().ok()?;
        (path(number) == format!("{DIRECTORY}/{name}")).then_some(number)
    });
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn names_in(disk: &dyn Disk) -> io::Result<Vec<String>> {
    match disk.exists(DIRECTORY)? {
        true => disk.list(DIRECTORY),
        false => Ok(Vec::new()),
    }
}

fn path(number: u64) -> String {
    format!("{DIRECTORY}/{number:016}{SUFFIX}")
}

/// Makes the names of all files durable, and that of their directory.
fn sync_names(disk: &dyn Disk) -> io::Result<()> {
    disk.sync_dir(DIRECTORY)?;
    disk.sync_dir("")
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
