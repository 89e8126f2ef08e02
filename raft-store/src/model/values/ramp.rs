//! The steps of a rollout, and the policy at each of them.
//!
//! A rollout owns the flag's default and one rule after the others. Individual targets and other rules stay editable.

use pennon_evaluator::document::{Flag, Policy, Rollout, Rule, Serve};
use pennon_evaluator::{Experiment, Fault, Layer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoredValue, require};

const STEPS_MAX: usize = 20;
const QUERY_LEN_MAX: usize = 4096;
/// Percentages are exact to two decimals.
const PARTS: u32 = pennon_evaluator::LAYER_SLOTS;

/// Serves a variant to a growing percentage of subjects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Ramp {
    /// Increasing percentages, with up to two decimals.
    pub steps: Vec<f64>,
    /// The time between two steps.
    pub every_seconds: u32,
    /// The variant to roll out. Default: the other one of a flag with two.
    #[serde(default)]
    pub variant: String,
    /// Guards it with the sequential test on this metric.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// The subjects that each variant needs before a step. Default: 150.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_subjects: Option<u64>,
    /// Guards it with this Prometheus query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// A sample of the query above this is a regression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The variant of all other subjects. The cluster sets it.
    #[serde(default)]
    pub control: String,
}

impl StoredValue for Ramp {
    fn check(&self) -> Result<(), Fault> {
        let is_exact = |step: &f64| {
            (0.01..=100.0).contains(step) && (step * 100.0 - (step * 100.0).round()).abs() < 1e-6
        };
        require(
            (1..=STEPS_MAX).contains(&self.steps.len())
                && self.steps.iter().all(is_exact)
                && self.steps.is_sorted_by(|a, b| a < b),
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
        require(
            self.metric.is_none() || self.query.is_none(),
            "/query",
            "a rollout has one guard: a metric or a query",
        )?;
        require(
            self.query.is_some() == self.max.is_some(),
            "/max",
            "a query and its maximum go together",
        )?;
        require(
            self.query
                .as_ref()
                .is_none_or(|query| (1..=QUERY_LEN_MAX).contains(&query.trim().len())),
            "/query",
            format!("must have 1 to {QUERY_LEN_MAX} bytes"),
        )?;
        require(
            self.metric.is_some() || self.min_subjects.is_none(),
            "/min_subjects",
            "needs a metric",
        )?;
        require(
            !self.is_guarded() || self.steps.len() > 1,
            "/steps",
            "a guard watches the time between steps, so it needs at least two",
        )
    }
}

impl Ramp {
    /// Whether it has a guard.
    pub fn is_guarded(&self) -> bool {
        self.metric.is_some() || self.query.is_some()
    }

    /// Whether a rollout wrote this rule, or the rule that it was copied from.
    pub fn has_written(rule: &Rule) -> bool {
        let rollout = rule.serve.rollout();
        let salt = rollout.and_then(|one| one.bucketing.salt.as_deref());
        let number = salt.and_then(|salt| salt.strip_prefix("experiment=rollout-"));
        number.is_some_and(|number| number.parse::<u64>().is_ok())
    }

    /// Sets the control, and the variant if none was given, from the flag and its policy.
    pub(crate) fn choose_variants(
        &mut self,
        flag: &Flag,
        policy: Option<&Policy>,
    ) -> Result<(), Fault> {
        let rules = policy.iter().flat_map(|policy| &policy.rules);
        rules.enumerate().try_for_each(check_reachable)?;
        let served = match policy {
            Some(policy) if policy.enabled => policy.default.variant(),
            _ => Some(flag.off_variant.as_str()),
        };
        let is_split = "the default already is a percentage rollout; serve one variant first";
        self.control = served.ok_or_else(|| Fault::new("", is_split))?.into();
        let variants = flag.variants.keys().map(String::as_str);
        let others = Vec::from_iter(variants.filter(|name| *name != self.control));
        if let ("", [only]) = (self.variant.as_str(), &others[..])
            && flag.off_variant != *only
        {
            self.variant = (*only).into();
        }
        require(
            others.contains(&self.variant.as_str()),
            "/variant",
            format!(
                "subjects get {} now; choose one of: {}",
                self.control,
                others.join(", ")
            ),
        )
    }

    /// With a metric, a control group of the same size runs beside the variant up to 50%. The split then stays the same
    /// while the audience grows, so the test can use the subjects of all steps.
    fn rule(&self, name: &str, step: usize) -> Rule {
        let parts = (self.steps[step] * 100.0).round() as u32;
        let weight = match self.metric {
            Some(_) => parts.max(PARTS / 2),
            None => parts,
        };
        let mut rollout =
            Rollout::new([(&*self.variant, weight), (&*self.control, PARTS - weight)]);
        rollout.bucketing.salt = Some(format!("experiment={name}"));
        if let (Some(_), Ok(key), Ok(layer)) = (&self.metric, name.parse(), name.parse()) {
            let layer = Layer {
                key: layer,
                start: 0,
                end: PARTS.min(2 * parts),
            };
            rollout.experiment = Some(Experiment {
                key,
                layer: Some(layer),
                holdout: None,
            });
        }
        let mut rule = Rule::new(Vec::new(), rollout.into());
        rule.id = Some(name.into());
        rule
    }

    /// Changes the policy to serve a step, counted from 0.
    pub(crate) fn apply(&self, policy: &mut Policy, name: &str, step: usize) {
        let at = Self::remove_rule(policy, name).unwrap_or(policy.rules.len());
        policy.enabled = true;
        if self.steps[step] >= 100.0 {
            policy.default = Serve::Variant(self.variant.clone());
        } else {
            policy.rules.insert(at, self.rule(name, step));
            policy.default = Serve::Variant(self.control.clone());
        }
    }

    /// Whether the policy still serves this step.
    pub(crate) fn is_in(&self, policy: &Policy, name: &str, step: usize) -> bool {
        policy.enabled
            && policy.default.variant() == Some(&self.control)
            && policy.rules.contains(&self.rule(name, step))
    }

    /// Returns where the rule was.
    pub(crate) fn remove_rule(policy: &mut Policy, name: &str) -> Option<usize> {
        let is_ours = |rule: &Rule| rule.id.as_deref() == Some(name);
        let at = policy.rules.iter().position(is_ours)?;
        policy.rules.remove(at);
        Some(at)
    }
}

/// Refuses a rule that leaves a rollout no subjects, or only a holdout.
fn check_reachable((at, rule): (usize, &Rule)) -> Result<(), Fault> {
    let why = match rule.experiment() {
        None if rule.matches_everyone() => {
            format!(
                "rule {} already matches all subjects; remove it first",
                at + 1
            )
        }
        Some(Experiment { key, .. }) if rule.matches_everyone() => {
            format!("experiment {key} already has all subjects; stop it first")
        }
        Some(Experiment {
            key,
            layer: None,
            holdout: Some(holdout),
        }) if rule.when.is_empty() => {
            format!("experiment {key} has all subjects except its holdout {holdout}; stop it first")
        }
        _ => return Ok(()),
    };
    Err(Fault::new("", why))
}
