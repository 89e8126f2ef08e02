//! The sessions of clients, as members exchange and store them.

use std::collections::BTreeMap;

use pennon_evaluator::{EnvironmentKey, Version};
use serde::{Deserialize, Serialize};

use super::compat::ClientKey;

pub type Key = (EnvironmentKey, ClientKey);

/// In the order in which one session passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// It has a node evaluate, and so holds no snapshot.
    Remote,
    Polling,
    Streaming,
    /// The stream timed out, or the node ended it.
    Silent,
    /// The client's side closed the stream.
    Closed,
    /// It said goodbye.
    Left,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    #[default]
    None,
    /// The token file of a node.
    Operator,
    Token {
        id: String,
        name: Option<String>,
    },
}

/// What a client says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub credential: Credential,
    pub agent: Option<String>,
    pub service: Option<String>,
    pub host: Option<String>,
    pub reports_counts: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The run of the node that served it.
    pub run: u64,
    pub began_ms: u64,
    pub seen_ms: u64,
    pub presence: Presence,
    /// The client has at least this version.
    pub version: Version,
    pub profile: Profile,
}

impl Session {
    /// A goodbye is final. Otherwise the session that began last counts, because a node may notice late that one has ended.
    pub fn order(&self) -> impl Ord + use<> {
        let has_left = self.presence == Presence::Left;
        (has_left, self.began_ms, self.run, self.presence)
    }
}

/// One run of a node or relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub node: String,
    /// When it was last known to be running.
    pub alive_ms: u64,
    pub relay: Option<RelayRun>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayRun {
    pub version: Version,
    pub has_stopped: bool,
    pub profile: Profile,
    /// Its environments, each with a version that all of its streaming clients have. Their sessions do not follow each receipt.
    pub floors: BTreeMap<EnvironmentKey, Version>,
}

/// What changed in a table after a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    pub sessions: Vec<(Key, Session)>,
    pub runs: BTreeMap<u64, Run>,
    /// Where to go on.
    pub revision: u64,
    pub has_more: bool,
}

/// The processes of one service on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reader {
    pub service: String,
    pub host: String,
}

/// When a reader last reported a read of a rollout's flag, its variant and a wrong type. Zero means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReads {
    pub read_ms: u64,
    pub served_ms: u64,
    pub wrong_type_ms: u64,
}

impl HostReads {
    pub fn merge(&mut self, other: Self) {
        self.read_ms = self.read_ms.max(other.read_ms);
        self.served_ms = self.served_ms.max(other.served_ms);
        self.wrong_type_ms = self.wrong_type_ms.max(other.wrong_type_ms);
    }
}
