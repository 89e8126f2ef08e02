//! A pending change: a change set and the conditions for applying it. Approvals, schedules and rollouts are all this.

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Policy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Ramp, StoredValue, require};
use crate::model::command::{Expected, ObjectId};
use crate::model::request::{Operation, RequestedWrite};

/// A change set that waits for an approval, a time or a guard. Only actions change it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PendingChange {
    /// Where it stands.
    pub state: PendingState,
    /// Who created it, then who resumed it after each suspension. None of them can approve it.
    pub authors: Vec<Author>,
    /// The author's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The environments that it affects. An approver needs the role in each.
    pub environments: Vec<String>,
    /// What it writes.
    pub writes: Vec<PendingWrite>,
    /// The steps, if it is a rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Ramp>,
    /// The scheduled time, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_ms: Option<u64>,
    /// Whether it waits for an approval.
    pub needs_approval: bool,
    /// The actor who approved it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    /// The number of applied steps.
    pub step: usize,
    /// When the next step is due while it is active, in Unix milliseconds.
    pub due_ms: u64,
    /// Why the guard holds a step that is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
    /// What the guard saw at the last step or at the rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Evidence>,
    /// Which clients received the rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<RollbackReceipt>,
    /// The first event and the latest ones, oldest first.
    pub timeline: Vec<PendingEvent>,
}

/// The state of a pending change. The last four are final.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(
    missing_docs,
    reason = "documented variants would make the schema a union"
)]
#[non_exhaustive]
pub enum PendingState {
    #[default]
    AwaitingApproval,
    Active,
    Paused,
    Suspended,
    Applied,
    Cancelled,
    Lapsed,
    RolledBack,
}

/// Someone who is responsible for a pending change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Author {
    /// The same for all sign-ins of one person.
    pub id: String,
    /// As in the history.
    pub actor: String,
}

/// One write of a pending change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PendingWrite {
    /// The object's kind.
    pub kind: String,
    /// Its environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// Its key.
    pub key: String,
    /// The operation.
    pub op: PendingOp,
    /// The new value, or the edit of a segment's members.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub value: Value,
    /// The value that a put, a deletion or a rollout was made against. The change lapses when the object differs from it.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub before: Value,
}

/// The operation of a pending write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(
    missing_docs,
    reason = "documented variants would make the schema a union"
)]
#[non_exhaustive]
pub enum PendingOp {
    Put,
    Delete,
    Enable,
    Disable,
    Members,
    Rollout,
}

/// One entry of a timeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PendingEvent {
    /// requested, scheduled, approved, overridden, step, applied, held, paused, resumed, suspended, lapsed, cancelled,
    /// rolled_back or receipt.
    pub event: String,
    /// The leader's time, in Unix milliseconds.
    pub at_ms: u64,
    /// The version of the entry that recorded it.
    pub version: u64,
    /// The actor.
    pub by: String,
    /// For people.
    pub detail: String,
}

/// What a guard measured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Evidence {
    /// One sentence.
    pub summary: String,
    /// The sums and intervals of a metric, or the samples of a query.
    pub details: Value,
}

/// Who had a rollback when the leader stopped waiting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RollbackReceipt {
    /// Whether every node answered and every connected client acknowledged it.
    pub complete: bool,
    /// The connected clients.
    pub connected: usize,
    /// Those that acknowledged it.
    pub acknowledged: usize,
    /// Up to 100 clients that may lack it.
    pub laggards: Vec<String>,
    /// The nodes that did not answer.
    pub unreachable_nodes: Vec<String>,
    /// After this time, no client reports an older state as fresh.
    pub settled_in_ms: u64,
}

