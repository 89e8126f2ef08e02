//! Why a change set was refused, and how that is stored.

use std::sync::Arc;

use pennon_evaluator::{Fault, Version};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::command::{Expected, ObjectId};

/// Why a change set was refused. Outcomes store it, so the variants that have bytes of their own keep their positions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Refusal {
    /// A precondition did not hold.
    Conflict {
        /// The object.
        object: ObjectId,
        /// What was asked.
        expected: Expected,
        /// What was there.
        found: Option<Version>,
    },
    /// Something it needs does not exist.
    NotFound {
        /// What is missing.
        object: ObjectId,
    },
    /// A value cannot be accepted; every fault is located.
    Invalid {
        /// Index of the write in the change set.
        write: u32,
        /// The complaints, JSON pointers relative to the value.
        faults: Vec<Fault>,
    },
    /// Others still refer to what would go away.
    InUse {
        /// The object.
        object: ObjectId,
        /// Who uses it, and how.
        users: Vec<String>,
    },
    /// The request id was used before for something else.
    IdempotencyMismatch {
        /// The request id.
        key: Arc<str>,
    },
    /// A cluster-wide bound would be passed.
    Quota {
        /// What is bounded.
        what: String,
        /// The bound.
        max: u64,
    },
    /// The source configuration is not the one that the change set is for. Answered at once, never stored.
    Moved,
    /// A member runs a release that could not read the change set. Answered at once, never stored:
    /// the same request succeeds when every member knows that much.
    NotEnabled {
        /// The feature level that it needs.
        needs: u32,
        /// The feature level of the cluster.
        level: u32,
    },
    /// This environment requires approval, and a sentence that says for what.
    #[serde(skip)]
    ApprovalRequired(ObjectId, String),
    /// The state of this object does not allow the action, and a sentence that says why.
    #[serde(skip)]
    WrongState(ObjectId, String),
    /// The token lacks a role for the project that this object names, and a sentence that says which. Never stored.
    #[serde(skip)]
    Forbidden(ObjectId, String),
    /// It would lift the kill switch of this policy, and a sentence that quotes the record.
    #[serde(skip)]
    KillSwitch(ObjectId, String),
}

// The last four variants are encoded as `InUse`, with one of these codes and the sentence as its users.
const APPROVAL_REQUIRED: &str = "\0approval-required";
const WRONG_STATE: &str = "\0wrong-state";
const FORBIDDEN: &str = "\0forbidden";
const KILL_SWITCH: &str = "\0kill-switch";

impl Refusal {
    /// The planner's sentence, for the variants that have one.
    pub fn sentence(&self) -> Option<&str> {
        match self {
            Self::ApprovalRequired(_, sentence)
            | Self::WrongState(_, sentence)
            | Self::Forbidden(_, sentence)
            | Self::KillSwitch(_, sentence) => Some(sentence),
            _ => None,
        }
    }
}

impl Serialize for Refusal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (code, object, sentence) = match self {
            Self::ApprovalRequired(object, sentence) => (APPROVAL_REQUIRED, object, sentence),
            Self::WrongState(object, sentence) => (WRONG_STATE, object, sentence),
            Self::Forbidden(object, sentence) => (FORBIDDEN, object, sentence),
            Self::KillSwitch(object, sentence) => (KILL_SWITCH, object, sentence),
            // This calls the derived function, which `remote = "Self"` makes an inherent one.
            other => return Self::serialize(other, serializer),
        };
        let marked = Self::InUse {
            object: object.clone(),
            users: vec![code.into(), sentence.clone()],
        };
        Self::serialize(&marked, serializer)
    }
}

impl<'de> Deserialize<'de> for Refusal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let refusal = Self::deserialize(deserializer)?;
        let Self::InUse { object, users } = &refusal else {
            return Ok(refusal);
        };
        let [code, sentence] = &users[..] else {
            return Ok(refusal);
        };
        let variant = match code.as_str() {
            APPROVAL_REQUIRED => Self::ApprovalRequired,
            WRONG_STATE => Self::WrongState,
            FORBIDDEN => Self::Forbidden,
            KILL_SWITCH => Self::KillSwitch,
            _ => return Ok(refusal),
        };
        Ok(variant(object.clone(), sentence.clone()))
    }
}
