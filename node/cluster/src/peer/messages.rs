//! The contents of the [calls](super::calls) between nodes, and their responses.
//!
//! They are encoded with bincode, so the order of fields and variants is part of the wire format.
//! The server's `peer_vectors.rs` freezes it.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use pennon_evaluator::Version;
use pennon_raft_store::command::{ClusterId, Outcome};
use pennon_raft_store::raft::Member;
use serde::{Deserialize, Serialize};

/// The format tag in front of every message.
pub const FORMAT: u8 = 1;

/// What a node says of itself before there is a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Its node id.
    pub node: u64,
    /// Name and addresses.
    pub member: Member,
    /// The cluster id stored in its directory.
    pub cluster: Option<ClusterId>,
    /// Whether its Raft holds a membership.
    pub formed: bool,
    /// How many nodes it waits for.
    pub expect: u32,
    /// Whether it wants no vote: it forms no cluster and joins one that is there.
    pub learner: bool,
    /// The highest feature level that its release knows.
    pub feature_level: u32,
    /// The feature level of its cluster, as far as it has applied it.
    pub cluster_level: Option<u32>,
}

/// Asks a node to belong to a cluster that is being formed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The cluster.
    pub cluster: ClusterId,
    /// Who will be in it.
    pub members: BTreeMap<u64, Member>,
}

/// What a node says of itself to the others, many times a second if need be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its node id.
    pub node: u64,
    /// The version it has applied.
    pub version: Version,
    /// The digest over everything at that version (I4).
    pub digest: u128,
    /// How far it may lag behind at most, in milliseconds; `None` before the first proof.
    pub staleness_ms: Option<u64>,
    /// Open streams.
    pub streams: u64,
    /// Its release.
    pub release: String,
    /// Its part, as a word.
    pub role: String,
    /// What it found wrong with itself.
    pub complaint: Option<String>,
    /// The highest feature level that its release knows.
    pub feature_level: u32,
}

/// How far a node has copied the events that were accepted without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventCopy {
    Complete,
    Percent(u8),
}

/// What a node says of its health beside [`PeerStatus`], whose bytes are frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    pub events: EventCopy,
    /// Whether its store is open and has every event that it has acknowledged.
    pub has_own_events: bool,
    /// How far its clock is ahead of the voters' median.
    pub skew_ms: i64,
    /// For how long a write to its disk has hung. It travels in the tail.
    #[serde(skip)]
    pub disk_hung: Option<std::time::Duration>,
}

/// For how long a node's work has made no progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stalls {
    /// How long the leader's oldest uncommitted entry has waited.
    pub uncommitted_ms: u64,
    /// How long it has refused all events, and the latest reason.
    pub refused: Option<(u64, String)>,
    /// How long the oldest kill switch has waited at the leader's Writer. It travels in the tail.
    #[serde(skip)]
    pub kill_switch_ms: u64,
}

/// A cluster, and those that it has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub cluster: ClusterId,
    /// Each with the version up to which it has all their writes.
    pub replaced: Vec<(ClusterId, u64)>,
}

/// The reply to one piece of a large call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceReply {
    pub transfer: u64,
    pub state: PieceState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PieceState {
    /// So many bytes of the request have arrived. If that is all, the handler is at work.
    Has(u64),
    /// The next bytes of a response of `length` bytes.
    Response {
        status: u16,
        length: u64,
        bytes: Bytes,
    },
}

/// Why a membership was not changed, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MembershipError {
    /// It cannot be done; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// There is no leader that can be reached; nothing was changed.
    #[error("no leader could be reached")]
    NoLeader,
    /// It may have been changed.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// The leadership that is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reign {
    pub leader: u64,
    pub term: u64,
}

/// What another voter says when it is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    /// Whether it finds the leader gone, too.
    pub gone: bool,
    /// The last entry in its log: term and index.
    pub last: Option<(u64, u64)>,
}

/// A forwarded write's answer, as it travels.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WriteReply {
    Outcome(Outcome),
    NotLeader,
    Busy,
    Unknown,
    Full(Shortage),
}

/// What the local Writer answers.
#[derive(Clone, Debug)]
pub enum Written {
    /// Decided.
    Outcome(Outcome),
    /// This node does not lead, or no longer; nothing happened.
    NotLeader,
    /// The queue is full; nothing happened.
    Busy,
    /// There is no disk space for it; nothing happened.
    Full(Shortage),
    /// It may have happened.
    Unknown,
}

impl From<WriteReply> for Written {
    fn from(reply: WriteReply) -> Self {
        match reply {
            WriteReply::Outcome(outcome) => Self::Outcome(outcome),
            WriteReply::NotLeader => Self::NotLeader,
            WriteReply::Busy => Self::Busy,
            WriteReply::Unknown => Self::Unknown,
            WriteReply::Full(shortage) => Self::Full(shortage),
        }
    }
}

/// Why no changes are taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// The names of the nodes without space.
    pub nodes: Vec<String>,
    /// The least that one of them has left, in bytes.
    pub free_bytes: u64,
    /// What that one keeps free, in bytes.
    pub min_free_bytes: u64,
    /// Whether it is over as soon as another node leads.
    pub passes: bool,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "insufficient disk space on {}: {} MiB free, {} MiB required (--min-free); writes are rejected",
            self.nodes.join(", "),
            self.free_bytes >> 20,
            self.min_free_bytes >> 20
        )
    }
}

/// What a node says of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceReport {
    pub low: bool,
    pub free_bytes: u64,
    pub min_free_bytes: u64,
}
