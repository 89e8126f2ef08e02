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
    /// With false, an experiment keeps only the first exposure of each subject. Its results stay the same. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<bool>,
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
