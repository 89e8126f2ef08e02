//! The policy edits that start, stop and ship an experiment. Pure.

use pennon_client::api::ExperimentStart;
use pennon_evaluator::state::ExperimentState;
use pennon_evaluator::{
    EnvironmentKey, EvaluationState, Fault, FlagConfig, LAYER_SLOTS, SUBJECT_KEY, StateKind,
};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, RemovedRule, require};
use serde_json::{Value, json};

/// A flag's policy, being edited for one experiment.
pub(crate) struct Edit<'a> {
    view: &'a Machine,
    environment: &'a EnvironmentKey,
    key: &'a str,
    pub(crate) object: ObjectId,
    policy: Value,
    rules: Vec<Value>,
}

impl<'a> Edit<'a> {
    /// A missing policy starts as one that serves the control.
    pub(crate) fn new(
        view: &'a Machine,
        environment: &'a EnvironmentKey,
        key: &'a str,
        config: &ExperimentConfig,
    ) -> Self {
        let object = ObjectId::policy(environment.clone(), config.flag.as_str());
        let stored = view
            .object(&object)
            .and_then(|found| serde_json::from_str(&found.value).ok());
        let policy = stored
            .unwrap_or_else(|| json!({"enabled": true, "default": {"variant": config.control}}));
        let rules = policy["rules"].as_array().cloned().unwrap_or_default();
        Self {
            view,
            environment,
            key,
            object,
            policy,
            rules,
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut policy = self.policy.clone();
        policy["rules"] = json!(self.rules);
        policy.to_string()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.policy["enabled"] == true
    }

    /// The positions of the experiment's rules.
    fn positions(&self) -> Vec<usize> {
        (0..self.rules.len())
            .filter(|at| self.rules[*at]["serve"]["rollout"]["experiment"]["key"] == self.key)
            .collect()
    }

    /// Adds the experiment's rule after the targeted ones, unless the policy has it. Returns whether it was added.
    pub(crate) fn start(
        &mut self,
        flag: &FlagConfig,
        request: &ExperimentStart,
    ) -> Result<bool, Fault> {
        let (is_new, others) = (self.positions().is_empty(), self.other_experiments());
        if is_new {
            let at = self
                .rules
                .iter()
                .position(serves_everyone)
                .unwrap_or(self.rules.len());
            let running = self
                .rules
                .get(at)
                .and_then(|rule| rule["serve"]["rollout"]["experiment"]["key"].as_str());
            require(
                running.is_none(),
                "/flag",
                format!(
                    "experiment {} already has all subjects of this flag; stop it first",
                    running.unwrap_or_default()
                ),
            )?;
            let rollout = self.rollout(flag, request, &others)?;
            self.rules
                .insert(at, json!({"when": [], "serve": {"rollout": rollout}}));
        } else {
            let ExperimentStart {
                weights,
                traffic,
                layer,
                holdout,
                salt,
                ..
            } = request;
            let is_plain = weights.is_none()
                && traffic.is_none()
                && [layer, holdout, salt].iter().all(|one| one.is_none());
            require(
                is_plain,
                "",
                "the policy already has this experiment; omit weights, traffic, layer, holdout and salt, or edit the policy",
            )?;
        }
        self.positions()
            .into_iter()
            .try_for_each(|at| self.check_salt(at, flag, &others))?;
        Ok(is_new)
    }

    fn rollout(
        &self,
        flag: &FlagConfig,
        request: &ExperimentStart,
        others: &[ExperimentState],
    ) -> Result<Value, Fault> {
        let weights: Vec<(&str, u32)> = match &request.weights {
            Some(weights) => weights
                .iter()
                .map(|one| (one.variant.as_str(), one.weight))
                .collect(),
            None => flag
                .variants
                .keys()
                .map(|name| (name.as_str(), 1))
                .collect(),
        };
        check_variant(flag, &request.control, "/control")?;
        weights
            .iter()
            .try_for_each(|(name, _)| check_variant(flag, name, "/weights"))?;
        require(
            weights
                .iter()
                .any(|(name, weight)| *name != request.control && *weight > 0),
            "/weights",
            "must serve a variant other than the control",
        )?;
        let mut experiment = json!({"key": self.key});
        let traffic = request.traffic.unwrap_or(100.0);
        require(
            (0.01..=100.0).contains(&traffic),
            "/traffic",
            "must be a percentage from 0.01 to 100",
        )?;
        if traffic < 100.0 || request.layer.is_some() {
            let layer = request.layer.as_deref().unwrap_or(self.key);
            experiment["layer"] =
                json!({"key": layer, "range": free_range(layer, traffic, others)?});
        }
        if let Some(holdout) = &request.holdout {
            experiment["holdout"] = json!(holdout);
        }
        let salt = request
            .salt
            .clone()
            .unwrap_or_else(|| format!("experiment={}", self.key));
        let weights: Value = weights
            .iter()
            .map(|(variant, weight)| json!({"variant": variant, "weight": weight}))
            .collect();
        Ok(json!({"salt": salt, "weights": weights, "experiment": experiment}))
    }

    fn other_experiments(&self) -> Vec<ExperimentState> {
        let states = self
            .view
            .compiled(self.environment)
            .into_iter()
            .flat_map(|here| here.states());
        let mut found = Vec::new();
        for (_, state) in states.filter(|(_, state)| {
            state
                .uses
                .iter()
                .any(|used| used.kind() == StateKind::Experiment)
        }) {
            if let Ok(EvaluationState::Flag(flag)) =
                state.encoded.decode_extended().map(|state| state.base)
            {
                found.extend(flag.experiments().map(|(_, one)| one.clone()));
            }
        }
        found.retain(|one| one.key.as_str() != self.key);
        found
    }

    /// Refuses a salt that also selects the experiment's audience, or assigns its subjects in another experiment.
    fn check_salt(
        &self,
        at: usize,
        flag: &FlagConfig,
        others: &[ExperimentState],
    ) -> Result<(), Fault> {
        let collision = |why: String| Err(Fault::new("/salt", format!("salt collision: {why}")));
        let mut warnings =
            crate::lint::warnings(self.view, &self.object, &self.text(), None).into_iter();
        if let Some(found) = warnings.find(|one| {
            one.code == "shared-salt" && one.pointer.starts_with(&format!("/rules/{at}/"))
        }) {
            return collision(found.message);
        }
        let rollout = &self.rules[at]["serve"]["rollout"];
        let (salt, by) = (
            rollout["salt"].as_str().unwrap_or(&flag.salt),
            rollout["bucket_by"].as_str().unwrap_or(SUBJECT_KEY),
        );
        let layer = rollout["experiment"]["layer"]["key"].as_str();
        if layer.is_some() && salt.strip_prefix("layer=") == layer {
            return collision(format!("the layer also uses {salt:?}; choose another salt"));
        }
        // Experiments in one layer, or in one policy, never share a subject.
        let is_disjoint = |other: &ExperimentState| {
            other
                .layer
                .as_ref()
                .is_some_and(|theirs| Some(theirs.key.as_str()) == layer)
                || self
                    .rules
                    .iter()
                    .any(|rule| rule["serve"]["rollout"]["experiment"]["key"] == other.key.as_str())
        };
        match others.iter().find(|other| {
            other.rollout.salt == salt && other.rollout.bucket_by == by && !is_disjoint(other)
        }) {
            Some(other) => collision(format!(
                "experiment {} also uses {salt:?}, so their effects could not be told apart; choose another salt",
                other.key
            )),
            None => Ok(()),
        }
    }

    /// Removes the experiment's rules, so that its subjects continue with the next rule.
    pub(crate) fn stop(&mut self) -> Vec<RemovedRule> {
        let positions = self.positions().into_iter().enumerate();
        positions
            .filter_map(|(removed, index)| {
                Some(RemovedRule {
                    index,
                    rule: self.rules.remove(index - removed).as_object()?.clone(),
                })
            })
            .collect()
    }

    /// Serves a variant to everyone who reaches the removed rules, including the holdout.
    pub(crate) fn ship(&mut self, removed: &[RemovedRule], variant: &str) {
        for RemovedRule { index, rule } in removed {
            let mut rule = json!(rule);
            rule["serve"] = json!({"variant": variant});
            let at = self
                .rules
                .iter()
                .position(serves_everyone)
                .unwrap_or(self.rules.len())
                .min(*index);
            match at == self.rules.len() && serves_everyone(&rule) {
                true => self.policy["default"] = rule["serve"].take(),
                false => self.rules.insert(at, rule),
            }
        }
    }
}

pub(crate) fn check_variant(flag: &FlagConfig, name: &str, pointer: &str) -> Result<(), Fault> {
    let known: Vec<_> = flag.variants.keys().map(String::as_str).collect();
    require(
        known.contains(&name),
        pointer,
        format!(
            "flag {} has no variant {name:?}; it has {}",
            flag.key,
            known.join(", ")
        ),
    )
}

fn serves_everyone(rule: &Value) -> bool {
    let experiment = &rule["serve"]["rollout"]["experiment"];
    rule["when"].as_array().is_none_or(Vec::is_empty)
        && experiment["layer"].is_null()
        && experiment["holdout"].is_null()
}

/// The first unclaimed slots of a layer for a percentage of the subjects.
fn free_range(layer: &str, traffic: f64, others: &[ExperimentState]) -> Result<[u32; 2], Fault> {
    let len = (traffic / 100.0 * f64::from(LAYER_SLOTS)).round() as u32;
    let taken = others
        .iter()
        .filter_map(|one| one.layer.as_ref())
        .filter(|one| one.key.as_str() == layer);
    let starts = taken.clone().map(|one| one.end).chain([0]);
    let fits = |start: &u32| {
        start + len <= LAYER_SLOTS
            && taken
                .clone()
                .all(|one| one.end <= *start || start + len <= one.start)
    };
    let start = starts.filter(fits).min().ok_or_else(|| Fault::new("/traffic", format!("layer {layer} has no free range of {traffic}%; lower the traffic or stop another experiment")))?;
    Ok([start, start + len])
}
