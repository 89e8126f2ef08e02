//! Finds damage in the files of an open log, and reads what is intact in those that were set aside.

use std::io;
use std::sync::Mutex;

use super::{
    Batch, DIRECTORY, EventLog, FILE_LEN_MAX, HEADER_LEN, SECTOR_LEN, SUFFIX, SUFFIX_ASIDE,
    Segment, State, damaged, names_in, number_at, path,
};
use crate::storage::disk::{DiskFile, Open, read_fully, read_whole};

/// About how many bytes one call of [`EventLog::verify`] reads.
const STEP_LEN: u64 = 4 << 20;

impl EventLog {
    /// Checks the next batches from a file number and an offset on, as opening does. Returns where to continue, if anywhere.
    pub(in crate::exposures) fn verify(&self, from: (u64, u64)) -> io::Result<Option<(u64, u64)>> {
        let state = self.lock()?;
        let Some((&number, segment)) = state.files.range(from.0..).next() else {
            return Ok(None);
        };
        let is_last = state.files.range(number + 1..).next().is_none();
        // Bytes below this length are never written again.
        let (file, len) = (segment.file.clone(), segment.len);
        drop(state);
        let mut at = if number == from.0 { from.1 } else { 0 };
        let end = len.min(at + STEP_LEN);
        while at < end {
            let Some(batch) = batch_at(&*file, at, len)? else {
                let why = damaged(&format!("{} cannot be read at byte {at}", path(number)));
                self.note(&why);
                return Err(why);
            };
            at += batch.len as u64;
        }
        Ok(match at < len {
            true => Some((number, at)),
            false => (!is_last).then_some((number + 1, 0)),
        })
    }

    /// The intact batches of the files that were set aside, for reading only.
    pub(in crate::exposures) fn remains(&self) -> io::Result<Self> {
        let mut state = State::default();
        let suffix = format!("{SUFFIX}{SUFFIX_ASIDE}");
        let mut names = names_in(&*self.disk)?;
        names.retain(|name| name.ends_with(&suffix));
        names.sort_unstable();
        for (name, number) in names.iter().zip(1..) {
            let path = format!("{DIRECTORY}/{name}");
            let file = self.disk.open(&path, Open::Existing)?;
            let bytes = read_whole(&*file, FILE_LEN_MAX)?;
            state.files.insert(number, Segment::new(file.into()));
            let mut at = 0;
            while at < bytes.len() {
                let Some(batch) = Batch::read(&bytes[at..]) else {
                    at += SECTOR_LEN;
                    continue;
                };
                for (key, value) in batch.changes {
                    state.put(number, at as u64, &key, value);
                }
                at += batch.len;
            }
        }
        Ok(Self {
            disk: self.disk.clone(),
            file_len: self.file_len,
            state: Mutex::new(state),
            damage: Default::default(),
            has_lost: Default::default(),
        })
    }
}

/// The batch at an offset of a file whose batches end at `len`; `None` if it is not whole.
fn batch_at(file: &dyn DiskFile, at: u64, len: u64) -> io::Result<Option<Batch>> {
    let mut header = [0; HEADER_LEN];
    read_fully(file, &mut header, at)?;
    let body_len = number_at(&header, 1).unwrap_or_default() as usize;
    let batch_len = (HEADER_LEN + body_len).next_multiple_of(SECTOR_LEN);
    if at + batch_len as u64 > len {
        return Ok(None);
    }
    let mut bytes = vec![0; batch_len];
    let found = read_fully(file, &mut bytes, at)?;
    Ok(Batch::read(&bytes[..found]))
}
