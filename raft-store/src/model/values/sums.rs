//! The sums of an experiment's events, from which its results are computed.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Metric;
use super::experiment::is_default;

/// Everything that the results of a phase are computed from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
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
    /// The definitions of the denominators of ratio metrics.
    #[serde(default, skip_serializing_if = "is_default")]
    pub denominators: BTreeMap<String, Metric>,
    /// When they were computed, if events can still change them. 0 if that was when the stop was requested.
    #[serde(default, skip_serializing_if = "is_default")]
    pub provisional_at_ms: Option<u64>,
    /// The time of the first exposure.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first_ms: Option<u64>,
    /// Subjects whose exposures lack the unit that the experiment buckets by.
    #[serde(default, skip_serializing_if = "is_default")]
    pub without_unit: u64,
    /// Exposures that are ignored, because their snapshot version is from before the phase but their time is not.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outdated_exposures: u64,
    /// By metric, including denominators.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outcomes: BTreeMap<String, OutcomeSums>,
    /// By attribute, value and variant.
    #[serde(default, skip_serializing_if = "is_default")]
    pub breakdowns: Vec<BreakdownSums>,
    /// What the checks of the sums found. They run when the sums are computed, so that stored results do not change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub findings: Vec<Finding>,
    /// With an activation event: all exposed subjects, from their first exposure on. `cohorts` has only the activated ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exposed: Vec<CohortSums>,
}

/// A problem with one metric.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The metric, which can be a denominator.
    pub metric: String,
    /// unbalanced_covariate: the variants differ before the experiment. unequal_units: they differ in subjects per unit.
    /// counts_zeros: it counts events whose values look like 0 for no and 1 for yes.
    pub kind: FindingKind,
}

/// What a check can find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "documented on the field, so that the schema is a plain enum"
)]
pub enum FindingKind {
    UnbalancedCovariate,
    UnequalUnits,
    CountsZeros,
}

/// The subjects of one variant that were first exposed on one day.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CohortSums {
    /// Days since 1970-01-01, in UTC.
    pub day: u32,
    /// An index into the phase's variants.
    pub variant: usize,
    /// The number of subjects.
    pub subjects: u64,
    /// Per metric, the sum of the subjects' values and the sum of their squares.
    pub sums: Vec<[f64; 2]>,
    /// The number of bucketing units, if they are not the subjects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub units: Option<u64>,
    /// Per metric, over the units with matured subjects: the sums of the products of (1, value, denominator, earlier
    /// value, earlier denominator), as the rows of a lower triangle. Unused rows are left out. If empty, `sums` applies.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moments: Vec<Vec<f64>>,
}

/// The subjects of one variant that had one value of an attribute at their first exposure.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BreakdownSums {
    /// The attribute.
    pub attribute: String,
    /// Its value; empty if the exposure had none.
    pub value: String,
    /// Its day is 0.
    pub cohort: CohortSums,
}

/// What became of the outcomes that a metric reads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutcomeSums {
    /// Within a subject's window.
    pub used: u64,
    /// Before it, or before the phase.
    pub too_early: u64,
    /// Those of `too_early` that are at most five minutes before their subject's first exposure.
    pub just_early: u64,
    /// After the window or the phase.
    pub too_late: u64,
    /// Of subjects that are excluded.
    pub excluded: u64,
    /// Of no subject of the phase.
    pub unmatched: u64,
    /// Within a subject's window, but with attributes that the metric's filter rejects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub filtered_out: u64,
    /// Within a subject's window, but without an attribute that the filter reads.
    #[serde(default, skip_serializing_if = "is_default")]
    pub without_attribute: u64,
}

impl OutcomeSums {
    /// Those within a subject's window, whatever the filter makes of them.
    pub fn in_window(&self) -> u64 {
        self.used + self.filtered_out + self.without_attribute
    }
}

pub(super) fn is_small(number: u64) -> bool {
    number < 1 << 40
}

impl PhaseSums {
    /// Whether one of the metrics or their denominators reads the outcomes with this name.
    pub fn reads(&self, event: &str) -> bool {
        let metrics = self.metrics.iter().zip(&self.definitions);
        metrics
            .chain(&self.denominators)
            .any(|(key, metric)| metric.event(key) == event)
    }

    /// Notes what a check has found.
    pub fn add_finding(&mut self, metric: &str, kind: FindingKind) {
        self.findings.push(Finding {
            metric: metric.into(),
            kind,
        });
    }

    /// Whether a check has found this.
    pub fn has_finding(&self, metric: &str, kind: FindingKind) -> bool {
        self.findings
            .iter()
            .any(|one| one.metric == metric && one.kind == kind)
    }

    /// Whether they are from the request of a stop that was scheduled or had to be approved, and not from when it ran.
    pub fn predate_stop(&self) -> bool {
        self.provisional_at_ms == Some(0)
    }

    /// Whether results can be computed from them, for a phase with so many variants.
    pub(super) fn fits(&self, variants: usize) -> bool {
        let fits = |one: &CohortSums| {
            one.variant < variants
                && one.sums.len() == self.metrics.len()
                && (one.moments.is_empty() || one.moments.len() == self.metrics.len())
                && one
                    .moments
                    .iter()
                    .all(|row| [3, 6, 15].contains(&row.len()))
                && one.units.is_none_or(is_small)
                && is_small(one.subjects)
        };
        let breakdowns = self.breakdowns.iter().map(|one| &one.cohort);
        let mut cohorts = self.cohorts.iter().chain(&self.exposed).chain(breakdowns);
        self.metrics.len() == self.definitions.len() && cohorts.all(fits)
    }
}