/// A transition of a pending change. The leader checks it against the current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PendingAction {
    /// The leader assigns the key and records the values that it was made against.
    Create(Box<PendingChange>),
    /// By the person with this id. An admin's override also approves their own change.
    Approve {
        /// As in [`Author::id`].
        id: String,
        /// Whether it is an override.
        is_override: bool,
    },
    /// Also takes back the applied steps of a rollout.
    Cancel,
    /// Holds back further steps.
    Pause,
    /// Ends a pause or a suspension.
    Resume(Author),
    /// Applies the next step.
    Apply(Option<Evidence>),
    /// The guard lacks data, for this reason.
    Hold(String),
    /// Suspends a change whose time passed too long ago.
    Miss,
    /// The guard found a regression.
    RollBack(Evidence),
    /// Stores the receipt of a rollback.
    Receipt(RollbackReceipt),
}

impl PendingAction {
    /// The write that asks for it. The key of a creation is ignored.
    pub fn into_write(self, key: &str, expected: Expected) -> RequestedWrite {
        let operation = Operation::Pending(self.into());
        RequestedWrite::new(ObjectId::pending(key), operation, expected)
    }
}

/// Who may see a pending change, which its key tells: `42`, `production-42` or `multi.42`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingScope<'a> {
    /// It writes only objects that all environments share.
    Shared,
    /// It also writes in this environment.
    Environment(&'a str),
    /// It writes in several environments.
    Several,
}

impl<'a> PendingScope<'a> {
    /// The scope in a key.
    pub fn of(key: &'a str) -> Self {
        match key.rsplit_once('-') {
            Some((environment, _)) => Self::Environment(environment),
            None if key.contains('.') => Self::Several,
            None => Self::Shared,
        }
    }

    pub(crate) fn key(self, version: u64) -> String {
        match self {
            Self::Shared => version.to_string(),
            // It must leave room for the version.
            Self::Environment(environment) if environment.len() < 200 => {
                format!("{environment}-{version}")
            }
            Self::Environment(_) | Self::Several => format!("multi.{version}"),
        }
    }
}

impl PendingState {
    /// Whether a step can still follow.
    pub fn is_open(self) -> bool {
        matches!(
            self,
            Self::AwaitingApproval | Self::Active | Self::Paused | Self::Suspended
        )
    }

    /// For people: `awaiting approval`.
    pub fn words(self) -> String {
        serde_json::json!(self)
            .as_str()
            .unwrap_or_default()
            .replace('_', " ")
    }
}

impl PendingWrite {
    /// The form in which a requested write is stored.
    pub fn new(object: &ObjectId, op: PendingOp, value: Value) -> Self {
        Self {
            kind: object.kind().as_str().into(),
            environment: object.environment().map(ToString::to_string),
            key: object.key().into(),
            op,
            value,
            before: Value::Null,
        }
    }

    /// Defers a write.
    pub fn deferred(write: &RequestedWrite) -> Self {
        let parsed = |text: &str| serde_json::from_str(text).unwrap_or_default();
        let (op, value) = match &write.operation {
            Operation::Members(edit) => (PendingOp::Members, serde_json::json!(edit)),
            // Null is no valid value, so the leader rejects it.
            Operation::Pending(_) => (PendingOp::Put, Value::Null),
            Operation::Put(text) => (PendingOp::Put, parsed(text)),
            Operation::Delete => (PendingOp::Delete, Value::Null),
            Operation::Enable(true) => (PendingOp::Enable, Value::Null),
            Operation::Enable(false) | Operation::Rely => (PendingOp::Disable, Value::Null),
        };
        Self::new(&write.object, op, value)
    }

    /// The object. It is `None` only in a value that the leader did not write.
    pub fn object(&self) -> Option<ObjectId> {
        let environment = self.environment.as_deref().and_then(|key| key.parse().ok());
        ObjectId::new(self.kind.parse().ok()?, environment, &self.key).ok()
    }

    /// Whether it replaces a whole value, and so depends on that value.
    pub fn is_bound(&self) -> bool {
        matches!(
            self.op,
            PendingOp::Put | PendingOp::Delete | PendingOp::Rollout
        )
    }

