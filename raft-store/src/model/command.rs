//! What goes into the Raft log: objects, writes, change sets, batches, and their outcomes.
//!
//! Everything here is stored for ever by somebody, so enums only grow at the end, fields only with
//! a new format tag (see `codec`), and a value that a person wrote stays the JSON text it was.
//! Applying never depends on what is inside that text: what one release can parse must not decide
//! what another one applies (I11).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use pennon_evaluator::{EnvironmentKey, StateKey, Version};
use serde::{Deserialize, Serialize};

pub use super::kind::Kind;
pub use super::origin::Origin;
pub use super::refusal::Refusal;

/// Names one cluster for as long as its data lives. Shown as 32 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(u128);

impl ClusterId {
    /// Wraps the number; the caller makes it from its own source of randomness.
    pub fn new(id: u128) -> Self {
        Self(id)
    }

    /// The number.
    pub fn get(self) -> u128 {
        self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

/// Names one object of source configuration. Ordered by kind, environment, key, so that a list is a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    kind: Kind,
    environment: Option<EnvironmentKey>,
    key: Arc<str>,
}

/// Why a kind, environment and key do not identify an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectIdError {
    /// The kind belongs to an environment, but none was given.
    #[error("kind {:?} requires an environment", .0.as_str())]
    MissingEnvironment(Kind),
    /// The kind is cluster-wide, but an environment was given.
    #[error("kind {:?} does not take an environment", .0.as_str())]
    UnexpectedEnvironment(Kind),
    /// The key is invalid for the kind, for this reason.
    #[error("{0}")]
    InvalidKey(String),
}

impl ObjectId {
    /// Names an object of any kind.
    ///
    /// ```
    /// use pennon_raft_store::command::{Kind, ObjectId};
    /// assert_eq!(ObjectId::new(Kind::Flag, None, "dark"), Ok(ObjectId::flag("dark")));
    /// assert!(ObjectId::new(Kind::Policy, None, "dark").is_err());
    /// ```
    ///
    /// # Errors
    /// The environment does not match the scope of the kind, or the key is invalid for it.
    pub fn new(
        kind: Kind,
        environment: Option<EnvironmentKey>,
        key: &str,
    ) -> Result<Self, ObjectIdError> {
        match (kind.is_scoped(), &environment) {
            (true, None) => return Err(ObjectIdError::MissingEnvironment(kind)),
            (false, Some(_)) => return Err(ObjectIdError::UnexpectedEnvironment(kind)),
            _ => {}
        }
        (kind.spec().check_key)(key).map_err(ObjectIdError::InvalidKey)?;
        Ok(Self::unchecked(kind, environment, key))
    }

    pub(crate) fn unchecked(
        kind: Kind,
        environment: Option<EnvironmentKey>,
        key: impl Into<Arc<str>>,
    ) -> Self {
        Self {
            kind,
            environment,
            key: key.into(),
        }
    }

    /// Names a FlagConfig.
    pub fn flag(key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Flag, None, key)
    }

    /// Names an environment.
    pub fn environment_object(key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Environment, None, key)
    }

    /// Names the policy of a flag in an environment.
    pub fn policy(environment: EnvironmentKey, flag: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Policy, Some(environment), flag)
    }

    /// Names a segment in an environment.
    pub fn segment(environment: EnvironmentKey, key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Segment, Some(environment), key)
    }

    /// Names a setting of the cluster.
    pub fn setting(name: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Setting, None, name)
    }

    /// Names an application.
    pub fn application(key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Application, None, key)
    }

    /// Names a metric.
    pub fn metric(key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Metric, None, key)
    }

    /// Names an experiment in an environment.
    pub fn experiment(environment: EnvironmentKey, key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Experiment, Some(environment), key)
    }

    /// Names a token by its id.
    pub fn token(id: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Token, None, id)
    }

    /// Names a pending change.
    pub fn pending(key: impl Into<Arc<str>>) -> Self {
        Self::unchecked(Kind::Pending, None, key)
    }

    /// The object of another kind with the same key, in the same environment if that kind has one.
    pub fn sibling(&self, kind: Kind) -> Self {
        let environment = self.environment.clone().filter(|_| kind.is_scoped());
        debug_assert_eq!(environment.is_some(), kind.is_scoped());
        Self::unchecked(kind, environment, self.key.clone())
    }

    /// The kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The environment, for policies and segments.
    pub fn environment(&self) -> Option<&EnvironmentKey> {
        self.environment.as_ref()
    }

    /// The key within its kind and environment.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The key, shared.
    pub fn key_arc(&self) -> Arc<str> {
        self.key.clone()
    }

    /// Whether all environments share it, so that a write of it can reach any of them.
    pub fn is_shared(&self) -> bool {
        matches!(
            self.kind(),
            Kind::Flag | Kind::Metric | Kind::Application | Kind::Setting
        )
    }

    /// The ordered bytes under which this object's history is kept; no object's bytes are a
    /// prefix of another's.
    pub fn history_key(&self) -> Vec<u8> {
        let environment = self.environment.as_ref().map_or("", |e| e.as_str());
        let mut out = Vec::with_capacity(5 + environment.len() + self.key.len());
        out.push(self.kind as u8);
        for part in [environment, &*self.key] {
            out.extend_from_slice(&(part.len() as u16).to_be_bytes());
            out.extend_from_slice(part.as_bytes());
        }
        out
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.environment {
            Some(environment) => write!(f, "{} {} in {environment}", self.kind.as_str(), self.key),
            None => write!(f, "{} {}", self.kind.as_str(), self.key),
        }
    }
}

