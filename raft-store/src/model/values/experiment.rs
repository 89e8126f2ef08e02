//! The analysis settings and phases of an experiment. Its assignment is a rule in the flag's policy.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Rollout, Rule};
use pennon_evaluator::{Fault, SUBJECT_KEY, TARGETING_KEY};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::metric::check_event_name;
use super::sums::is_small;
use super::{PhaseSums, StoredValue, require};

/// The maximum number of metrics of an experiment.
pub const METRICS_MAX: usize = 20;
/// The number of phases that are kept.
pub const PHASES_MAX: usize = 20;

/// How long a stopped experiment waits for late events, unless told otherwise. It covers a nightly import that fails once.
pub const LATE_SECONDS: u32 = 2 * 86_400;

/// How the experiment with this key in a flag's policy is analyzed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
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
    /// Turns on CUPED: the length of the look-back whose outcomes reduce the variance. It ends a day before the first exposure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cuped_seconds: Option<u32>,
    /// The smallest lift that matters, as a fraction of the control's mean.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_effect: Option<f64>,
    /// How long the results of a stopped experiment wait for late events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_seconds: Option<u32>,
    /// Whether the variant acts once, as an email does. Windows then stay open after a stop, and pauses do not affect them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub one_time: bool,
    /// Whether metrics are means per value of the bucketing attribute, rather than per subject.
    #[serde(default, skip_serializing_if = "is_default")]
    pub per_unit: bool,
    /// The name of an outcome. Only the subjects that have one after their exposure count, from that time on. It cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activation: Option<String>,
    /// Makes it a fixed-length test, which is decided once at this time, in Unix milliseconds. It cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Whether the sequential interval can decide before the end. It cannot change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stop_early: bool,
    /// Whether each phase ends when it has the sample that the target effect needs. It cannot change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auto_end: bool,
    /// Those ends, in Unix milliseconds. Maintained by the cluster.
    // They are outside `phases`, so that a new one does not conflict with a scheduled stop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub auto_ends_ms: Vec<u64>,
    /// Whether the first phase leaves out the exposures of an earlier experiment with this key. Read only at creation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub excludes_history: bool,
    /// The version at which it was stopped. Maintained by the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_version: Option<u64>,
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
pub struct ExperimentPhase {
    /// Counts from 1.
    pub number: u32,
    /// Exposures of this snapshot version or a later one belong to the phase. 0 if all earlier ones do.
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
    /// Empty if the cluster did not record it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub design: ExperimentDesign,
    /// The sums, once the experiment is stopped or its test has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sums: Option<PhaseSums>,
    /// Sums that a wrong clock had stored before they were due. They return unless complete ones have as many subjects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_sums: Option<PhaseSums>,
}

/// What the analysis must know about the rules of a phase.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExperimentDesign {
    /// The attribute that it buckets by, if that is not the subject key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Whether its rules have different weights, so that the variants have different audiences.
    #[serde(skip_serializing_if = "is_default")]
    pub has_unequal_splits: bool,
    /// The attributes that its exposures carry.
    #[serde(skip_serializing_if = "is_default")]
    pub breakdowns: Vec<String>,
}

impl ExperimentDesign {
    /// The design of the experiment that has these rules.
    pub fn of(rules: &[Rule]) -> Self {
        let rollouts = || rules.iter().filter_map(|rule| rule.serve.rollout());
        let shares = Vec::from_iter(rollouts().map(|rollout| BTreeMap::from_iter(shares(rollout))));
        let mut units = rollouts().flat_map(|rollout| &rollout.bucketing.bucket_by);
        let mut breakdowns = Vec::new();
        for name in rules.iter().flat_map(Rule::breakdowns) {
            if !breakdowns.contains(name) {
                breakdowns.push(name.clone());
            }
        }
        Self {
            unit: units
                .next()
                .filter(|name| ![SUBJECT_KEY, TARGETING_KEY].contains(&name.as_str()))
                .cloned(),
            has_unequal_splits: shares.iter().any(|one| *one != shares[0]),
            breakdowns,
        }
    }
}

/// The variants that a rollout serves, each with its fraction.
pub(crate) fn shares(rollout: &Rollout) -> Vec<(String, f64)> {
    let served = || rollout.weights.iter().filter(|share| share.weight > 0);
    let total: f64 = served().map(|share| f64::from(share.weight)).sum();
    served()
        .map(|share| (share.variant.clone(), f64::from(share.weight) / total))
        .collect()
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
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
        self.phases
            .last()
            .is_some_and(|phase| phase.final_sums().is_some())
    }

    /// Whether it was stopped, although its sums may still be provisional.
    pub fn is_stopped(&self) -> bool {
        let last = self.phases.last();
        // A test that has reached its end has sums while its rule is still served.
        last.filter(|phase| phase.ended_ms.is_some() || self.fixed_end_ms(phase).is_none())
            .is_some_and(|phase| phase.sums.is_some())
    }

    /// Whether its test has ended with stored results, while its rule is still served.
    pub fn awaits_stop(&self) -> bool {
        self.is_running() && self.phases.last().is_some_and(|phase| phase.sums.is_some())
    }

    /// When the test of a phase ends, if the phase lasts until then. `until_ms` applies only to the first phase.
    pub fn fixed_end_ms(&self, phase: &ExperimentPhase) -> Option<u64> {
        let lasts = |until_ms: &u64| phase.ended_ms.is_none_or(|ended_ms| ended_ms >= *until_ms);
        let chosen = self
            .auto_ends_ms
            .iter()
            .copied()
            .filter(|end_ms| *end_ms > phase.started_ms);
        self.until_ms
            .filter(|_| phase.number == 1)
            .or(chosen.min())
            .filter(lasts)
    }

    /// `running`, `stopped`, `shipped`, or `ended` if the rule was removed without stopping the experiment.
    pub fn state(&self) -> &'static str {
        match (self.is_running(), self.is_stopped(), &self.shipped) {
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
        if let Some(Err(why)) = self.activation.as_deref().map(check_event_name) {
            return Err(Fault::new("/activation", why));
        }
        require(
            self.min_subjects.is_none_or(|subjects| subjects >= 30),
            "/min_subjects",
            "must be at least 30",
        )?;
        require(
            self.cuped_seconds.is_none_or(|seconds| seconds >= 3_600),
            "/cuped_seconds",
            "must be at least an hour",
        )?;
        require(
            self.target_effect
                .is_none_or(|effect| effect > 0.0 && effect <= 1.0),
            "/target_effect",
            "must be above 0 and at most 1, which is 100%",
        )?;
        require(
            !self.auto_end || self.target_effect.is_some(),
            "/target_effect",
            "is required for an automatic end, because it determines the sample",
        )?;
        require(
            !self.stop_early || self.auto_end || self.until_ms.is_some(),
            "/stop_early",
            "needs an end; a test without one can always decide early",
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
    /// Its sums, unless they can still change.
    pub fn final_sums(&self) -> Option<&PhaseSums> {
        self.sums
            .as_ref()
            .filter(|sums| sums.provisional_at_ms.is_none())
    }

    fn is_consistent(&self) -> bool {
        let mut sums = self.sums.iter().chain(&self.early_sums);
        self.variants.len() == self.weights.len()
            && self
                .weights
                .iter()
                .all(|weight| *weight > 0 && is_small(*weight))
            && sums.all(|sums| sums.fits(self.variants.len()))
    }
}
