//! The event retention of an environment.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

/// How long the events of an environment are kept. The key is the environment's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventRetention {
    /// The age from which events are evicted. Default: 90.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days: Option<u32>,
    /// The maximum number of events. Default: the node's `--exposures-held`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<u64>,
    /// Whether to store every exposure of an experiment, as a sink may need. Its results need only each subject's first.
    /// Default: the stored value, or else false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<bool>,
}

impl EventRetention {
    /// Gives a written value the stored `repeats`, if it omits that. A sink would otherwise lose exposures whenever
    /// somebody changes a limit. Returns whether the value has changed.
    pub fn complete(written: &mut serde_json::Value, stored: &serde_json::Value) -> bool {
        let is_kept =
            written.is_object() && written["repeats"].is_null() && stored["repeats"].is_boolean();
        if is_kept {
            written["repeats"] = stored["repeats"].clone();
        }
        is_kept
    }
}

impl StoredValue for EventRetention {
    fn check(&self) -> Result<(), Fault> {
        // Clients retry for up to a day, and ids must be remembered for that long.
        require(
            self.days.is_none_or(|days| (2..=3_650).contains(&days)),
            "/days",
            "must be from 2 to 3650",
        )?;
        require(
            self.events
                .is_none_or(|events| (10_000..=1_000_000_000).contains(&events)),
            "/events",
            "must be from 10000 to 1000000000",
        )
    }
}
