//! The contents of the calls for receipts.

use pennon_evaluator::{EnvironmentKey, Version};
use serde::{Deserialize, Serialize};

use super::compat::{ClientList, Report};

/// What a `tally` call asks for beside laggards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TallyQuery {
    /// Every client by name.
    pub all: bool,
    /// These client ids by name.
    pub clients: std::collections::BTreeSet<String>,
    /// The client lists of these unreachable members.
    pub members: Vec<u64>,
    #[serde(skip)]
    pub tail: pennon_raft_store::tail::Tail,
}

/// The response to a `tally` call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub said: Said,
    /// If entries were left out: how many of them are connected, all with the version.
    pub counted: Option<u64>,
    /// The requested client lists that this member keeps.
    pub remembered: Vec<(u64, ClientList)>,
    /// The clients that members had before a recent restart, and the milliseconds since it was noticed.
    pub lost: Vec<(u64, ClientList, u64)>,
    #[serde(skip)]
    pub tail: pennon_raft_store::tail::Tail,
}

/// What a member says of a version in an environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Said {
    /// Whether it has applied the version.
    pub applied: bool,
    pub count: Report,
}

/// What a node knows of an evaluator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// What it calls itself.
    pub id: String,
    /// The version that it acknowledged last; 0 when it never did.
    pub version: Version,
    /// Whether it has a stream from this node.
    pub connected: bool,
    /// How long ago it was last heard of, in milliseconds.
    pub seen_ms: u64,
}

/// Who has a version, as far as one node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Every evaluator by name, by its name.
    pub evaluators: Vec<Known>,
    /// Streams without a name.
    pub unnamed: u64,
    /// How long ago somebody was given something last who is neither of these, in milliseconds;
    /// `None` when nobody ever was.
    pub doubt_ms: Option<u64>,
    /// The greatest staleness bound that anybody may still go by who has or had a stream from this
    /// node, in milliseconds.
    pub bound_ms: u64,
}

/// Who is connected to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roll {
    /// Rises when somebody comes or goes.
    pub generation: u64,
    /// Who is there, by environment.
    pub environments: Vec<(EnvironmentKey, Present)>,
}

/// Who is connected to a node in an environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Present {
    /// The evaluators, by name.
    pub evaluators: Vec<String>,
    /// As in [`Count`].
    pub bound_ms: u64,
}
