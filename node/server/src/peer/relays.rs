//! What a relay and the cluster say to each other. Requests are JSON. An update is bincode in gzip.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::exposures::Event;
use pennon_raft_store::machine::{Excerpt, ExcerptBase};
use pennon_raft_store::tail::Field;
use serde::{Deserialize, Serialize};

use super::sessions::{Key, Session};
use crate::usage_ledger::Series;

pub(crate) const FOLLOW_PATH: &str = "/v1/relay:follow";
pub(crate) const REPORT_PATH: &str = "/v1/relay:report";
pub(crate) const EVENTS_PATH: &str = "/v1/relay:record";
pub(crate) const UPDATE_FORMAT: u8 = 1;

/// In the tail of a tally.
pub(crate) const RELAY_PARTS: Field<Vec<RelayPart>> = Field::new("relays");

/// By environment, the highest version that somebody wants receipts of.
pub(crate) type Wanted = BTreeMap<EnvironmentKey, Version>;

/// Asks for what the relay lacks. The node answers when there is something, or after a heartbeat.
#[derive(Serialize, Deserialize)]
pub(crate) struct Follow {
    pub(crate) name: String,
    pub(crate) run: u64,
    pub(crate) base: Option<ExcerptBase>,
    pub(crate) wanted: Wanted,
    /// Whether to answer at once, with everything that was committed before the request.
    pub(crate) confirms: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) excerpt: Excerpt,
    /// The excerpt has everything that was committed until so many milliseconds after the node got the request. It can be negative.
    pub(crate) fresh_ms: Option<i64>,
    pub(crate) wanted: Wanted,
    /// The flags whose reads must keep their host, because a canary is chosen among those.
    pub(crate) canaries: BTreeSet<(EnvironmentKey, String)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) name: String,
    pub(crate) run: u64,
    /// Counts the reports of a run.
    pub(crate) sequence: u64,
    pub(crate) version: Version,
    pub(crate) has_stopped: bool,
    pub(crate) receipts: BTreeMap<EnvironmentKey, Summary>,
    pub(crate) sessions: Vec<(Key, Session)>,
    pub(crate) has_more_sessions: bool,
    pub(crate) usage: Vec<(EnvironmentKey, Reads)>,
}

/// The receipts of a relay's clients in one environment. Its size does not depend on their number.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// How many connected clients have each version.
    pub(crate) connected: Vec<(Version, u64)>,
    /// For each version that a client left with, the least time since one did.
    pub(crate) gone_ms: Vec<(Version, u64)>,
    /// Those that lag most.
    pub(crate) named: Vec<Named>,
    pub(crate) unnamed: u64,
    pub(crate) doubt_ms: Option<u64>,
    pub(crate) bound_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(crate) id: String,
    pub(crate) version: Version,
    pub(crate) connected: bool,
    pub(crate) seen_ms: u64,
}

/// A service, and perhaps one of its hosts.
pub(crate) type Source = (String, Option<String>);

/// What the clients of one environment have read since the last report.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reads {
    pub(crate) flags: BTreeSet<String>,
    pub(crate) counts: Vec<(Source, Vec<(Series, u64)>)>,
    /// One of the active clients that do not report their reads.
    pub(crate) unreported: Option<String>,
}

/// The exposures of a relay's own evaluations.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) events: Vec<Event>,
    pub(crate) tried_ms: Option<u64>,
}

/// What a member knows of one relay and one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RelayPart {
    pub(crate) name: String,
    pub(crate) run: u64,
    pub(crate) sequence: u64,
    /// How long ago it reported, and how long ago it was last given anything.
    pub(crate) reported_ms: u64,
    pub(crate) served_ms: u64,
    pub(crate) has_stopped: bool,
    pub(crate) version: Version,
    pub(crate) connected: u64,
    pub(crate) acknowledged: u64,
    pub(crate) unnamed: u64,
    pub(crate) laggards: Vec<Named>,
    /// The least time since a client that may lack the version left it.
    pub(crate) doubt_ms: Option<u64>,
    pub(crate) bound_ms: u64,
}
