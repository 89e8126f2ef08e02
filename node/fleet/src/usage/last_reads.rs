//! When each flag was last read. Pure.

use foldhash::HashMap;
use pennon_evaluator::Version;
use pennon_raft_store::exposures::LastUsed;
use xxhash_rust::xxh3::xxh3_128;

/// A [`LastUsed`] behind a write-back cache, so that a repeated read costs one hash lookup in place of two tree searches.
#[derive(Default)]
pub(super) struct LastReads {
    used: LastUsed,
    /// Times that are not in `used` yet, of flags that exist at `version`. By the digest of the flag.
    cached: HashMap<u128, (String, u64)>,
    version: Option<Version>,
}

impl LastReads {
    /// Records a read of those flags that exist at this version.
    pub(super) fn note<'a>(
        &mut self,
        flags: impl IntoIterator<Item = &'a str>,
        version: Version,
        exists: impl Fn(&str) -> bool,
        now_ms: u64,
    ) {
        if self.version.replace(version) != Some(version) {
            self.flushed();
        }
        // Hashing first keeps the loop short, so that the CPU overlaps its cache misses.
        let with_digest = |flag: &'a str| (xxh3_128(flag.as_bytes()), flag);
        let mut flags = Vec::from_iter(flags.into_iter().map(with_digest));
        flags.dedup_by_key(|(digest, _)| *digest);
        for (digest, flag) in flags {
            if let Some((_, read_ms)) = self.cached.get_mut(&digest) {
                *read_ms = now_ms;
            } else if exists(flag) {
                self.cached.insert(digest, (flag.into(), now_ms));
            }
        }
    }

    /// Records that any flag may have been read.
    pub(super) fn note_unreported(&mut self, now_ms: u64) {
        self.used.unreported_ms = now_ms;
    }

    /// The whole record.
    pub(super) fn flushed(&mut self) -> &mut LastUsed {
        let times = self.cached.drain().map(|(_, time)| time);
        self.used.flags.extend(times);
        &mut self.used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_that_exist_are_recorded() {
        let mut reads = LastReads::default();
        reads.note(["f", "typo"], Version::ZERO, |flag| flag == "f", 10);
        assert_eq!(reads.flushed().flags, [("f".into(), 10)].into());
    }

    #[test]
    fn a_repeated_read_advances_the_time_without_a_search() {
        let mut reads = LastReads::default();
        reads.note(["f"], Version::ZERO, |_| true, 10);
        reads.note(["f"], Version::ZERO, |_| unreachable!(), 20);
        assert_eq!(reads.flushed().flags["f"], 20);
    }

    #[test]
    fn a_deleted_flag_keeps_the_time_of_its_last_read() {
        let mut reads = LastReads::default();
        reads.note(["f"], Version::ZERO, |_| true, 10);
        reads.note(["f"], Version::new(1).unwrap(), |_| false, 20);
        assert_eq!(reads.flushed().flags["f"], 10);
    }
}
