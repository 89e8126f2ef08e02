//! What a node is started with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pennon_cluster::auth::AdminTokens;
use pennon_cluster::clock::Clock;
use pennon_cluster::net::{Connect, Listen};
use pennon_events::exposures::{HELD_DEFAULT, RATE_DEFAULT};
use pennon_events::sinks::Sink;
use pennon_raft_store::disk::Disk;
use pennon_raft_store::level::Features;
use pennon_raft_store::log::LogOptions;
use pennon_raft_store::raft::RaftOptions;

use crate::broken::Broken;
use crate::oidc::Provider;
use crate::releases::Integrations;
use crate::settings::DisabledReason;
use crate::workloads::WorkloadsFile;

/// How a node is started. The same on every node but for name, directory and addresses.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The name people give it; unique in the cluster.
    pub name: String,
    /// Where clients reach its API, if not where it listens.
    pub advertise_api: Option<String>,
    /// Where peers reach it, if not where it listens.
    pub advertise_peer: Option<String>,
    /// The peer addresses of everybody who forms the cluster.
    pub join: Vec<String>,
    /// How many of them there are.
    pub expect: u32,
    /// Whether it joins a cluster without a vote.
    pub learner: bool,
    /// Times and sizes of consensus.
    pub raft: RaftOptions,
    /// Between two proofs of freshness.
    pub confirm_interval: Duration,
    /// How long a stopping node waits for open requests.
    pub drain: Duration,
    /// Bytes of the disk below which no changes are taken; 0 for no such mark.
    pub min_free: u64,
    /// The length of a file of the log, in bytes.
    pub segment_bytes: u64,
    /// Exposures taken from clients a second.
    pub exposures_rate: u32,
    /// Exposures held, about; of those before only the counts stay.
    pub exposures_held: u64,
    /// Admin tokens of this node, by which the nodes know each other, too. None: the node is open until the cluster
    /// has a token.
    pub admin_tokens: AdminTokens,
    /// What this release knows: [`Features::THIS`], but for tests of mixed releases.
    pub features: Features,
    /// What it breaks on purpose; a release build breaks nothing.
    pub broken: Option<Broken>,
}

impl NodeOptions {
    /// A single node of this name.
    pub fn single(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            advertise_api: None,
            advertise_peer: None,
            join: Vec::new(),
            expect: 1,
            learner: false,
            raft: RaftOptions::default(),
            confirm_interval: Duration::from_millis(500),
            drain: Duration::from_secs(5),
            min_free: crate::settings::MIN_FREE_DEFAULT,
            segment_bytes: LogOptions::default().segment_bytes,
            exposures_rate: RATE_DEFAULT,
            exposures_held: HELD_DEFAULT,
            admin_tokens: AdminTokens::default(),
            features: Features::THIS,
            broken: None,
        }
    }

    /// What consensus is told that this release knows.
    pub(super) fn features_of_raft(&self) -> Features {
        #[cfg(debug_assertions)]
        if Broken::RequestWindow.is(self.broken) {
            return self.features.forgetful();
        }
        self.features
    }
}

/// The options that [`Node::start`](super::Node::start) leaves at their defaults, such as those for other systems.
#[derive(Default)]
pub struct Extensions {
    /// The names of `--allowed-host`.
    pub allowed_hosts: Vec<String>,
    /// The normalized origins of `--cors-origin`.
    pub cors_origins: Vec<String>,
    /// Whether the node joins by itself and, as the leader, repairs the membership.
    pub autopilot: bool,
    pub sinks: Vec<Sink>,
    pub oidc: Option<Provider>,
    pub workloads: Option<WorkloadsFile>,
    pub disabled_reason: DisabledReason,
    pub integrations: Integrations,
    /// The [digests](crate::setting_digests) of the settings that are read only at the start, by name.
    pub setting_digests: Vec<(&'static str, String)>,
    /// How long a stopping node is not ready, and still serves.
    pub shutdown_delay: Duration,
    /// How long a client that is out of contact or rejected stays listed; a day by default.
    pub client_retention: Option<Duration>,
    /// Open connections to the API at most; by default 20,000.
    pub connections_max: Option<usize>,
    pub feature_level_max: Option<u32>,
    /// The file of a relay's token, which is read again when a node rejects it.
    pub relay_token_file: Option<PathBuf>,
    /// Opens connections to the API of other members, if [`Surroundings::connect`] is only for their peer ports.
    pub connect_api: Option<Arc<dyn Connect>>,
}

/// Where a node keeps its data.
#[derive(Clone)]
pub enum Storage {
    /// A directory of its own.
    Directory(PathBuf),
    /// A disk in memory, shared with whoever simulates; nothing runs on another thread.
    Memory(Arc<dyn Disk>),
}

/// Everything a node gets from outside.
pub struct Surroundings {
    /// Where the data is.
    pub storage: Storage,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// Opens connections.
    pub connect: Arc<dyn Connect>,
    /// Seeds what is random: node ids, cluster ids.
    pub seed: u64,
    /// Accepts clients.
    pub api: Box<dyn Listen>,
    /// Accepts peers.
    pub peer: Box<dyn Listen>,
}
