//! When each flag was last read. Pure.

use foldhash::HashMap;
use pennon_evaluator::Version;
use pennon_raft_store::exposures::LastUsed;
use smol_str::SmolStr;

/// A [`LastUsed`] behind a write-back cache, so that a repeated read costs one hash lookup in place of two tree searches.
#[derive(Default)]
pub(super) struct LastReads {
    used: LastUsed,
    /// Times that are not in `used` yet, of flags that exist at `version`.
    cached: HashMap<SmolStr, u64>,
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
        for flag in flags {
            if let Some(read_ms) = self.cached.get_mut(flag) {
                *read_ms = now_ms;
            } else if exists(flag) {
                self.cached.insert(flag.into(), now_ms);
            }
        }
    }

    /// Records that any flag may have been read.
    pub(super) fn note_unreported(&mut self, now_ms: u64) {
        self.used.unreported_ms = now_ms;
    }

    /// The whole record.
    pub(super) fn flushed(&mut self) -> &mut LastUsed {
        for (flag, read_ms) in self.cached.drain() {
            self.used.flags.insert(flag.into(), read_ms);
        }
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
