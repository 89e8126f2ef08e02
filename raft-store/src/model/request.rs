//! Change sets as clients request them.

mod wire;

use std::sync::Arc;

use pennon_evaluator::{Digest, MemberEdit};
use serde::{Deserialize, Serialize};

use self::wire::{WireOperation, WireRequest};
use super::command::{Expected, ObjectId, Origin};
use super::values::PendingAction;

/// One requested change set. It is applied entirely or not at all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "WireRequest", into = "WireRequest")]
pub struct Request {
    /// The writes, at most one per object.
    pub writes: Vec<RequestedWrite>,
    /// Makes it a restore, applied only to the source configuration with this digest. A restore
    /// may write any number of objects, and change salts.
    pub onto: Option<Digest>,
    /// Who, which request, why.
    pub origin: Origin,
    /// Whether it passes every approval requirement. The node sets this for an admin's override.
    pub overrides_approval: bool,
}

impl Request {
    /// A change set that is neither a restore nor an override.
    pub fn new(writes: Vec<RequestedWrite>, origin: Origin) -> Self {
        Self {
            writes,
            onto: None,
            origin,
            overrides_approval: false,
        }
    }

    /// The writes that are more than a precondition.
    pub fn changes(&self) -> impl Iterator<Item = &RequestedWrite> {
        let writes = self.writes.iter();
        writes.filter(|write| write.operation != Operation::Rely)
    }

    /// Whether it only turns flags off or stops pending changes.
    pub fn is_kill_switch(&self) -> bool {
        self.changes().next().is_some() && self.changes().all(|write| write.operation.is_stop())
    }
}

/// One write of a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestedWrite {
    /// The object.
    pub object: ObjectId,
    /// What to do with it.
    pub operation: Operation,
    /// The precondition.
    pub expected: Expected,
}

impl RequestedWrite {
    /// An operation on an object, with its precondition.
    pub fn new(object: ObjectId, operation: Operation, expected: Expected) -> Self {
        Self {
            object,
            operation,
            expected,
        }
    }
}

/// What to do with one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "WireOperation", into = "WireOperation")]
pub enum Operation {
    /// Replace it with this JSON text.
    Put(Arc<str>),
    /// Remove it.
    Delete,
    /// Switch a policy on or off, creating it if there is none.
    Enable(bool),
    /// Only check the precondition, so that a write is ordered with the revocation of its token
    /// (I12). A token without an id stands for all tokens: `Absent` when there are none.
    Rely,
    /// Edit the subject keys of a segment. Adding creates a missing segment.
    Members(Arc<MemberEdit>),
    /// Act on a pending change. Only a cancellation or a sparing can have other changes beside it.
    Pending(Arc<PendingAction>),
    /// Add a partial kill switch for the subjects that match these clauses, beside those that stand.
    DisableFor(Arc<Vec<serde_json::Value>>),
}

impl Operation {
    /// Whether it disables a flag, or cancels or rolls back a pending change.
    pub fn is_stop(&self) -> bool {
        match self {
            Self::Pending(action) => {
                matches!(**action, PendingAction::Cancel | PendingAction::RollBack(_))
            }
            other => other.is_disable(),
        }
    }

    /// Whether it turns a flag off, for all subjects or for some.
    pub fn is_disable(&self) -> bool {
        matches!(self, Self::Enable(false) | Self::DisableFor(_))
    }
}
