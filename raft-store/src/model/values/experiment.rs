//! The analysis settings, phases and final sums of an experiment. Its assignment is a rule in the flag's policy.

use std::collections::BTreeSet;

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

use super::Metric;

/// The maximum number of metrics of an experiment.
pub const METRICS_MAX: usize = 20;
/// The number of phases that are kept.
pub const PHASES_MAX: usize = 20;

/// How the experiment with this key in a flag's policy is analyzed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExperimentConfig {
    /// The flag.
    pub flag: String,
    /// The variant that the others are compared with.
    pub control: String,
    /// Metric keys. The first one decides the verdict.
    pub metrics: Vec<String>,
    /// The number of subjects that each variant needs for a verdict. Default: 150.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_subjects: Option<u64>,
    /// The hypothesis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The variant that was shipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shipped: Option<String>,
    /// Maintained by the cluster, oldest first. Omit it when you write an experiment.
    #[serde(default)]
    pub phases: Vec<ExperimentPhase>,
    /// The rules that stopping removed from the policy. Shipping serves their audience.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_rules: Vec<RemovedRule>,
}

/// A rule and its former position in the policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RemovedRule {
    /// The position, from 0.
    pub index: usize,
    /// The rule.
    pub rule: serde_json::Map<String, serde_json::Value>,
}

/// A period in which the assignment did not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ExperimentPhase {
    /// Counts from 1.
    pub number: u32,
    /// Exposures of this snapshot version or a later one belong to the phase. 0 in the first phase.
    pub since_version: u64,
    /// The start, in Unix milliseconds.
    pub started_ms: u64,
    /// The end, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// The variants that are served.
    pub variants: Vec<String>,
    /// Their relative weights.
    pub weights: Vec<u64>,
    /// The final sums, once the experiment is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sums: Option<PhaseSums>,
}

/// Everything that the results of a phase are computed from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PhaseSums {
    /// The metric keys.
    pub metrics: Vec<String>,
    /// Their definitions at the time.
    pub definitions: Vec<Metric>,
    /// By day and variant.
    pub cohorts: Vec<CohortSums>,
    /// Subjects that saw several variants.
    pub multiple_variants: u64,
    /// Subjects that saw only variants that the phase does not serve.
    pub unknown_variant: u64,
    /// Why events may be missing.
    pub incomplete: Vec<String>,
}

/// The subjects of one variant that were first exposed on one day.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CohortSums {
    /// Days since 1970-01-01, in UTC.
    pub day: u32,
    /// An index into the phase's variants.
    pub variant: usize,
    /// The number of subjects.
    pub subjects: u64,
    /// Per metric, the sum of the subjects' values and the sum of their squares.
    pub sums: Vec<[f64; 2]>,
}

impl ExperimentConfig {
    /// Whether the policy contains the experiment.
    pub fn is_running(&self) -> bool {
        self.phases
            .last()
            .is_some_and(|phase| phase.ended_ms.is_none())
    }

    /// Whether the final sums are stored.
    pub fn is_final(&self) -> bool {
        self.phases.last().is_some_and(|phase| phase.sums.is_some())
    }

    /// `running`, `stopped`, `shipped`, or `ended` if the rule was removed without stopping the experiment.
    pub fn state(&self) -> &'static str {
        match (self.is_running(), self.is_final(), &self.shipped) {
            (true, ..) => "running",
            (_, false, _) => "ended",
            (_, true, None) => "stopped",
            (_, true, Some(_)) => "shipped",
        }
    }
}

impl StoredValue for ExperimentConfig {
    fn check(&self) -> Result<(), Fault> {
        let distinct = self.metrics.iter().collect::<BTreeSet<_>>().len();
        require(
            distinct == self.metrics.len() && (1..=METRICS_MAX).contains(&distinct),
            "/metrics",
            format!("must list 1 to {METRICS_MAX} different metrics"),
        )?;
        require(
            self.min_subjects.is_none_or(|subjects| subjects >= 30),
            "/min_subjects",
            "must be at least 30",
        )?;
        require(
            self.phases.len() <= PHASES_MAX
                && self.phases.iter().all(ExperimentPhase::is_consistent),
            "/phases",
            "is inconsistent; omit it to keep the stored phases",
        )
    }
}

impl ExperimentPhase {
    fn is_consistent(&self) -> bool {
        let is_small = |number: u64| number < 1 << 40;
        let fits = |sums: &PhaseSums| {
            let fits = |one: &CohortSums| {
                one.variant < self.variants.len()
                    && one.sums.len() == sums.metrics.len()
                    && is_small(one.subjects)
            };
            sums.metrics.len() == sums.definitions.len() && sums.cohorts.iter().all(fits)
        };
        self.variants.len() == self.weights.len()
            && self
                .weights
                .iter()
                .all(|weight| *weight > 0 && is_small(*weight))
            && self.sums.as_ref().is_none_or(fits)
    }
}
