//! The policy edits that start, stop and ship an experiment. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use pennon_client::api::ExperimentStart;
use pennon_evaluator::document::{Clause, Document, Flag, Policy, Rollout, Rule, Serve};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::state::ExperimentState;
use pennon_evaluator::{
    Code, EvaluationState, Experiment, Fault, KeyError, LAYER_SLOTS, Layer, StateKind,
};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, ExperimentDesign, Ramp, RemovedRule, require};
use serde_json::Value;

use crate::edits::conditions;
use crate::managed;
use crate::present::words;
use crate::splits;
use crate::{lint, rollouts, stored};

/// A flag's policy, being edited for one experiment.
pub struct Edit<'a> {
    view: &'a Machine,
    key: &'a str,
    pub object: ObjectId,
    written: Value,
    policy: Policy,
    notes: Vec<Warning>,
}

impl<'a> Edit<'a> {
    /// `object` is the flag's policy. A missing one starts as one that serves the control.
    pub fn new(
        view: &'a Machine,
        object: ObjectId,
        key: &'a str,
        config: &ExperimentConfig,
    ) -> Self {
        let written = stored::value(view, &object);
        let policy = Policy::from_json(&written);
        Self {
            view,
            key,
            object,
            written,
            policy: policy.unwrap_or_else(|_| Policy::serving(&config.control, true)),
            notes: Vec::new(),
        }
    }

    pub fn text(&self) -> String {
        self.policy.to_json_like(&self.written).to_string()
    }

    pub fn note(&mut self, warning: Warning) {
        self.notes.push(warning);
    }

    /// What the user should know about the edit.
    pub fn warnings(&self) -> impl Iterator<Item = Warning> {
        let message = format!(
            "flag {} is disabled, so every subject gets its off variant until it is enabled",
            self.object.key()
        );
        let disabled = (!self.policy.enabled).then(|| Code::FlagDisabled.warning(message));
        self.notes.iter().cloned().chain(disabled)
    }

    /// The positions of the experiment's rules.
    fn positions(&self) -> Vec<usize> {
        let rules = &self.policy.rules;
        (0..rules.len())
            .filter(|at| rules[*at].has_experiment(self.key))
            .collect()
    }

    /// All rules of the policy, as edited so far.
    pub fn rules(&self) -> &[Rule] {
        &self.policy.rules
    }

    /// What the analysis must know about the experiment's rules.
    pub fn design(&self) -> ExperimentDesign {
        let rules = self
            .policy
            .rules
            .iter()
            .filter(|rule| rule.has_experiment(self.key));
        ExperimentDesign::of(&Vec::from_iter(rules.cloned()))
    }

    /// The position of the default, or of a rule that stands in for it.
    fn end(&self) -> usize {
        let rules = &self.policy.rules;
        rules
            .iter()
            .position(|rule| rule.matches_everyone() || rollouts::is_general(rule))
            .unwrap_or(rules.len())
    }

    /// Refuses to serve variants beside a rollout: its guard would not watch them, and its rollback would leave them.
    fn check_no_rollout(&self, pointer: &str) -> Result<(), Fault> {
        match managed::rollout(self.view, &self.object) {
            Some(owner) => Err(Fault::new(
                pointer,
                format!("the flag is managed by {owner}; cancel it or wait for its end"),
            )),
            None => Ok(()),
        }
    }

