//! What members and relays tell each other of a live review.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pennon_client_core::proposals::{Observation, SampledReads};
use pennon_editing::live::Proposal;
use pennon_raft_store::tail::Field;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::clients::ClientKey;

/// In the tail of a relay's update.
pub const OFFERS: Field<Vec<ReviewOffer>> = Field::new("offers");

/// The most streams of one service that take part in a review.
pub const STREAMS_PER_SERVICE: usize = 50;
/// Of one review on one node. Only a faulty client reaches these.
const ENTRIES_MAX: usize = 50_000;
const PROCESSES_MAX: usize = 1_000;

/// Starts or renews the lease of a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewOffer {
    pub id: String,
    pub lease_ms: u64,
    /// For each service with too many streams, the highest [`rank`] that takes part.
    pub cutoffs: BTreeMap<String, u64>,
    /// Left out for a relay that has it.
    pub proposal: Option<Arc<Proposal>>,
}

/// Orders processes at random, in the same way on every node and relay, and differently for each proposal.
pub fn rank(proposal: &str, client: &ClientKey) -> u64 {
    xxh3_64(format!("{proposal} {}", client.encode()).as_bytes())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedReads {
    pub count: SampledReads,
    /// By [`rank`].
    pub processes: BTreeSet<u64>,
}

/// Counts, each with its service. A list, because it also travels as JSON.
pub type ServiceCounts = Vec<((String, Observation), ObservedReads)>;

/// The sum of such lists.
#[derive(Debug, Default)]
pub struct ReviewCounts(pub BTreeMap<(String, Observation), ObservedReads>);

impl ReviewCounts {
    pub fn add(&mut self, counts: ServiceCounts) {
        for (key, reads) in counts {
            if self.0.len() >= ENTRIES_MAX && !self.0.contains_key(&key) {
                continue;
            }
            let sum = self.0.entry(key).or_default();
            let room = PROCESSES_MAX.saturating_sub(sum.processes.len());
            sum.count.add(reads.count);
            sum.processes.extend(reads.processes.into_iter().take(room));
        }
    }
}

/// What one member has of a review.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewProgress {
    pub age_ms: u64,
    pub counts: ServiceCounts,
}
