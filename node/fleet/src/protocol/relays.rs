//! What a relay and the cluster say to each other. Requests are JSON. An update is bincode in gzip.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::exposures::Event;
use pennon_raft_store::machine::{Excerpt, ExcerptBase};
use pennon_raft_store::tail::{Field, Tail};
use pennon_raft_store::values::IssuerKeys;
use serde::{Deserialize, Serialize};

use super::reviews::ServiceCounts;
use super::sessions::{Key, Session};
use crate::usage_ledger::Series;

pub const FOLLOW_PATH: &str = "/v1/relay:follow";
pub const REPORT_PATH: &str = "/v1/relay:report";
pub const EVENTS_PATH: &str = "/v1/relay:record";
pub const UPDATE_FORMAT: u8 = 1;

/// In the tail of a tally.
pub const RELAY_PARTS: Field<Vec<RelayPart>> = Field::new("relays");

/// In the tail of an update: the revision of the issuers' stored keys, and all of them by name.
pub const ISSUER_KEYS: Field<(u64, BTreeMap<String, IssuerKeys>)> = Field::new("issuer_keys");

/// By environment, the highest version that somebody wants receipts of.
pub type Wanted = BTreeMap<EnvironmentKey, Version>;

/// Asks for what the relay lacks. The node answers when there is something, or after a heartbeat.
#[derive(Serialize, Deserialize)]
pub struct Follow {
    pub name: String,
    pub run: u64,
    pub base: Option<ExcerptBase>,
    pub wanted: Wanted,
    /// Whether to answer at once, with everything that was committed before the request.
    pub confirms: bool,
    /// The highest feature level that it knows.
    #[serde(default)]
    pub level: u32,
    /// The live reviews that it has.
    #[serde(default)]
    pub proposals: Vec<String>,
    /// The revision of the issuers' keys that it has, if it has a workloads file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_keys: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Update {
    pub excerpt: Excerpt,
    /// The excerpt has everything that was committed until so many milliseconds after the node got the request. It can be negative.
    pub fresh_ms: Option<i64>,
    pub wanted: Wanted,
    /// The flags whose reads must keep their host, because a canary is chosen among those.
    pub canaries: BTreeSet<(EnvironmentKey, String)>,
}

#[derive(Serialize, Deserialize)]
pub struct Report {
    pub name: String,
    pub run: u64,
    /// Counts the reports of a run.
    pub sequence: u64,
    pub version: Version,
    pub has_stopped: bool,
    pub receipts: BTreeMap<EnvironmentKey, Summary>,
    pub sessions: Vec<(Key, Session)>,
    /// The tail of those changes of its roster.
    #[serde(default)]
    pub sessions_tail: Tail,
    pub has_more_sessions: bool,
    pub usage: Vec<(EnvironmentKey, Reads)>,
    /// The new counts of each live review.
    #[serde(default)]
    pub proposals: BTreeMap<String, ServiceCounts>,
}

/// The receipts of a relay's clients in one environment. Its size does not depend on their number.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Summary {
    /// How many connected clients have each version.
    pub connected: Vec<(Version, u64)>,
    /// For each version that a client left with, the least time since one did.
    pub gone_ms: Vec<(Version, u64)>,
    /// As `gone_ms`, without the clients that only poll or have said goodbye. Ended streams without a name count as
    /// version 0.
    #[serde(default)]
    pub streams_gone_ms: Vec<(Version, u64)>,
    /// Those that lag most.
    pub named: Vec<Named>,
    pub unnamed: u64,
    #[serde(rename = "doubt_ms")]
    pub untracked_ms: Option<u64>,
    pub bound_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    pub id: String,
    pub version: Version,
    pub connected: bool,
    pub seen_ms: u64,
}

/// A service, and perhaps one of its hosts.
pub type Source = (String, Option<String>);

/// What the clients of one environment have read since the last report.
#[derive(Default, Serialize, Deserialize)]
pub struct Reads {
    pub flags: BTreeSet<String>,
    pub counts: Vec<(Source, Vec<(Series, u64)>)>,
    /// One of the active clients that do not report their reads.
    pub unreported: Option<String>,
    /// The process of each entry of `counts`.
    #[serde(default)]
    pub processes: Vec<Option<u64>>,
}

/// The exposures of a relay's own evaluations.
#[derive(Serialize, Deserialize)]
pub struct Record {
    pub events: Vec<Event>,
    pub tried_ms: Option<u64>,
}

/// What a member knows of one relay and one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayPart {
    pub name: String,
    pub run: u64,
    pub sequence: u64,
    /// How long ago it reported, and how long ago it was last given anything.
    pub reported_ms: u64,
    pub served_ms: u64,
    pub has_stopped: bool,
    pub version: Version,
    pub connected: u64,
    pub acknowledged: u64,
    pub unnamed: u64,
    pub laggards: Vec<Named>,
    /// The least time since a client that may lack the version left it.
    #[serde(rename = "doubt_ms")]
    pub untracked_ms: Option<u64>,
    /// The same for the clients in [`Summary::streams_gone_ms`], or `u64::MAX` if there are none. It may be absent before the relay's first report.
    #[serde(default, rename = "stream_doubt_ms")]
    pub untracked_stream_ms: Option<u64>,
    pub bound_ms: u64,
}
