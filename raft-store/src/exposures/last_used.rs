//! When flags were last evaluated. Nodes merge what they know, so this needs no consensus.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Exposures, lock, records};

/// One environment's usage, in Unix milliseconds. The layout is stored, and part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastUsed {
    /// When recording began.
    pub since_ms: Option<u64>,
    /// The last time that flags were served without learning which ones are used.
    pub unreported_ms: u64,
    /// By flag.
    pub flags: BTreeMap<String, u64>,
}

impl LastUsed {
    /// Adds what another record knows.
    pub fn merge(&mut self, other: Self) {
        self.since_ms = self.since_ms.into_iter().chain(other.since_ms).min();
        self.unreported_ms = self.unreported_ms.max(other.unreported_ms);
        for (flag, at) in other.flags {
            let known = self.flags.entry(flag).or_default();
            *known = at.max(*known);
        }
    }
}

impl Exposures {
    /// The saved usage of every environment.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn last_used(&self) -> io::Result<Vec<(String, LastUsed)>> {
        records::all_last_used(&self.log)
    }

    /// Replaces the saved usage of an environment.
    ///
    /// # Errors
    /// As [`Exposures::ingest`].
    pub fn save_last_used(
        &self,
        environment: &str,
        used: &LastUsed,
        now: Duration,
    ) -> io::Result<()> {
        let mut writing = lock(&self.writing);
        writing.check()?;
        self.check_space()?;
        let tail = records::last_used_tail(&self.log, environment)?;
        let change = records::last_used(environment, used, &tail)?;
        self.finish(&mut writing, lock(&self.index), vec![change], now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::MemoryDisk;
    use crate::storage::tail::{Field, Tail};

    #[test]
    fn saving_keeps_the_fields_of_a_later_release() {
        let disk = std::sync::Arc::new(MemoryDisk::new());
        let (store, _) = Exposures::open(disk, Default::default(), Duration::ZERO).unwrap();
        let mut tail = Tail::default();
        tail.set(&Field::new("later"), &true);
        let mut used = LastUsed::default();
        let later = records::last_used("e", &used, &tail).unwrap();
        store.log.apply(&[later]).unwrap();

        used.unreported_ms = 5;
        store.save_last_used("e", &used, Duration::ZERO).unwrap();
        assert_eq!(store.last_used().unwrap(), [("e".into(), used)]);
        assert_eq!(records::last_used_tail(&store.log, "e").unwrap(), tail);
    }

    #[test]
    fn the_record_is_frozen() {
        let used = super::LastUsed {
            since_ms: Some(1),
            unreported_ms: 2,
            flags: [("f".into(), 3)].into(),
        };
        let (key, value) = super::records::last_used("e", &used, &Tail::default()).unwrap();
        let [one, two, three] = [1_u64, 2, 3].map(u64::to_le_bytes);
        assert_eq!(key, b"ue");
        assert_eq!(
            value.unwrap()[9..],
            [&one[..], b"e\x01", &one, &two, &one, &one, b"f", &three].concat()
        );
    }
}
