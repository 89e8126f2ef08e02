//! The contents of the calls for receipts.

use pennon_evaluator::EnvironmentKey;
use serde::{Deserialize, Serialize};

use super::clients::{ClientList, Report};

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

/// Who is connected to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLists {
    /// Rises when somebody comes or goes.
    pub generation: u64,
    /// Who is there, by environment.
    pub environments: Vec<(EnvironmentKey, Present)>,
}

/// Who is connected to a node in an environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Present {
    /// The clients, by name.
    pub clients: Vec<String>,
    /// As in [`Report`].
    pub bound_ms: u64,
}
