//! Keeps damage small: finds it early, and takes the intact events out of damaged files.

use std::io;
use std::time::Duration;

use super::{Exposures, Input, records};

/// Events stored together, about.
const BATCH_LEN: usize = 20_000;

/// How far [`Exposures::verify`] has come. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verified((u64, u64));

impl Exposures {
    /// Checks a few more megabytes of the files. Returns how far that was, or `None` at their end.
    ///
    /// # Errors
    /// Those of the disk; or damage, which [`Exposures::damage`] then reports.
    pub fn verify(&self, from: Verified) -> io::Result<Option<Verified>> {
        Ok(self.log.verify(from.0)?.map(Verified))
    }

    /// Stores the intact events of the files that [`Exposures::open`] has just set aside, as if a peer had sent them.
    /// Returns their number. The store still [lacks](Exposures::lacks_events) the others.
    ///
    /// # Errors
    /// As [`Exposures::ingest`].
    pub fn salvage(&self, now: Duration) -> io::Result<usize> {
        let remains = self.log.remains()?;
        let (mut batch, mut count) = (Input::default(), 0);
        let mut store = |batch: Input| {
            count += batch.events.len();
            self.ingest(&mut [batch], now).map(drop)
        };
        records::chunks(&remains, 0, &mut |chunk| {
            let period = Some(chunk.period);
            let events = chunk.events.into_iter().map(|event| (period, event));
            batch.events.extend(events);
            if batch.events.len() >= BATCH_LEN {
                store(std::mem::take(&mut batch))?;
            }
            Ok(true)
        })?;
        store(batch)?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::exposures::{Event, ExposureOptions};
    use crate::storage::disk::{Disk, MemoryDisk, Open};

    const FILE: &str = "exposures/0000000000000001.log";

    fn open(disk: &MemoryDisk) -> (Exposures, Option<String>) {
        let options = ExposureOptions::default();
        Exposures::open(Arc::new(disk.clone()), options, Duration::ZERO).unwrap()
    }

    /// Three batches of one event each.
    fn filled() -> (MemoryDisk, Exposures) {
        let disk = MemoryDisk::new();
        let (store, _) = open(&disk);
        for id in ["a", "b", "c"] {
            let batch = Input {
                events: vec![(None, Event::exposure(id, "production", "on"))],
                ..Input::default()
            };
            store.ingest(&mut [batch], Duration::ZERO).unwrap();
        }
        (disk, store)
    }

    fn flip(disk: &MemoryDisk, at: usize) {
        let byte = disk.contents(FILE).unwrap()[at];
        let file = disk.open(FILE, Open::Existing).unwrap();
        file.write_at(&[!byte], at as u64).unwrap();
    }

    #[test]
    fn a_check_finds_every_flipped_byte_that_opening_finds() {
        let len = filled().0.contents(FILE).unwrap().len();
        let mut found = 0;
        for at in 0..len {
            let (disk, store) = filled();
            flip(&disk, at);
            let is_found = store.verify(Verified::default()).is_err();
            assert_eq!(store.damage().is_some(), is_found);
            drop(store);
            assert_eq!(open(&disk).0.lacks_events(), is_found, "byte {at}");
            found += usize::from(is_found);
        }
        assert!(found > 300, "{found}");
    }

    #[test]
    fn one_flipped_byte_costs_one_batch() {
        let (disk, store) = filled();
        drop(store);
        flip(&disk, 20);
        let (store, damage) = open(&disk);
        assert!(damage.is_some());
        assert_eq!(store.salvage(Duration::ZERO).unwrap(), 2);
        drop(store);
        let (store, _) = open(&disk);
        assert_eq!(store.counts("production", None)[0].1, 2);
        assert!(store.lacks_events());
    }
}
