//! The sessions of clients, as members exchange and store them.
//!
//! The positional layouts are frozen. Later fields are skipped there, and travel in a tail.

use std::borrow::Cow;
use std::collections::BTreeMap;

use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::tail::{Field, Tail};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::clients::ClientKey;

pub type Key = (EnvironmentKey, ClientKey);

/// In the order in which one session passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// It has a node evaluate, or runs on demand. No receipt expects it.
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

impl Credential {
    pub fn token_id(&self) -> Option<&str> {
        match self {
            Self::Token { id, .. } => Some(id),
            Self::None | Self::Operator => None,
        }
    }
}

/// What a client says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub credential: Credential,
    pub agent: Option<String>,
    pub service: Option<String>,
    pub host: Option<String>,
    pub reports_counts: bool,
    /// The version of its program.
    #[serde(skip)]
    pub service_version: Option<String>,
}

impl Profile {
    /// The name under which its reads are counted, and its absence is judged.
    pub fn service_name(&self) -> Cow<'_, str> {
        match (&self.service, &self.credential) {
            (Some(service), _) => service.into(),
            (None, Credential::Token { id, name }) => {
                format!("token {}", name.as_ref().unwrap_or(id)).into()
            }
            (None, Credential::Operator) => "operator token".into(),
            (None, Credential::None) => "unnamed caller".into(),
        }
    }
}

/// What is known of a process or relay across its sessions or reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// When it was first heard.
    pub started_ms: Option<u64>,
    /// Places the session among the tallies of its node or relay.
    pub serial: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_ms: Option<u64>,
    /// These two hold unless it was heard later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excused_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forgotten_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_on_demand: bool,
    /// Whether its stream takes part in live reviews.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takes_proposals: Option<bool>,
    /// Whether it came with a version of another cluster that is not below this one's. It refuses to go back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_foreign: bool,
    /// Whether every known session of it was a poll.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_polls: bool,
    /// A hash of the key of the application that it asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<u64>,
}

impl Details {
    pub(crate) fn application_hash(key: &str) -> u64 {
        xxhash_rust::xxh3::xxh3_64(key.as_bytes())
    }

    fn merged(self, other: Self, started_ms: u64) -> Self {
        Self {
            started_ms: Some(started_ms),
            serial: self.serial.into_iter().chain(other.serial).min(),
            refused_ms: self.refused_ms.max(other.refused_ms),
            excused_ms: self.excused_ms.max(other.excused_ms),
            forgotten_ms: self.forgotten_ms.max(other.forgotten_ms),
            is_on_demand: self.is_on_demand || other.is_on_demand,
            takes_proposals: self.takes_proposals.max(other.takes_proposals),
            is_foreign: self.is_foreign || other.is_foreign,
            only_polls: self.only_polls && other.only_polls,
            application: self.application.or(other.application),
        }
    }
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
    #[serde(skip)]
    pub details: Details,
}

impl Session {
    pub fn new(
        run: u64,
        now_ms: u64,
        presence: Presence,
        version: Version,
        profile: Profile,
    ) -> Self {
        Self {
            run,
            began_ms: now_ms,
            seen_ms: now_ms,
            presence,
            version,
            profile,
            details: Details::default(),
        }
    }

    /// When its process was first heard.
    pub fn started_ms(&self) -> u64 {
        self.details
            .started_ms
            .unwrap_or(self.began_ms)
            .min(self.seen_ms)
    }

    /// When the client was last known to be there. A stream lasted as long as its node or relay.
    pub(crate) fn seen_ms(&self, run: Option<&Run>) -> u64 {
        let run = run.filter(|_| self.presence == Presence::Streaming);
        run.map_or(self.seen_ms, |run| run.alive_ms.max(self.seen_ms))
    }

    /// A goodbye is final. Otherwise the session that began last counts, because a node may notice late that one has ended.
    fn order(&self) -> impl Ord + use<> {
        let has_left = self.presence == Presence::Left;
        (has_left, self.began_ms, self.run, self.presence)
    }

    /// The later of two sessions under one key. Without an instance, they may be of two processes.
    pub(crate) fn merged(&self, other: &Self, has_instance: bool) -> Self {
        let (later, earlier) = if self.order() >= other.order() {
            (self, other)
        } else {
            (other, self)
        };
        let is_same = later.order() == earlier.order();
        let mut merged = later.clone();
        merged.details = later.details.merged(
            earlier.details,
            later.started_ms().min(earlier.started_ms()),
        );
        if !is_same {
            merged.details.serial = later.details.serial;
            merged.details.takes_proposals = later.details.takes_proposals;
        }
        if later.began_ms != earlier.began_ms {
            merged.details.is_foreign = later.details.is_foreign;
        }
        if is_same || has_instance {
            merged.version = later.version.max(earlier.version);
            // A copy that came by way of the previous release lacks it.
            let [own, other] = [later, earlier].map(|one| one.profile.service_version.as_ref());
            merged.profile.service_version = own.or(other).cloned();
        }
        merged
    }
}

