//! A cluster whose state this one continues.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

/// How far the first version of a recovered cluster is beyond the last one that is known of the old
/// one, unless the time gives a safe version: more writes than a lost majority can have been ahead.
pub const VERSIONS_SKIPPED: u64 = 1_000_000_000;

/// The first version is also this many times the milliseconds since 1970, at least: who recovers twice, from a better
/// survivor for example, gets past what the first new cluster issued meanwhile, which is less than that.
pub const VERSIONS_PER_MS: u64 = 10;

/// A cluster at this version or a later one got there by the time of a recovery, not by writes.
const BY_TIME_MIN: u64 = 1_000_000_000_000 * VERSIONS_PER_MS;

/// A cluster whose state this one continues, after a restore or a recovery. Its key is that cluster's id.
/// Writing it raises this cluster's version past that cluster's, so that its clients accept this one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Predecessor {
    /// Its version up to which this cluster has all of its writes.
    pub version: u64,
    /// Whether its members must stop for good when they meet a member of this cluster.
    #[serde(default)]
    pub replaced: bool,
    /// The peer addresses at which its members are told so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
    /// Its kill switches after that version, as its returning members have reported them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_kill_switches: Vec<LostKillSwitch>,
}

/// A kill switch of a replaced cluster that the recovery did not have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LostKillSwitch {
    /// The environment.
    pub environment: String,
    /// The flag.
    pub flag: String,
    /// Who disabled it, when and why.
    pub record: String,
    /// Unused. Release 0.7.0 cannot read the record without it.
    #[serde(default)]
    pub hold: bool,
    /// This cluster's version at the first report.
    pub reported_at: u64,
}

impl Predecessor {
    /// The most addresses of one predecessor.
    pub const PEERS_MAX: usize = 64;

    /// Whether a cluster at this version has yet to pass it.
    pub fn is_ahead_of(&self, version: u64) -> bool {
        let margin = match self.version >= BY_TIME_MIN {
            true => 1_000 * VERSIONS_PER_MS,
            false => VERSIONS_SKIPPED,
        };
        version < self.version.saturating_add(margin)
    }

    /// The first version that its clients can accept, at this time of day.
    ///
    /// The versions of a recovered cluster stay behind the time, so the time alone passes them. A skip on top would
    /// put the new cluster a day ahead, out of reach of the next recovery.
    pub(crate) fn next_version(&self, unix_ms: u64) -> u64 {
        let by_time = unix_ms.saturating_mul(VERSIONS_PER_MS);
        match self.is_ahead_of(by_time) {
            true => self.version.saturating_add(VERSIONS_SKIPPED),
            false => by_time,
        }
    }
}

impl StoredValue for Predecessor {
    fn check(&self) -> Result<(), Fault> {
        // Half of all versions remain.
        require(self.version < 1 << 52, "/version", "must be less than 2^52")?;
        require(
            self.peers.len() <= Self::PEERS_MAX,
            "/peers",
            "must have at most 64 addresses",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_798_569_000_000;

    fn recovered(version: u64, unix_ms: u64) -> u64 {
        let source = Predecessor {
            version,
            ..Predecessor::default()
        };
        source.next_version(unix_ms)
    }

    #[test]
    fn each_recovery_passes_all_earlier_ones_whatever_its_source() {
        let first = recovered(50, NOW_MS);
        let second = recovered(first + 20, NOW_MS + 60_000);
        assert!(second > first + 20);
        for source in [50, first + 5, second + 5] {
            assert!(recovered(source, NOW_MS + 120_000) > second + 100);
        }
    }

    #[test]
    fn a_clock_that_is_behind_the_source_skips_versions() {
        let first = recovered(50, NOW_MS);
        assert_eq!(recovered(first, NOW_MS - 5), first + VERSIONS_SKIPPED);
        assert_eq!(recovered(50, 0), 50 + VERSIONS_SKIPPED);
    }
}