/// What must hold of an object for a write to succeed (I2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// Nothing is asked.
    Any,
    /// The object must not exist.
    Absent,
    /// The object must exist, at whatever version.
    Present,
    /// The object must exist at exactly this version.
    At(Version),
}

impl Expected {
    /// Whether an object found at `found` satisfies this.
    pub fn holds(self, found: Option<Version>) -> bool {
        match self {
            Self::Any => true,
            Self::Absent => found.is_none(),
            Self::Present => found.is_some(),
            Self::At(version) => found == Some(version),
        }
    }
}

/// One write as it is applied: the whole new value, or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// What is written.
    pub object: ObjectId,
    /// The new value as JSON text; `None` deletes.
    pub value: Option<Arc<str>>,
    /// The precondition.
    pub expected: Expected,
}

/// The caller's name for a request, so that a retry is recognised (I9).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The Idempotency-Key, 1 to 255 bytes.
    pub key: Arc<str>,
    /// Hash of what was asked: the same key with another hash is a mistake of the caller.
    pub fingerprint: u128,
}

/// One compiled state that a change set replaces or removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompiledChange {
    /// Where.
    pub environment: EnvironmentKey,
    /// Which flag or segment.
    pub key: StateKey,
    /// The encoded EvaluationState; `None` removes it.
    pub state: Option<Bytes>,
    /// What it names: segments, prerequisite flags, layers and experiments.
    pub uses: Vec<StateKey>,
}

/// What the leader decided about a change set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Apply the writes and, in the same step, the compiled states (I3, I4).
    Commit {
        /// The writes, at most one per object.
        writes: Vec<Write>,
        /// What follows from them.
        compiled: Vec<CompiledChange>,
        /// Answers for objects that already were as asked.
        unchanged: Vec<WriteResult>,
    },
    /// Change nothing, but remember the refusal under the request id.
    Refuse(Refusal),
}

/// One change set with its decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Who and why.
    pub origin: Origin,
    /// The decision.
    pub verdict: Verdict,
}

/// One Raft entry: change sets decided together against one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The machine's version when this was decided. Applied only if it still is (D2).
    pub base: Version,
    /// The leader's time, milliseconds since 1970. The machine never lets it run backwards.
    pub time_ms: u64,
    /// The change sets, in order.
    pub items: Vec<Item>,
}

/// What a committed entry asks for. Grows at the end only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Change source configuration.
    Batch(Batch),
    /// Every member knows this feature level: what needs it is allowed from here on. A lower one
    /// than the cluster's changes nothing.
    Raise(u32),
}

/// What a write did to one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteResult {
    /// The object.
    pub object: ObjectId,
    /// Its version now; for a deletion, the version of the deletion.
    pub version: Version,
    /// Its version before, if it existed.
    pub previous: Option<Version>,
}

/// The replicated answer to a change set: every replica says the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It happened, at this version.
    Written {
        /// The version of the change set.
        version: Version,
        /// One result per object asked for.
        results: Vec<WriteResult>,
    },
    /// It did not happen, decided at this version.
    Refused {
        /// The version it was decided at.
        version: Version,
        /// Why.
        refusal: Refusal,
    },
}

impl Outcome {
    /// The version this was decided at (I2: refusals say it too).
    pub fn version(&self) -> Version {
        match self {
            Self::Written { version, .. } | Self::Refused { version, .. } => *version,
        }
    }
}

/// One line of an object's history, kept in `state/` and shown by the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The object.
    pub object: ObjectId,
    /// The version of this change.
    pub version: Version,
    /// The version before, if the object existed.
    pub previous: Option<Version>,
    /// The leader's time, milliseconds since 1970.
    pub time_ms: u64,
    /// Who, under which request id, and why.
    pub origin: Origin,
    /// The value from then on; `None` means deleted.
    pub value: Option<Arc<str>>,
}

/// Format of an encoded [`Change`].
pub(crate) const CHANGE_FORMAT: u8 = 1;