    pub(crate) fn asked(&self) -> Option<RequestedWrite> {
        let operation = match self.op {
            PendingOp::Put => Operation::Put(self.value.to_string().into()),
            PendingOp::Delete => Operation::Delete,
            PendingOp::Enable | PendingOp::Disable => {
                Operation::Enable(self.op == PendingOp::Enable)
            }
            PendingOp::Members => Operation::Members(Deserialize::deserialize(&self.value).ok()?),
            PendingOp::Rollout => return None,
        };
        Some(RequestedWrite::new(
            self.object()?,
            operation,
            Expected::Any,
        ))
    }
}

impl PendingChange {
    /// The actor of the leader's own writes.
    pub const SCHEDULER: &str = "scheduler";

    /// The objects that it writes.
    pub fn objects(&self) -> impl Iterator<Item = ObjectId> {
        self.writes.iter().filter_map(PendingWrite::object)
    }

    /// Its rollout, once a step of it is applied.
    pub fn started_rollout(&self) -> Option<&Ramp> {
        self.rollout.as_ref().filter(|_| self.step > 0)
    }

    /// Whether applied steps were taken back, and the receipt is not stored yet.
    pub fn awaits_receipt(&self) -> bool {
        matches!(
            self.state,
            PendingState::RolledBack | PendingState::Cancelled
        ) && self.step > 0
            && self.receipt.is_none()
    }

    /// The name of its rule and its experiment, if it is a rollout.
    pub fn rule_name(&self) -> String {
        format!(
            "rollout-{}",
            self.timeline.first().map_or(0, |created| created.version)
        )
    }

    /// What it does, in a few words.
    pub fn summary(&self) -> String {
        let Some(PendingWrite {
            kind,
            environment,
            key,
            op,
            ..
        }) = self.writes.first()
        else {
            return String::new();
        };
        let what = match (op, &self.rollout) {
            (_, Some(ramp)) => format!("roll out variant {} of {key}", ramp.variant),
            (PendingOp::Enable, _) => format!("enable {key}"),
            (PendingOp::Disable, _) => format!("disable {key}"),
            (PendingOp::Delete, _) => format!("delete {kind} {key}"),
            _ => format!("change {kind} {key}"),
        };
        let place = environment
            .as_ref()
            .map_or(String::new(), |name| format!(" in {name}"));
        match self.writes.len() - 1 {
            0 => format!("{what}{place}"),
            more => format!("{what}{place}, and {more} more"),
        }
    }

    /// Whether it can go on while `object` has this value.
    pub(crate) fn fits(&self, object: &ObjectId, value: Option<&str>) -> bool {
        let environment = object.environment().map(|key| key.as_str());
        let is_it = |write: &&PendingWrite| {
            write.key == object.key()
                && write.kind == object.kind().as_str()
                && write.environment.as_deref() == environment
        };
        let Some(write) = self
            .writes
            .iter()
            .find(is_it)
            .filter(|write| write.is_bound())
        else {
            return true;
        };
        let value: Value = value
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        match self.started_rollout() {
            Some(ramp) => Policy::from_json(&value)
                .is_ok_and(|policy| ramp.is_in(&policy, &self.rule_name(), self.step - 1)),
            None => write.before == value,
        }
    }
}

impl StoredValue for PendingChange {
    fn check(&self) -> Result<(), Fault> {
        let is_allowed = |write: &PendingWrite| {
            write
                .object()
                .is_some_and(|object| !object.kind().is_operational())
        };
        require(
            !self.writes.is_empty() && self.writes.iter().all(is_allowed),
            "",
            "tokens, webhooks, autopilot and pending changes cannot be written by a pending change",
        )?;
        self.rollout.as_ref().map_or(Ok(()), |ramp| {
            require(
                self.step <= ramp.steps.len(),
                "/step",
                "is beyond the last step",
            )?;
            ramp.check()
        })
    }
}
