//! How far the outcomes of one name have arrived.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

/// Says that an environment has all outcomes up to a time. Its key is their name. Experiments that read them wait for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Watermark {
    /// The time, in RFC 3339. It cannot move back, or into the future.
    pub complete_until: String,
}

impl Watermark {
    /// The time in Unix milliseconds, or 0 if it is invalid.
    pub fn time_ms(&self) -> u64 {
        let time = self.complete_until.parse::<jiff::Timestamp>();
        time.map_or(0, |time| time.as_millisecond().max(0) as u64)
    }
}

impl StoredValue for Watermark {
    fn check(&self) -> Result<(), Fault> {
        require(
            self.time_ms() > 0,
            "/complete_until",
            "must be an RFC 3339 time, such as 2026-03-01T00:00:00Z",
        )
    }
}