    /// Adds the experiment's rule after the targeted ones, unless the policy has it. Returns whether it was added.
    pub fn start(
        &mut self,
        flag: &Flag,
        request: &ExperimentStart,
        is_placeholder: bool,
    ) -> Result<bool, Fault> {
        self.check_no_rollout("/flag")?;
        let is_new = self.positions().is_empty();
        let others = self.other_experiments();
        if is_new {
            let when = request.when.clone().unwrap_or_default();
            let when = conditions::read_new(when, &mut self.notes)
                .map_err(|why| Fault::new("/when", why.to_string()))?;
            rollouts::release_all(self.view, &self.object, &mut self.policy);
            self.insert(when, self.rollout(flag, request, &others)?)?;
            if is_placeholder {
                self.policy.default = Serve::Variant(request.control.clone());
                let message = format!(
                    "this is the flag's first targeting, so its default is now {}",
                    crate::present::words::label(Some(flag), &request.control)
                );
                self.notes.push(Code::Note.warning(message));
            }
            if self.written.is_null() {
                self.note(
                    Code::Note
                        .warning("the flag had no targeting here, so this also turns it on".into()),
                );
            }
        } else {
            let ExperimentStart {
                weights,
                traffic,
                layer,
                holdout,
                salt,
                bucket_by,
                breakdowns,
                ..
            } = request;
            let is_plain = weights.is_none()
                && traffic.is_none()
                && request.when.is_none()
                && breakdowns.is_none()
                && [layer, holdout, salt, bucket_by]
                    .iter()
                    .all(|one| one.is_none());
            require(
                is_plain,
                "",
                "the policy already has this experiment; omit the options of its rule, such as weights, or edit the policy",
            )?;
            if self.design().has_unequal_splits {
                let message = "its rules have different weights, so it cannot have a winner; give them the same weights";
                self.note(Code::Note.warning(message.into()));
            }
        }
        self.positions()
            .into_iter()
            .try_for_each(|at| self.check_salt(at, flag, &others))?;
        Ok(is_new)
    }

    /// The rule goes before one that would take its whole audience.
    fn insert(&mut self, when: Vec<Clause>, rollout: Rollout) -> Result<(), Fault> {
        let takes_audience = |rule: &Rule| {
            let is_partial = rule
                .experiment()
                .is_some_and(|one| one.layer.is_some() || one.holdout.is_some());
            !when.is_empty() && !is_partial && rule.when.iter().all(|clause| when.contains(clause))
        };
        let at = self.policy.rules[..self.end()]
            .iter()
            .position(takes_audience)
            .unwrap_or(self.end());
        let displaced = self.policy.rules.get(at);
        if let Some(Experiment { key, .. }) = displaced
            .filter(|rule| !Ramp::has_written(rule))
            .and_then(Rule::experiment)
        {
            let message =
                format!("experiment {key} already has all of these subjects; stop it first");
            return Err(Fault::new("/flag", message));
        }
        let before = displaced.map_or(&self.policy.default, |rule| &rule.serve);
        let rule = Rule::new(when, rollout.into());
        if before.rollout().is_some() || at < self.end() {
            let message = format!(
                "the flag served {}; it now serves {} ahead of that",
                words::serve(before),
                words::serve(&rule.serve)
            );
            self.notes.push(Code::Note.warning(message));
        }
        self.policy.rules.insert(at, rule);
        Ok(())
    }

    fn rollout(
        &self,
        flag: &Flag,
        request: &ExperimentStart,
        others: &[ExperimentState],
    ) -> Result<Rollout, Fault> {
        let weights: Vec<(&str, u32)> = match &request.weights {
            Some(weights) => weights
                .iter()
                .map(|one| (one.variant.as_str(), one.weight))
                .collect(),
            None => {
                // An imported flag has the caller's default only as its off variant, not as a treatment.
                let is_arm = |name: &&String| {
                    **name == request.control
                        || **name != flag.off_variant
                        || !flag.is_caller_default(name)
                };
                let names = BTreeSet::from_iter(flag.variants.keys().filter(is_arm));
                names.into_iter().map(|name| (name.as_str(), 1)).collect()
            }
        };
        self.check_variant(flag, &request.control, "/control")?;
        weights
            .iter()
            .try_for_each(|(name, _)| self.check_variant(flag, name, "/weights"))?;
        require(
            weights
                .iter()
                .any(|(name, weight)| *name != request.control && *weight > 0),
            "/weights",
            "must serve a variant other than the control",
        )?;
        let holdout = request.holdout.as_deref().map(|key| parse(key, "/holdout"));
        let mut experiment = Experiment {
            key: parse(self.key, "")?,
            layer: None,
            holdout: holdout.transpose()?,
        };
        let traffic = request.traffic.unwrap_or(100.0);
        let len = slots(traffic)?;
        if traffic < 100.0 || request.layer.is_some() {
            let layer = request.layer.as_deref().unwrap_or(self.key);
            let [start, end] = free_range(layer, len, None, others)?;
            let key = parse(layer, "/layer")?;
            experiment.layer = Some(Layer { key, start, end });
        }
        let salt = request.salt.clone();
        let mut rollout = Rollout::new(weights);
        rollout.bucketing.salt = salt.or_else(|| Some(format!("experiment={}", self.key)));
        rollout.bucketing.bucket_by = splits::for_new(&self.policy, request.bucket_by.as_deref());
        rollout.breakdowns = request.breakdowns.clone().unwrap_or_default();
        rollout.experiment = Some(experiment);
        Ok(rollout)
    }

