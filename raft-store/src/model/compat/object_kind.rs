//! The released, exhaustive form of [`Kind`], and the functions that take or return it.

use std::str::FromStr;

use pennon_evaluator::EnvironmentKey;
use serde::{Deserialize, Serialize};

use crate::model::command::{Kind, ObjectId, ObjectIdError};

/// The first 13 of the [kinds](Kind) of source configuration. Released and exhaustive, so it gains no variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "`Kind` documents them")]
pub enum ObjectKind {
    Environment,
    Flag,
    Segment,
    Policy,
    Setting,
    Application,
    Token,
    Metric,
    Experiment,
    Retention,
    Autopilot,
    Pending,
    Webhook,
}

impl ObjectKind {
    /// All of them, in stored order.
    pub const ALL: [Self; 13] = [
        Self::Environment,
        Self::Flag,
        Self::Segment,
        Self::Policy,
        Self::Setting,
        Self::Application,
        Self::Token,
        Self::Metric,
        Self::Experiment,
        Self::Retention,
        Self::Autopilot,
        Self::Pending,
        Self::Webhook,
    ];

    pub(crate) const fn stored(self) -> Kind {
        Kind::ALL[self as usize]
    }

    /// `None` for a later kind.
    pub(crate) fn exactly(kind: Kind) -> Option<Self> {
        Self::ALL.get(kind as usize).copied()
    }

    /// See [`Kind::as_str`].
    pub const fn as_str(self) -> &'static str {
        self.stored().as_str()
    }

    /// See [`Kind::is_operational`].
    pub const fn is_operational(self) -> bool {
        self.stored().is_operational()
    }

    /// See [`Kind::is_scoped`].
    pub const fn is_scoped(self) -> bool {
        self.stored().is_scoped()
    }
}

impl From<ObjectKind> for Kind {
    fn from(kind: ObjectKind) -> Self {
        kind.stored()
    }
}

impl FromStr for ObjectKind {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::exactly(text.parse()?).ok_or(())
    }
}

impl ObjectId {
    /// [`Self::of_kind`] for a released kind.
    ///
    /// # Errors
    /// As there.
    pub fn new(
        kind: ObjectKind,
        environment: Option<EnvironmentKey>,
        key: &str,
    ) -> Result<Self, ObjectIdError> {
        Self::of_kind(kind.into(), environment, key)
    }

    /// The kind, or `Setting` for one that [`ObjectKind`] lacks. [`Self::stored_kind`] is exact.
    pub fn kind(&self) -> ObjectKind {
        ObjectKind::exactly(self.stored_kind()).unwrap_or(ObjectKind::Setting)
    }
}
