//! What a rollout watches: a metric against the control group, or a Prometheus query against fixed bounds.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::require;

const QUERY_LEN_MAX: usize = 4096;
const TOLERANCE_PERCENT: f64 = 10.0;

/// One guard of a rollout. It has either a metric or a query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RolloutGuard {
    /// Compares the variant with the control on this metric.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// The largest loss of the metric, over all subjects, that a step may risk. Default: 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerate_percent: Option<f64>,
    /// The same in the metric's unit per subject, for rates near zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerate_absolute: Option<f64>,
    /// A Prometheus query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// A sample below this is a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// A sample above this is a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
}

/// How much of a metric may be lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Tolerance {
    /// A fraction of the control's mean.
    Relative(f64),
    /// An amount per subject.
    Absolute(f64),
}

impl RolloutGuard {
    /// In a query, it stands for the hosts of the rollout's canary.
    pub const CANARIES: &str = "$canaries";

    /// Whether the query contains [`Self::CANARIES`].
    pub fn names_canaries(&self) -> bool {
        self.query
            .as_ref()
            .is_some_and(|query| query.contains(Self::CANARIES))
    }

    /// The tolerance of its metric.
    pub fn tolerance(&self) -> Tolerance {
        let percent = self.tolerate_percent.unwrap_or(TOLERANCE_PERCENT);
        self.tolerate_absolute
            .map_or(Tolerance::Relative(percent / 100.0), Tolerance::Absolute)
    }

    pub(super) fn check(&self) -> Result<(), Fault> {
        let has_bound = self.min.is_some() || self.max.is_some();
        require(
            self.query.is_some() == has_bound,
            "/max",
            "a query needs a maximum or a minimum, and these need a query",
        )?;
        require(
            self.metric.is_some() != self.query.is_some(),
            "",
            "a guard has either a metric or a query",
        )?;
        let fits = |query: &String| (1..=QUERY_LEN_MAX).contains(&query.trim().len());
        require(
            self.query.as_ref().is_none_or(fits),
            "/query",
            format!("must have 1 to {QUERY_LEN_MAX} bytes"),
        )?;
        require(
            self.min.zip(self.max).is_none_or(|(min, max)| min <= max),
            "/min",
            "must not be above the maximum",
        )?;
        let tolerances = [self.tolerate_percent, self.tolerate_absolute];
        require(
            tolerances.iter().flatten().count() <= usize::from(self.metric.is_some()),
            "/tolerate_percent",
            "a metric has one tolerance, and a query has none",
        )?;
        require(
            self.tolerate_percent.is_none_or(|percent| percent > 0.0),
            "/tolerate_percent",
            "must be greater than 0",
        )?;
        require(
            self.tolerate_absolute.is_none_or(|amount| amount > 0.0),
            "/tolerate_absolute",
            "must be greater than 0",
        )
    }
}
