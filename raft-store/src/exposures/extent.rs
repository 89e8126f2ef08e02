//! Which event files there must be, recorded outside their directory, so that a deletion or a truncation is noticed.
//!
//! ```text
//! events.extent   format u8 = 1 | length u32 | crc32 u32 | oldest file u64 | next batch u64
//! ```
//! It is written after each batch is durable, but synced only after the first one of a run: an older record only demands less.

use std::io;

use serde::{Deserialize, Serialize};

use crate::storage::codec;
use crate::storage::disk::{Disk, DiskFile, Open, read_fully};

/// Named so that removing `exposures*` leaves it.
const FILE: &str = "events.extent";
const FORMAT: u8 = 1;
const RECORD_LEN: usize = 25;

/// The files of a log reach from one with this number, or an older one, at least up to this batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Extent {
    pub(super) oldest_file: u64,
    pub(super) next_batch: u64,
}

impl Extent {
    /// No log reaches it, so a loss is still known after more batches and a restart.
    pub(super) const LOST: Self = Self {
        oldest_file: u64::MAX,
        next_batch: u64::MAX,
    };

    /// `None` if there is no record, or a power cut has torn it. Even a torn record
    /// shows that there were files.
    pub(super) fn load(disk: &dyn Disk, has_files: bool) -> io::Result<Option<Self>> {
        if !disk.exists(FILE)? {
            return Ok(None);
        }
        let mut bytes = [0; RECORD_LEN];
        read_fully(&*disk.open(FILE, Open::Existing)?, &mut bytes, 0)?;
        let extent = codec::decode(FORMAT, &bytes).inspect_err(|why| {
            tracing::warn!(%why, "{FILE} is unreadable; cannot check for truncated event files");
        });
        Ok(extent.ok().or((!has_files).then_some(Self::LOST)))
    }
}

/// The record on a disk. The file stays open, because a node may run out of file descriptors.
pub(super) struct ExtentFile(Box<dyn DiskFile>);

impl ExtentFile {
    pub(super) fn open(disk: &dyn Disk) -> io::Result<Self> {
        let file = disk.open(FILE, Open::CreateOrOpen)?;
        disk.sync_dir("")?;
        Ok(Self(file))
    }

    pub(super) fn write(&self, extent: Extent) -> io::Result<()> {
        let bytes = codec::encode(FORMAT, &extent).map_err(io::Error::other)?;
        self.0.write_at(&bytes, 0)
    }

    pub(super) fn write_durably(&self, extent: Extent) -> io::Result<()> {
        self.write(extent)?;
        self.0.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::MemoryDisk;

    #[test]
    fn layout_is_frozen() {
        let disk = MemoryDisk::new();
        let extent = Extent {
            oldest_file: 2,
            next_batch: 7,
        };
        ExtentFile::open(&disk).unwrap().write(extent).unwrap();
        let bytes = disk.contents(FILE).unwrap();
        assert_eq!(bytes[..5], [1, 16, 0, 0, 0]);
        assert_eq!(bytes[9..], [2, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Extent::load(&disk, true).unwrap(), Some(extent));
    }

    #[test]
    fn a_torn_record_without_files_is_a_loss() {
        let disk = MemoryDisk::new();
        assert_eq!(Extent::load(&disk, false).unwrap(), None);
        let file = ExtentFile::open(&disk).unwrap();
        file.0.write_at(&[FORMAT, 16], 0).unwrap();
        assert_eq!(Extent::load(&disk, true).unwrap(), None);
        assert_eq!(Extent::load(&disk, false).unwrap(), Some(Extent::LOST));
    }
}
