//! A relay's copy on disk: one file of excerpts, of which the first is whole. It is written anew when the others outweigh that.

use std::io;
use std::sync::Arc;

use pennon_raft_store::codec;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::disk::{Disk, DiskFile, Open, read_whole};
use pennon_raft_store::machine::{Excerpt, Machine};

use crate::server::store::RELAY_FILE as FILE;

const NEW_FILE: &str = "relay-state.new";
const FORMAT: u8 = 1;
/// The format, the length and the checksum before each excerpt.
const HEADER_LEN: usize = 9;
const FILE_LEN_MAX: u64 = 2 << 30;
/// A small state is not rewritten for every few changes.
const SLACK: u64 = 1 << 20;

pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    /// None until the file is written anew.
    tail: Option<Tail>,
}

struct Tail {
    file: Box<dyn DiskFile>,
    len: u64,
    len_max: u64,
}

impl Journal {
    /// Also returns the stored state, if there is one.
    pub(super) fn open(disk: Arc<dyn Disk>) -> io::Result<(Self, Option<Machine>)> {
        let bytes = match disk.exists(FILE)? {
            true => read_whole(&*disk.open(FILE, Open::Existing)?, FILE_LEN_MAX)?,
            false => Vec::new(),
        };
        let (mut machine, mut rest) = (None, &bytes[..]);
        while let Some((next, len)) = read_next(machine.as_ref(), rest) {
            (machine, rest) = (Some(next), &rest[len..]);
        }
        // A crash can cut the last excerpt off, which was never served. After any other damage, an older state could undo a kill switch.
        if record_len(rest)
            .is_some_and(|len| len < rest.len() && rest[len..].iter().any(|byte| *byte != 0))
            || machine.is_none() && !rest.is_empty()
        {
            tracing::error!(
                "{FILE} is damaged; this relay serves nothing until it reaches the cluster"
            );
            machine = None;
        }
        Ok((Self { disk, tail: None }, machine))
    }

    /// Makes `next`, which `excerpt` led to, durable.
    pub(super) fn store(&mut self, excerpt: &Excerpt, next: &Machine) -> io::Result<()> {
        let record = codec::encode(FORMAT, excerpt).map_err(io::Error::other)?;
        // After a failure the end of the file is unknown, so the tail is not put back.
        let Some(mut tail) = self
            .tail
            .take()
            .filter(|tail| tail.len + record.len() as u64 <= tail.len_max)
        else {
            return self.rewrite(next);
        };
        tail.file.write_at(&record, tail.len)?;
        tail.file.sync_data()?;
        tail.len += record.len() as u64;
        self.tail = Some(tail);
        Ok(())
    }

    fn rewrite(&mut self, machine: &Machine) -> io::Result<()> {
        let record =
            codec::encode(FORMAT, &machine.excerpt(None, None)).map_err(io::Error::other)?;
        let file = self.disk.open(NEW_FILE, Open::CreateOrOpen)?;
        file.set_len(0)?;
        file.write_at(&record, 0)?;
        file.sync_all()?;
        self.disk.rename(NEW_FILE, FILE)?;
        self.disk.sync_dir("")?;
        let len = record.len() as u64;
        self.tail = Some(Tail {
            file: self.disk.open(FILE, Open::Existing)?,
            len,
            len_max: 2 * len + SLACK,
        });
        Ok(())
    }

    /// Removes a state that is no longer the one that is served.
    pub(super) fn discard(&mut self) -> io::Result<()> {
        self.tail = None;
        if self.disk.exists(FILE)? {
            self.disk.remove(FILE)?;
        }
        self.disk.sync_dir("")
    }
}

fn record_len(bytes: &[u8]) -> Option<usize> {
    Some(HEADER_LEN + u32::from_le_bytes(bytes.get(1..5)?.try_into().ok()?) as usize)
}

/// The state after the first excerpt in `bytes`, and that one's length.
fn read_next(machine: Option<&Machine>, bytes: &[u8]) -> Option<(Machine, usize)> {
    let len = record_len(bytes)?;
    let excerpt: Excerpt = codec::decode(FORMAT, bytes.get(..len)?).ok()?;
    let next = machine
        .unwrap_or(&Machine::new(ClusterId::new(0)))
        .with_excerpt(&excerpt)?;
    Some((next, len))
}

#[cfg(test)]
mod tests {
    use pennon_raft_store::disk::MemoryDisk;
    use pennon_raft_store::log::LogId;
    use pennon_raft_store::machine::Entry;

    use super::*;

    /// A disk with versions 1 to 3, and the length of its file.
    fn stored() -> (Arc<dyn Disk>, u64) {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (mut journal, _) = Journal::open(disk.clone()).unwrap();
        let mut source = Machine::new(ClusterId::new(7));
        for index in 1..=3 {
            source.apply(LogId { term: 1, index }, Entry::Blank);
            journal.store(&source.excerpt(None, None), &source).unwrap();
        }
        let len = disk.open(FILE, Open::Existing).unwrap().len().unwrap();
        (disk, len)
    }

    fn version(disk: Arc<dyn Disk>) -> Option<u64> {
        Journal::open(disk)
            .unwrap()
            .1
            .map(|machine| machine.version().get())
    }

    #[test]
    fn an_excerpt_that_a_crash_cut_off_is_dropped() {
        let (disk, len) = stored();
        assert_eq!(version(disk.clone()), Some(3));
        disk.open(FILE, Open::Existing)
            .unwrap()
            .set_len(len - 1)
            .unwrap();
        assert_eq!(version(disk), Some(2));
    }

    #[test]
    fn damage_in_the_middle_gives_no_older_state() {
        let (disk, len) = stored();
        disk.open(FILE, Open::Existing)
            .unwrap()
            .write_at(b"xxxx", len / 2)
            .unwrap();
        assert_eq!(version(disk), None);
    }
}
