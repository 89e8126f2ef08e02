//! The message of a live review. The section "Proposals" of `docs/internals/streams.md` says what a client does with it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::ids::StateKey;

/// Asks a client to compare proposed states with those that it serves. Without flags, it only renews or ends that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProposalMessage {
    /// Names the proposal in reports.
    pub id: String,
    /// How long to keep it. Zero ends it.
    pub lease_ms: u64,
    /// The flags whose reads are compared.
    pub flags: Vec<String>,
    /// Encoded states that would be new or changed.
    pub upserts: Vec<Bytes>,
    /// States that would be gone.
    pub removals: Vec<StateKey>,
}