/// One run of a node or relay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub node: String,
    /// When it was last known to be running.
    pub alive_ms: u64,
    pub relay: Option<RelayRun>,
    #[serde(skip)]
    pub details: Details,
}

impl Run {
    pub(crate) fn started_ms(&self) -> u64 {
        self.details
            .started_ms
            .unwrap_or(self.alive_ms)
            .min(self.alive_ms)
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.relay.as_ref().is_some_and(|relay| relay.has_stopped)
    }

    /// A stop is final. The order is total, so that members do not send two reports of one millisecond back and forth.
    pub(crate) fn merged(&self, other: &Self) -> Self {
        let later = std::cmp::max_by_key(self, other, |run| {
            let versions = run
                .relay
                .as_ref()
                .map(|relay| (relay.version, &relay.floors));
            (run.has_stopped(), run.alive_ms, versions)
        });
        let started_ms = self.started_ms().min(other.started_ms());
        Self {
            details: self.details.merged(other.details, started_ms),
            ..later.clone()
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayRun {
    pub version: Version,
    pub has_stopped: bool,
    pub profile: Profile,
    /// Its environments, each with a version that all of its streaming clients have. Their sessions do not follow each receipt.
    pub floors: BTreeMap<EnvironmentKey, Version>,
}

/// Something of which the roster keeps only the latest time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    /// A client was refused where it was unknown. Its id is anybody's text, so only a hash is kept.
    Refused(EnvironmentKey, u64),
    /// A relay was refused, with the id of its token.
    RefusedRelay(Option<String>),
    /// A service reported its reads.
    Reported(EnvironmentKey, String),
    /// A process of a service started, and later ended without a last report.
    Unreported(EnvironmentKey, String),
    /// A person dismissed a service.
    Forgotten(EnvironmentKey, String),
    /// The roster started over: after a recovery from a backup, or after most voters lost their event files.
    Recovered,
}

impl Mark {
    pub(crate) fn refused((environment, client): &Key) -> Self {
        Self::Refused(environment.clone(), xxh3_64(client.encode().as_bytes()))
    }

    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(..) | Self::RefusedRelay(_))
    }
}

/// Those of the sessions, and then of the runs, in their order.
const DETAILS: Field<Vec<Details>> = Field::new("details");
/// Those of the sessions.
const SERVICE_VERSIONS: Field<Vec<Option<String>>> = Field::new("service_versions");
const MARKS: Field<Vec<(Mark, u64)>> = Field::new("marks");
const LOST_COPY: Field<bool> = Field::new("lost_copy");

/// What changed in a table after a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    pub sessions: Vec<(Key, Session)>,
    pub runs: BTreeMap<u64, Run>,
    /// Where to go on.
    pub revision: u64,
    pub has_more: bool,
    #[serde(skip)]
    pub marks: Vec<(Mark, u64)>,
    /// Whether the sender may lack rows that it had stored.
    #[serde(skip)]
    pub has_lost_copy: bool,
}

impl Changes {
    /// The fields that the positional layout skips.
    pub fn tail(&self) -> Tail {
        let sessions = self.sessions.iter().map(|(_, session)| session.details);
        let runs = self.runs.values().map(|run| run.details);
        let mut tail = Tail::default();
        tail.set(&MARKS, &self.marks);
        tail.set(&DETAILS, &sessions.chain(runs).collect());
        let profiles = self.sessions.iter().map(|(_, session)| &session.profile);
        let versions = Vec::from_iter(profiles.map(|one| one.service_version.clone()));
        if versions.iter().any(Option::is_some) {
            tail.set(&SERVICE_VERSIONS, &versions);
        }
        if self.has_lost_copy {
            tail.set(&LOST_COPY, &true);
        }
        tail
    }

    /// Restores those fields. A stored roster may have none.
    pub fn with_tail(mut self, tail: &Tail) -> Self {
        let sessions = self
            .sessions
            .iter_mut()
            .map(|(_, session)| &mut session.details);
        let runs = self.runs.values_mut().map(|run| &mut run.details);
        for (own, details) in sessions
            .chain(runs)
            .zip(tail.get(&DETAILS).unwrap_or_default())
        {
            *own = details;
        }
        let versions = tail.get(&SERVICE_VERSIONS).unwrap_or_default();
        for ((_, session), version) in self.sessions.iter_mut().zip(versions) {
            session.profile.service_version = version;
        }
        self.marks = tail.get(&MARKS).unwrap_or_default();
        self.has_lost_copy = tail.get(&LOST_COPY) == Some(true);
        self
    }
}
