//! The steps and guards of a rollout. `model::course` has the overlay of each step.

use std::collections::BTreeSet;

use pennon_evaluator::document::Rule;
use pennon_evaluator::{Experiment, Fault};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::query_range::longest_range;
use super::{RolloutGuard, StoredValue, require};
use crate::model::course::ending::KEPT;

const STEPS_MAX: usize = 20;
const GUARDS_MAX: usize = 10;
const CANARY_HOSTS_MAX: u32 = 100;

/// Serves a variant to a growing percentage of subjects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Ramp {
    /// Increasing percentages, with up to two decimals. The cluster puts a canary step before them, as 0.
    pub steps: Vec<f64>,
    /// The time between two steps. A step lasts at least as long as the longest range of a query.
    pub every_seconds: u32,
    /// The variant to roll out. Default: the other one of a flag with two.
    #[serde(default)]
    pub variant: String,
    /// Short for a guard with this metric.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// The subjects that each variant needs at each step. Default: 150.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_subjects: Option<u64>,
    /// With `max`, short for a guard with this Prometheus query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// A sample of the query above this is a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The variant of all other subjects. The cluster sets it.
    #[serde(default)]
    pub control: String,
    /// Every guard must allow a step, and each can roll back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<RolloutGuard>,
    /// The consecutive failures of a query that roll back. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
    /// Rolls back when a step was held for this long. Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_max_seconds: Option<u32>,
    /// The attribute to hash. Default: the subject key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket_by: Option<String>,
    /// The id or position of the rule that it rolls out in. Default: the split for all subjects, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The percentage of the split that it continues. The cluster sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_percent: Option<f64>,
    /// Serves the variant on this many hosts first, and watches the processes that read the flag at every step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<u32>,
    /// With a `canary` of 1, takes one host of every service that reads the flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub canary_each: bool,
}

impl StoredValue for Ramp {
    fn check(&self) -> Result<(), Fault> {
        let is_exact = |step: &f64| {
            (0.01..=100.0).contains(step) && (step * 100.0 - (step * 100.0).round()).abs() < 1e-6
        };
        require(
            self.canary
                .is_none_or(|count| (1..=CANARY_HOSTS_MAX).contains(&count)),
            "/canary",
            format!("must be 1 to {CANARY_HOSTS_MAX} hosts"),
        )?;
        require(
            !self.canary_each || self.canary == Some(1),
            "/canary_each",
            "needs a canary of 1",
        )?;
        let steps = self.percentages();
        require(
            (1..=STEPS_MAX).contains(&steps.len())
                && steps.iter().all(is_exact)
                && steps.is_sorted_by(|a, b| a < b),
            "/steps",
            format!(
                "must be 1 to {STEPS_MAX} increasing percentages from 0.01 to 100, with up to two decimals"
            ),
        )?;
        require(
            self.every_seconds > 0,
            "/every_seconds",
            "must be at least 1",
        )?;
        self.check_guards()
    }
}

impl Ramp {
    /// Whether the step with this index serves the variant on canary hosts.
    pub fn is_canary_step(&self, index: usize) -> bool {
        self.canary.is_some() && self.steps.get(index) == Some(&0.0) && index == 0
    }

    /// The steps without the canary step.
    pub fn percentages(&self) -> &[f64] {
        &self.steps[usize::from(self.is_canary_step(0))..]
    }

    /// The step with this index for people: `25%` or `canary`.
    pub fn step_name(&self, index: usize) -> Option<String> {
        match self.is_canary_step(index) {
            true => Some("canary".into()),
            false => self.steps.get(index).map(|percent| format!("{percent}%")),
        }
    }

    fn check_guards(&self) -> Result<(), Fault> {
        self.short_guards().try_for_each(|guard| guard.check())?;
        for (at, guard) in self.guards.iter().enumerate() {
            let located =
                |fault: Fault| Fault::new(format!("/guards/{at}{}", fault.pointer), fault.message);
            guard.check().map_err(located)?;
        }
        let metrics = self.metrics();
        require(
            self.all_guards().count() <= GUARDS_MAX
                && BTreeSet::from_iter(&metrics).len() == metrics.len(),
            "/guards",
            format!("a rollout has at most {GUARDS_MAX} guards, and one per metric"),
        )?;
        require(
            !metrics.is_empty() || self.min_subjects.is_none(),
            "/min_subjects",
            "needs a metric",
        )?;
        require(
            metrics.is_empty() || self.percentages()[0] < 100.0,
            "/steps",
            "a metric needs a control group, so the first step must be below 100",
        )?;
        require(
            self.failures
                .is_none_or(|count| count > 0 && self.has_query()),
            "/failures",
            "must be at least 1, and needs a query",
        )?;
        require(
            self.hold_max_seconds
                .is_none_or(|seconds| seconds > 0 && self.is_guarded()),
            "/hold_max_seconds",
            "must be at least 1, and needs a guard",
        )
    }

    fn short_guards(&self) -> impl Iterator<Item = RolloutGuard> {
        let by_metric = RolloutGuard {
            metric: self.metric.clone(),
            ..RolloutGuard::default()
        };
        let by_query = RolloutGuard {
            query: self.query.clone(),
            max: self.max,
            ..RolloutGuard::default()
        };
        let both = [by_metric, by_query].into_iter();
        both.filter(|guard| *guard != RolloutGuard::default())
    }

    /// Its guards, in whichever form they were given.
    pub fn all_guards(&self) -> impl Iterator<Item = RolloutGuard> {
        self.short_guards().chain(self.guards.iter().cloned())
    }

    /// The metrics of its guards.
    pub fn metrics(&self) -> Vec<String> {
        self.all_guards().filter_map(|guard| guard.metric).collect()
    }

    /// Whether a guard has a query.
    pub fn has_query(&self) -> bool {
        self.all_guards().any(|guard| guard.query.is_some())
    }

    /// Whether it has a guard or a canary.
    pub fn is_guarded(&self) -> bool {
        self.canary.is_some() || self.all_guards().next().is_some()
    }

    /// How long a step lasts, in seconds. A query allows the next one only when its range has no sample from before this one.
    pub fn step_seconds(&self, is_canary_step: bool) -> u64 {
        let mut seconds = u64::from(self.every_seconds);
        for guard in self.all_guards() {
            let applies = is_canary_step || self.canary.is_none() || !guard.names_canaries();
            if let Some(query) = guard.query.filter(|_| applies) {
                let range = longest_range(&query).as_secs_f64().ceil();
                seconds = seconds.max(u64::from(range as u32));
            }
        }
        seconds
    }

    /// Whether a rollout made this rule or its split.
    pub fn has_written(rule: &Rule) -> bool {
        let is_guard = |one: &Experiment| Self::is_guard_name(one.key.as_str());
        rule.id.as_deref().is_some_and(Self::is_name) || rule.experiment().is_some_and(is_guard)
    }

    /// Whether it is the key of the experiment of a rollout's guards.
    pub fn is_guard_name(key: &str) -> bool {
        Self::is_name(key.trim_end_matches("-canary").trim_end_matches(KEPT))
    }

    /// Whether it has the form of [`PendingChange::rule_name`](super::PendingChange::rule_name).
    pub fn is_name(name: &str) -> bool {
        let number = name.strip_prefix("rollout-");
        number.is_some_and(|number| number.parse::<u64>().is_ok())
    }
}
