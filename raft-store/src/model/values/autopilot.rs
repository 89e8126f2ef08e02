//! The goals of autopilot.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};
use crate::model::command::{Kind, ObjectId};

/// What autopilot steers the membership toward. Its key is `cluster`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AutopilotConfig {
    /// The voter target: 1, 3, 5, 7 or 9. If it is omitted, the leader stores the current number of voters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<u32>,
    /// How long a member is unreachable before it is removed or replaced. Default: 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_after_seconds: Option<u32>,
}

impl AutopilotConfig {
    /// The key of the only object.
    pub const KEY: &str = "cluster";
}

impl StoredValue for AutopilotConfig {
    fn check(&self) -> Result<(), Fault> {
        require(
            self.voters
                .is_none_or(|voters| voters % 2 == 1 && voters <= 9),
            "/voters",
            "must be 1, 3, 5, 7 or 9",
        )?;
        require(
            self.remove_after_seconds.is_none_or(|seconds| seconds >= 5),
            "/remove_after_seconds",
            "must be at least 5 seconds",
        )
    }
}

/// The members after the latest change. It has no effect; writing it puts the change into the audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberRecord {
    /// What changed.
    pub change: String,
    /// The id of that member.
    pub id: u64,
    /// The names of the voters.
    pub voters: Vec<String>,
    /// The names of the learners.
    pub learners: Vec<String>,
}

impl StoredValue for MemberRecord {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}

impl MemberRecord {
    /// Its key, among the objects of autopilot. It is part of the API, in `/v1/autopilots/members/history`.
    pub const KEY: &str = "members";

    /// The object that it is stored as.
    pub fn object() -> ObjectId {
        ObjectId::unchecked(Kind::Autopilot, None, Self::KEY)
    }
}
