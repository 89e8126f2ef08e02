//! The record of a disable.

use std::fmt;

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoredValue;

/// Who disabled a flag in an environment, and why. It exists until the flag is enabled or its policy is deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KillSwitch {
    /// The actor.
    pub by: String,
    /// The leader's time, in Unix milliseconds.
    pub at_ms: u64,
    /// The actor's reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The version of the latest disable.
    pub version: u64,
    /// If the flag had no policy: the version of the one that the disable created. Nobody has chosen its default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placeholder: Option<u64>,
    /// What its undo restores. A disable below feature level 16 does not record that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<BeforeDisable>,
}

/// What a disable found. Repeating the disable does not change it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BeforeDisable {
    /// The version of the disable, without its repetitions.
    pub version: u64,
    /// The policy's state.
    pub state: SwitchState,
    /// The kill switch that it had, for another reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<Box<KillSwitch>>,
    /// Its off variant, if that was the caller's default and the disable chose false instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off_variant: Option<String>,
}

/// The state of a flag's switch in an environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SwitchState {
    /// Enabled.
    On,
    /// Disabled.
    Off,
    /// It had no policy.
    NoPolicy,
}

impl KillSwitch {
    /// A record nests this many earlier ones. The oldest of them forgets what it replaced.
    const NESTED_MAX: usize = 8;

    /// Whether both are records of one disable, or of its repetitions.
    pub fn is_same_disable(&self, other: &Self) -> bool {
        (&self.by, self.at_ms, &self.reason) == (&other.by, other.at_ms, &other.reason)
    }

    /// What it replaced, then what the earlier records replaced.
    pub fn all_replaced(&self) -> impl Iterator<Item = &BeforeDisable> {
        std::iter::successors(self.replaced.as_ref(), |before| {
            before.record.as_ref()?.replaced.as_ref()
        })
    }

    /// Whether the flag is known to have been off, or without a policy, before the first of these disables.
    pub fn was_not_on(&self) -> bool {
        let first = self.all_replaced().last();
        first.is_some_and(|before| before.record.is_none() && before.state != SwitchState::On)
    }

    /// The same, with at most [`Self::NESTED_MAX`] earlier records.
    pub(crate) fn bounded(mut self) -> Self {
        self.forget_below(Self::NESTED_MAX);
        self
    }

    fn forget_below(&mut self, depth: usize) {
        let Some(depth) = depth.checked_sub(1) else {
            self.replaced = None;
            return;
        };
        if let Some(earlier) = self.replaced.as_mut().and_then(|one| one.record.as_mut()) {
            earlier.forget_below(depth);
        }
    }
}

/// `disabled by ana at 2026-12-29T03:12:00Z (version 46): INC-7`.
impl fmt::Display for KillSwitch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = jiff::Timestamp::from_second((self.at_ms / 1_000) as i64).unwrap_or_default();
        let Self { by, version, .. } = self;
        write!(f, "disabled by {by} at {at} (version {version})")?;
        match &self.reason {
            Some(reason) => write!(f, ": {reason}"),
            None => Ok(()),
        }
    }
}

impl StoredValue for KillSwitch {
    fn check(&self) -> Result<(), Fault> {
        Ok(())
    }
}
