//! A destination for notifications.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

/// Receives changes, approvals and rollbacks, in order and at least once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Webhook {
    /// It must be covered by the nodes' `--webhook-allow`.
    pub url: String,
    /// The Standard Webhooks signing key: `whsec_` and 24 to 64 bytes in base64.
    pub secret: String,
    /// Whether to send Slack messages instead of JSON events.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slack: bool,
    /// Only these groups of events: change, approval, rollout or pending. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
    /// Only events that affect these environments or all of them. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub environments: Vec<String>,
    /// The version that created it. The cluster sets it.
    #[serde(default)]
    pub since_version: u64,
}

impl Webhook {
    /// The groups of events.
    pub const GROUPS: [&str; 4] = ["change", "approval", "rollout", "pending"];
}

impl StoredValue for Webhook {
    fn check(&self) -> Result<(), Fault> {
        require(
            self.events
                .iter()
                .all(|group| Self::GROUPS.contains(&group.as_str())),
            "/events",
            format!("must be among {}", Self::GROUPS.join(", ")),
        )
    }
}
