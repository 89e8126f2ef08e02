//! The parts into which the rows of an environment are divided for counting.

use std::collections::BTreeMap;
use std::ops::Range;

use pennon_analysis::query::Query;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// How many rows a table has, or should have.
pub(super) type RowCounts = BTreeMap<Slot, u64>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    /// The number of days since 1970.
    pub(super) day: u64,
    pub(super) rows: Rows,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Rows {
    /// For a day that was first counted below feature level 16.
    All,
    /// Of an experiment. The key is empty for those of tracked flags.
    Exposures(SmolStr),
    Outcomes(SmolStr),
}

impl Slot {
    pub(super) fn whole(day: u64) -> Self {
        Self {
            day,
            rows: Rows::All,
        }
    }

    /// The slots of some days, as a range of keys.
    pub(super) fn of_days(days: Range<u64>) -> Range<Self> {
        Self::whole(days.start)..Self::whole(days.end.max(days.start))
    }
}

impl Rows {
    /// Whether a phase reads some of them.
    pub(super) fn are_read_by(&self, query: &Query, events: &[&str]) -> bool {
        match self {
            Self::All => true,
            Self::Exposures(experiment) => *experiment == query.experiment,
            Self::Outcomes(event) => events.contains(&event.as_str()),
        }
    }
}

impl From<Rows> for String {
    fn from(rows: Rows) -> Self {
        match rows {
            Rows::All => "all".into(),
            Rows::Exposures(experiment) => format!("exposure {experiment}"),
            Rows::Outcomes(event) => format!("outcome {event}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("unknown kind of rows: {0}")]
pub(super) struct UnknownRows(String);

impl TryFrom<String> for Rows {
    type Error = UnknownRows;

    fn try_from(text: String) -> Result<Self, UnknownRows> {
        match text.split_once(' ') {
            None if text == "all" => Ok(Self::All),
            Some(("exposure", experiment)) => Ok(Self::Exposures(experiment.into())),
            Some(("outcome", event)) => Ok(Self::Outcomes(event.into())),
            _ => Err(UnknownRows(text)),
        }
    }
}
