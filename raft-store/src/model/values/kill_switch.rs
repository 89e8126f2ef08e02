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
    /// Whether only an explicit enable can lift it.
    #[serde(default)]
    pub hold: bool,
    /// If the flag had no policy: the version of the one that the disable created. Nobody has chosen its default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placeholder: Option<u64>,
}

impl KillSwitch {
    /// Whether it stops a write that knows the kill switches up to version `base`. Without a base, only a hold does.
    pub fn stops(&self, base: Option<u64>) -> bool {
        self.hold || base.is_some_and(|base| self.version > base)
    }
}

/// `disabled and held by ana at 2026-12-29T03:12:00Z (version 46): INC-7`.
impl fmt::Display for KillSwitch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = jiff::Timestamp::from_second((self.at_ms / 1_000) as i64).unwrap_or_default();
        let held = if self.hold { " and held" } else { "" };
        let Self { by, version, .. } = self;
        write!(f, "disabled{held} by {by} at {at} (version {version})")?;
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
