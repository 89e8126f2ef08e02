//! Receipts and delivery status.

use std::time::Duration;

use pennon_evaluator::Version;
use serde::{Deserialize, Serialize};

use super::fields;
#[cfg(feature = "schema")]
use super::schema;

exhaustive_api_types! {
    /// A client that may still use an older version.
    #[derive(Eq)]
    struct Laggard {
        /// The client id.
        id: String,
        /// Its environment.
        #[serde(default)]
        environment: String as "schema::Key",
        /// The node it is or was last connected to.
        #[serde(default)]
        node: String,
        /// The last version it acknowledged, or 0.
        #[serde(default)]
        version: Version as "schema::Version",
        /// The time since it was last seen, if ever.
        #[serde(default, rename = "last_seen_ms", with = "fields::millis")]
        last_seen: Option<Duration> as "Option<u64>",
        /// Its connection state.
        state: LaggardState as "String" [extend("enum" = ["connected", "node-unreachable", "disconnected", "needs-upgrade"])],
        /// The maximum time until it reports STALE.
        #[serde(default, rename = "fresh_for_ms", with = "fields::millis")]
        fresh_for: Option<Duration> as "u64",
    }

    /// The delivery status on one node.
    #[derive(Eq)]
    struct NodePart {
        /// The node name.
        name: String,
        /// Whether it responded.
        #[serde(default)]
        answers: bool,
        /// Whether it has applied the version.
        #[serde(default)]
        applied: bool,
        /// The number of connected clients.
        #[serde(default)]
        connected: u64,
        /// The maximum time until its untracked clients, such as those from before a restart, report STALE.
        #[serde(default, rename = "doubt_ms", with = "fields::millis")]
        doubt?: Duration as "u64",
    }

    /// The latest change to a flag's definition or policy.
    #[derive(Eq)]
    struct LastChange {
        /// `flag` or `policy`.
        kind: String,
        /// The version of the change.
        version: Version as "schema::Version",
        /// The time, in RFC 3339.
        updated_at: String as "schema::Time",
        /// The actor.
        updated_by: String,
        /// The reason, if one was given.
        reason?: String,
    }
}

api_types! {
    /// Which nodes and clients have a version. A write with `ack=applied` reports only `nodes`.
    struct Delivery {
        /// The number of connected clients with an id.
        connected?: u64,
        /// How many of them acknowledged the version.
        acknowledged?: u64,
        /// The number of streams without a client id, which are not tracked.
        unnamed?: u64,
        /// Up to 1,000 lagging clients, connected ones first.
        laggards?: Vec<Laggard>,
        /// The total number of lagging clients.
        laggards_total?: u64,
        /// Every cluster member.
        #[serde(default)]
        nodes: Vec<NodePart>,
        /// The time until every client is up to date or reports STALE.
        settled_in_ms?: u64,
        /// Clients that are gone and may lack the version. Nothing waits for them. Omitted if there are none.
        absent?: super::AbsentClients,
        /// Whether every client that lacks the version has said goodbye, or runs on demand.
        to_all?: bool,
        /// How many clients that poll have the version. They are not among the connected ones.
        polled?: u64,
        /// How many relays have the version.
        relays?: u64,
        /// Up to 100 services that had a node evaluate within ten minutes. They send no receipts, and get the version with their next request.
        remote_services?: Vec<String>,
    }

    /// The result of waiting for `ack`.
    struct WriteDelivery {
        /// Node and client status.
        #[serde(flatten)]
        delivery: Delivery,
        /// What the write waited for.
        #[serde(default)]
        r#for: String [extend("enum" = ["applied", "delivered", "settled"])],
        /// Whether the wait succeeded.
        #[serde(default)]
        complete: bool,
        /// Why no node could do the wait. Only the CLI and the admin client set it.
        unconfirmed?: String,
    }

    /// Which clients have a version.
    struct Receipts {
        /// Node and client status.
        #[serde(flatten)]
        delivery: Delivery as "schema::FullDelivery",
        /// The environment.
        environment: String as "schema::Key",
        /// The requested version.
        version: Version as "schema::Version",
        /// The request's `ack`, if it had one.
        r#for?: String,
        /// Whether every node applied it and every connected client acknowledged it. With `ack=settled`: whether every
        /// streaming client has it, has said goodbye or can no longer be FRESH.
        #[serde(default)]
        complete: bool,
    }

    /// The delivery status of an environment.
    struct EnvironmentStatus {
        /// Node and client status for `changed_at`.
        #[serde(flatten)]
        delivery: Delivery as "schema::FullDelivery",
        /// The environment.
        environment: String as "schema::Key",
        /// The version of the responding node.
        version: Version as "schema::Version",
        /// The version of the environment's last change.
        changed_at: Version as "schema::Version",
        /// The snapshot digest.
        digest: String as "schema::Digest",
        /// The staleness bound.
        #[serde(deserialize_with = "Option::deserialize")]
        staleness_bound_ms: Option<u64> as "u64",
        /// The clients of the responding node.
        #[serde(default)]
        here: LocalClients,
    }

    /// The clients connected to one node.
    struct LocalClients {
        /// The node name.
        node: String,
        /// Clients per version, newest first.
        versions: Vec<VersionCount>,
    }

    /// The number of clients at one version.
    struct VersionCount {
        /// The acknowledged version.
        version: Version as "schema::Version",
        /// The number of clients.
        evaluators: usize,
    }

    /// The delivery status of a flag.
    struct FlagStatus {
        /// Node and client status for `config_version`.
        #[serde(flatten)]
        delivery: Delivery as "schema::FullDelivery",
        /// The flag.
        flag: String as "schema::Key",
        /// The environment.
        environment: String as "schema::Key",
        /// Whether the flag is enabled.
        enabled: bool,
        /// For whom an enabled flag is off, such as `where platform is ios`.
        off_for?: String,
        /// The version of the flag's last change in the environment.
        config_version: Version as "schema::Version",
        /// Total exposures per variant, if available.
        exposures: Option<Vec<super::ExposureCount>>,
        /// The latest change, if it is still retained.
        last_change: Option<LastChange>,
    }
}

/// Why an evaluator counts as a laggard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", rename_all = "kebab-case")]
pub enum LaggardState {
    /// It is connected, and has not acknowledged the version.
    Connected,
    /// It was connected to a node that does not answer.
    NodeUnreachable,
    /// It has no stream, any more or because it polls.
    Disconnected,
    /// A word that this release of the client does not know.
    #[serde(untagged)]
    Other(String),
}

impl From<String> for LaggardState {
    fn from(word: String) -> LaggardState {
        match word.as_str() {
            "connected" => LaggardState::Connected,
            "node-unreachable" => LaggardState::NodeUnreachable,
            "disconnected" => LaggardState::Disconnected,
            _ => LaggardState::Other(word),
        }
    }
}