    fn check_variant(&self, flag: &Flag, name: &str, pointer: &str) -> Result<(), Fault> {
        let known = words::names(flag.variants.keys());
        let message = format!(
            "flag {} has no variant {name:?}; it has {known}",
            self.object.key()
        );
        require(flag.variants.contains_key(name), pointer, message)
    }

    fn other_experiments(&self) -> Vec<ExperimentState> {
        let compiled = self
            .object
            .environment()
            .and_then(|key| self.view.compiled(key));
        let states = compiled.into_iter().flat_map(|here| here.states());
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
    fn check_salt(&self, at: usize, flag: &Flag, others: &[ExperimentState]) -> Result<(), Fault> {
        let collision = |why: String| Err(Fault::new("/salt", format!("salt collision: {why}")));
        let text = self.text();
        let write = lint::Write::over(self.view, &self.object, &text);
        let mut warnings = write.warnings(self.view).into_iter();
        if let Some(found) = warnings.find(|one| {
            one.is(Code::SharedSalt) && one.pointer.starts_with(&format!("/rules/{at}/"))
        }) {
            return collision(found.message);
        }
        let rule = &self.policy.rules[at];
        let Some(Rollout { bucketing, .. }) = rule.serve.rollout() else {
            return Ok(());
        };
        let salt = bucketing.salt.as_ref().or(flag.salt.as_ref());
        let salt = salt.map_or(self.object.key(), String::as_str);
        let by = bucketing.attribute();
        let layer = rule
            .experiment()
            .and_then(|one| Some(one.layer.as_ref()?.key.as_str()));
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
                    .policy
                    .rules
                    .iter()
                    .any(|rule| rule.has_experiment(other.key.as_str()))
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

    /// Lets a percentage of the audience take part. A larger one keeps every subject, and so the phase.
    pub fn set_traffic(&mut self, traffic: f64) -> Result<(), Fault> {
        self.check_no_rollout("/traffic")?;
        let (len, others, positions) =
            (slots(traffic)?, self.other_experiments(), self.positions());
        require(
            !positions.is_empty(),
            "/traffic",
            "the experiment is not running",
        )?;
        let own: Layer = Layer {
            key: parse(self.key, "")?,
            start: 0,
            end: LAYER_SLOTS,
        };
        for at in positions {
            let Serve::Rollout(rollout) = &mut self.policy.rules[at].serve else {
                continue;
            };
            let Some(experiment) = rollout
                .experiment
                .as_mut()
                .filter(|one| one.layer.is_some() || len < LAYER_SLOTS)
            else {
                continue;
            };
            let layer = experiment.layer.get_or_insert_with(|| own.clone());
            let had = layer.start..layer.end;
            if len < had.end - had.start {
                let message = "a lower traffic begins a new phase, because some subjects leave the experiment";
                self.notes.push(Code::Note.warning(message.into()));
            }
            [layer.start, layer.end] = free_range(layer.key.as_str(), len, Some(had), &others)?;
        }
        Ok(())
    }

    /// Removes the experiment's rules, so that its subjects continue with the next rule.
    pub fn stop(&mut self) -> Result<Vec<RemovedRule>, Fault> {
        if let Some((key, rollout)) = self.view.running_rollout(&self.object)
            && [false, true]
                .map(|of_canary| rollout.experiment_name(of_canary))
                .contains(&self.key.into())
        {
            let message =
                format!("this experiment is the guard of rollout {key}; cancel that instead");
            return Err(Fault::new("", message));
        }
        let removed = self.positions().into_iter().filter_map(|index| {
            let rule = self.policy.rules[index].to_json().as_object()?.clone();
            Some(RemovedRule { index, rule })
        });
        let removed = removed.collect();
        // The guard of a rollout that an earlier release kept is stopped without its percentage.
        let is_guard = self
            .positions()
            .iter()
            .any(|at| Ramp::has_written(&self.policy.rules[*at]));
        if is_guard {
            rollouts::release_all(self.view, &self.object, &mut self.policy);
        }
        self.policy
            .rules
            .retain(|rule| !rule.has_experiment(self.key));
        Ok(removed)
    }

    /// A stop writes the experiment and the policy at one version. The final sums are a later write of the experiment.
    fn was_edited_since_stop(&self, config: &ExperimentConfig) -> bool {
        let stored = Policy::from_json(&self.written)
            .into_iter()
            .flat_map(|one| one.rules);
        let is_running = Vec::from_iter(stored)
            .iter()
            .any(|rule| rule.has_experiment(self.key));
        let environment = self.object.environment().cloned();
        let experiment = environment.map(|key| ObjectId::experiment(key, self.key));
        let version = |id: &ObjectId| Some(self.view.object(id)?.version.get());
        // A restore into another cluster can lower the versions.
        let written = experiment.as_ref().and_then(version);
        let stopped = written.into_iter().chain(config.stopped_version).min();
        !is_running && version(&self.object) > stopped
    }

    /// Serves a variant to everyone who reaches the removed rules, including the holdout.
    pub fn ship(
        &mut self,
        flag: &Flag,
        config: &ExperimentConfig,
        variant: &str,
    ) -> Result<(), Fault> {
        self.check_variant(flag, variant, "/variant")?;
        self.check_no_rollout("")?;
        // Rules that were added since the stop have served their subjects, and keep their precedence.
        let was_edited = self.was_edited_since_stop(config);
        if was_edited {
            let message =
                "the policy changed after the stop, so the variant comes after its targeted rules";
            self.notes.push(Code::Note.warning(message.into()));
        }
        for RemovedRule { index, rule } in &config.removed_rules {
            let mut rule = Rule::from_json(&rule.clone().into())
                .map_err(|mut faults| faults.swap_remove(0))?;
            rule.serve = Serve::Variant(variant.into());
            if Ramp::has_written(&rule) {
                rule.id = None;
            }
            if rule.matches_everyone() {
                self.policy
                    .rules
                    .retain(|other| !rollouts::is_general(other));
            }
            let at = match was_edited {
                true => self.end(),
                false => self.end().min(*index),
            };
            match self.policy.rules.get_mut(at) {
                None if rule.matches_everyone() => self.policy.default = rule.serve,
                // A second rule for the same audience would hide this one, and every later edit of it.
                Some(own) if own.when == rule.when && own.experiment().is_none() => {
                    own.serve = rule.serve
                }
                _ => self.policy.rules.insert(at, rule),
            }
        }
        Ok(())
    }
}

fn parse<K: std::str::FromStr<Err = KeyError>>(key: &str, pointer: &str) -> Result<K, Fault> {
    key.parse()
        .map_err(|why: KeyError| Fault::new(pointer, why.to_string()))
}

/// The slots of a layer for a percentage of the subjects.
fn slots(traffic: f64) -> Result<u32, Fault> {
    require(
        (0.01..=100.0).contains(&traffic),
        "/traffic",
        "must be a percentage from 0.01 to 100",
    )?;
    Ok((traffic / 100.0 * f64::from(LAYER_SLOTS)).round() as u32)
}

/// The first unclaimed slots of a layer that contain those that an experiment `had`, or lie within them.
fn free_range(
    layer: &str,
    len: u32,
    had: Option<Range<u32>>,
    others: &[ExperimentState],
) -> Result<[u32; 2], Fault> {
    let taken = others
        .iter()
        .filter_map(|one| one.layer.as_ref())
        .filter(|one| one.key.as_str() == layer);
    let starts: Vec<u32> = match had {
        Some(had) if len <= had.end - had.start => vec![had.start],
        Some(had) => (had.end.saturating_sub(len)..=had.start).collect(),
        None => taken.clone().map(|one| one.end).chain([0]).collect(),
    };
    let fits = |start: &u32| {
        start + len <= LAYER_SLOTS
            && taken
                .clone()
                .all(|one| one.end <= *start || start + len <= one.start)
    };
    let start = starts.into_iter().filter(fits).min().ok_or_else(|| {
        let traffic = f64::from(len) * 100.0 / f64::from(LAYER_SLOTS);
        let message = format!(
            "layer {layer} has no free range of {traffic}%; lower the traffic or stop another \
             experiment"
        );
        Fault::new("/traffic", message)
    })?;
    Ok([start, start + len])
}
