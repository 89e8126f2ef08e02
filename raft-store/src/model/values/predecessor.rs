//! A cluster whose state this one continues.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

/// How far the first version of a recovered cluster is beyond the last one that is known of the old
/// one: more writes than a lost majority can have been ahead.
pub const VERSIONS_SKIPPED: u64 = 1_000_000_000;

/// The first version is also this many times the milliseconds since 1970, at least: who recovers twice, from a better
/// survivor for example, gets past what the first new cluster issued meanwhile, which is less than that.
pub const VERSIONS_PER_MS: u64 = 10;

/// A cluster whose state this one continues, after a restore or a recovery. Its key is that cluster's id.
/// Writing it raises this cluster's version past that cluster's, so that its clients accept this one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Predecessor {
    /// Its version up to which this cluster has all of its writes.
    pub version: u64,
    /// Whether its members must stop for good when they meet a member of this cluster.
    #[serde(default)]
    pub replaced: bool,
    /// The peer addresses at which its members are told so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
}

impl Predecessor {
    /// The most addresses of one predecessor.
    pub const PEERS_MAX: usize = 64;

    /// Whether a cluster at this version has yet to pass it.
    pub fn is_ahead_of(&self, version: u64) -> bool {
        version < self.version.saturating_add(VERSIONS_SKIPPED)
    }

    /// The first version that its clients can accept, at this time of day.
    pub(crate) fn next_version(&self, unix_ms: u64) -> u64 {
        let by_time = unix_ms.saturating_mul(VERSIONS_PER_MS);
        self.version.saturating_add(VERSIONS_SKIPPED).max(by_time)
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
