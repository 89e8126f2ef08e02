//! The steps of a rollout, and the policy at each of them.
//!
//! A rollout owns the flag's default and one rule after the others. Individual targets and other rules stay editable.

use pennon_evaluator::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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

    /// Sets the control, and the variant if none was given, from the flag and its policy.
    pub(crate) fn choose_variants(&mut self, flag: &Value, policy: &Value) -> Result<(), Fault> {
        let is_catch_all = |rule: &Value| {
            items(&rule["when"]).is_empty()
                && rule["serve"]["rollout"]["experiment"]["layer"].is_null()
        };
        require(
            !items(&policy["rules"]).iter().any(is_catch_all),
            "",
            "a rule already matches all subjects; remove it first",
        )?;
        let served = if policy["enabled"] == true {
            &policy["default"]["variant"]
        } else {
            &flag["off_variant"]
        };
        self.control = served
            .as_str()
            .ok_or_else(|| {
                Fault::new(
                    "",
                    "the default already is a percentage rollout; serve one variant first",
                )
            })?
            .into();
        let variants = flag["variants"].as_object().into_iter().flatten();
        let others = Vec::from_iter(
            variants
                .map(|(name, _)| name.as_str())
                .filter(|name| *name != self.control),
        );
        if let ("", [only]) = (self.variant.as_str(), &others[..])
            && flag["off_variant"] != *only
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
    fn serve(&self, name: &str, step: usize) -> Value {
        let parts = (self.steps[step] * 100.0).round() as u32;
        let weight = if self.metric.is_some() {
            parts.max(PARTS / 2)
        } else {
            parts
        };
        let mut rollout = json!({
            "salt": format!("experiment={name}"),
            "weights": [{"variant": self.variant, "weight": weight}, {"variant": self.control, "weight": PARTS - weight}],
        });
        if self.metric.is_some() {
            rollout["experiment"] =
                json!({"key": name, "layer": {"key": name, "range": [0, PARTS.min(2 * parts)]}});
        }
        json!({"rollout": rollout})
    }

    /// The policy after a step, counted from 0.
    pub(crate) fn apply(&self, mut policy: Value, name: &str, step: usize) -> Value {
        let is_everyone = self.steps[step] >= 100.0;
        let mut rules = items(&policy["rules"]).to_vec();
        let at = rules
            .iter()
            .position(|rule| rule["id"] == name)
            .unwrap_or(rules.len());
        rules.retain(|rule| rule["id"] != name);
        if !is_everyone {
            rules.insert(
                at,
                json!({"id": name, "when": [], "serve": self.serve(name, step)}),
            );
        }
        policy["enabled"] = true.into();
        policy["rules"] = rules.into();
        policy["default"] =
            json!({"variant": if is_everyone { &self.variant } else { &self.control }});
        policy
    }

    /// Whether the policy still serves this step.
    pub(crate) fn is_in(&self, policy: &Value, name: &str, step: usize) -> bool {
        let is_ours = |rule: &Value| {
            rule["id"] == name
                && items(&rule["when"]).is_empty()
                && rule["serve"] == self.serve(name, step)
        };
        policy["enabled"] == true
            && policy["default"]["variant"] == self.control
            && items(&policy["rules"]).iter().any(is_ours)
    }

    /// The policy without the rollout. A flag that it enabled is disabled again.
    pub(crate) fn take_back(mut policy: Value, name: &str, before: &Value) -> Value {
        policy["rules"] = items(&policy["rules"])
            .iter()
            .filter(|rule| rule["id"] != name)
            .cloned()
            .collect();
        if before["enabled"] != true {
            policy["enabled"] = false.into();
        }
        policy
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
