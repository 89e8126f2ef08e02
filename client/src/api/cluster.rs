//! Cluster membership and health.

use std::time::Duration;

use pennon_evaluator::Version;
use serde::{Deserialize, Serialize};

use super::fields;
#[cfg(feature = "schema")]
use super::schema;

exhaustive_api_types! {
    /// The cluster as one node sees it.
    ///
    /// ```
    /// use pennon_client::serde_json;
    /// use pennon_client::admin::{Cluster, Role};
    /// let cluster = r#"{"cluster_id": "c1", "leader": 1, "term": 3, "version": 90, "failure_tolerance": 1,
    ///     "verdict": "healthy", "members": [{"id": 1, "name": "n1", "api": "10.0.0.1:7400",
    ///     "peer": "10.0.0.1:7500", "role": "leader", "applied": 90, "lag": 0, "added_later": 1}]}"#;
    /// let cluster: Cluster = serde_json::from_str(cluster)?;
    /// assert!(cluster.is_healthy());
    /// assert_eq!(cluster.member("n1").map(|member| &member.role), Some(&Role::Leader));
    ///
    /// // Refused: a cluster without a verdict.
    /// assert!(serde_json::from_str::<Cluster>(r#"{"cluster_id": "c1", "members": []}"#).is_err());
    /// # Ok::<(), serde_json::Error>(())
    /// ```
    #[cfg_attr(feature = "schema", schemars(description = "The cluster as one node sees it."))]
    struct Cluster {
        /// The id assigned when the cluster was bootstrapped.
        cluster_id: String,
        /// The id of the leader, if known.
        leader: Option<u64>,
        /// The Raft term.
        term: u64,
        /// The version of the responding node.
        version: Version as "schema::Version",
        /// The feature level that every member supports.
        #[serde(default)]
        feature_level: u32,
        /// How many more voters can fail before writes stop or events are lost. Negative without a quorum.
        failure_tolerance: i64,
        /// `healthy`, or a description of the problem.
        verdict: String,
        /// Whether a membership change is in progress.
        #[serde(default)]
        changing: bool,
        /// Every member.
        members: Vec<Member>,
    }

    /// A cluster member. The optional fields are empty if it did not respond.
    struct Member {
        /// The node id.
        id: u64,
        /// The node name.
        name: String,
        /// The API address, as `host:port`.
        api: String,
        /// The peer address, as `host:port`.
        peer: String,
        /// The current role.
        role: Role as "String" [extend("enum" = ["leader", "follower", "learner"])],
        /// Whether it votes. During a membership change, whether it voted before.
        #[serde(default)]
        voter: bool,
        /// Whether it is being promoted or demoted.
        #[serde(default)]
        changing: bool,
        /// Whether it responded within a second.
        #[serde(default)]
        answers: bool,
        /// The last version it applied.
        applied: Option<Version> as "Option<schema::Version>",
        /// How many versions it is behind the newest member.
        lag: Option<u64>,
        /// The maximum staleness of its responses.
        #[serde(default, rename = "staleness_ms", with = "fields::millis")]
        staleness: Option<Duration> as "Option<u64>",
        /// The state digest, equal on all members at the same version.
        digest: Option<String>,
        /// The number of open streams.
        streams: Option<u64>,
        /// The release it runs.
        release: Option<String>,
        /// The highest feature level it supports, or a lower one at which `--max-feature-level` holds the cluster.
        feature_level: Option<u32>,
    }

    /// The result of a membership change.
    #[derive(Eq)]
    struct MemberChanged {
        /// The node id.
        id: u64,
        /// The node name.
        name: String,
        /// The new role.
        role: String [extend("enum" = ["voter", "learner", "removed", "leader"])],
    }
}

api_types! {
    /// The liveness response.
    struct Alive {
        /// Always `alive`.
        status: String [extend("enum" = ["alive"])],
        /// The node name.
        node: String,
        /// The release it runs.
        release: String,
    }

    /// The readiness response.
    struct Ready {
        /// Always `ready`.
        status: String [extend("enum" = ["ready"])],
        /// The kind of traffic that was checked.
        r#for: String,
        /// The node name.
        node: String,
        /// The version of the node.
        version: Version as "schema::Version",
        /// A problem that does not affect readiness.
        warning?: String,
        /// The code of the warning.
        warning_code?: String,
    }
}

/// What a member is at the moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", rename_all = "kebab-case")]
pub enum Role {
    /// It decides the order of writes.
    Leader,
    /// It has a vote, or is about to get one.
    Follower,
    /// It has no vote.
    Learner,
    /// A word that this release of the client does not know.
    #[serde(untagged)]
    Other(String),
}

impl From<String> for Role {
    fn from(word: String) -> Role {
        match word.as_str() {
            "leader" => Role::Leader,
            "follower" => Role::Follower,
            "learner" => Role::Learner,
            _ => Role::Other(word),
        }
    }
}

impl Cluster {
    /// Whether the node that answers has nothing to complain of.
    pub fn is_healthy(&self) -> bool {
        self.verdict == "healthy"
    }

    /// Returns the member of a name, else of an id.
    pub fn member(&self, name_or_id: &str) -> Option<&Member> {
        let by_name = self.members.iter().find(|one| one.name == name_or_id);
        by_name.or_else(|| {
            let id: u64 = name_or_id.parse().ok()?;
            self.members.iter().find(|one| one.id == id)
        })
    }
}
