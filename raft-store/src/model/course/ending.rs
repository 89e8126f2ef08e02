//! What the end of a rollout writes into its policy: the percentage that it reached, or the switch that it had turned on.

use pennon_evaluator::document::{Flag, Policy, Rule, Serve};

use super::{Course, PARTS, layer_of};
use crate::model::values::{Overlay, Ramp};

/// Ends the key of a guard's experiment in a rule that keeps its layer.
pub(crate) const KEPT: &str = "-kept";

impl Course<'_> {
    /// Makes the step in a served policy the user's own. No subject moves.
    pub(crate) fn keep(&self, served: &mut Policy, overlay: &Overlay) {
        if overlay.rule.is_some() {
            return release_rule(served, served.rules.len() - 1, None);
        }
        let Some(at) = overlay.index() else {
            return;
        };
        let rule = &served.rules[at];
        // At 100%, a last rule for everyone only repeats the default.
        let is_idle = rule.when.is_empty() && rule.serve == served.default;
        let id = rule.id.clone().filter(|id| !is_idle && !Ramp::is_name(id));
        release_rule(served, at, id);
    }

    /// Turns off a flag that the rollout has turned on, unless someone has targeted it since.
    pub(crate) fn end_launch(&self, policy: &mut Policy, flag: &Flag) {
        let control = &self.ramp.control;
        let absent = Policy::serving(control, false);
        let before = self.before.as_ref().unwrap_or(&absent);
        // With another off variant, turning the flag off would not serve what it did.
        if before.enabled || policy.off(flag) != control {
            return;
        }
        let has_other_default = policy.default.variant() != Some(control);
        policy.enabled &= has_other_default || serves_more(policy, before, control);
    }
}

/// Turns the rule of a rollout into a plain rule with this id, or into the default. No subject moves.
pub fn release_rule(policy: &mut Policy, at: usize, id: Option<String>) {
    let is_last = at + 1 == policy.rules.len();
    let rule: &mut Rule = &mut policy.rules[at];
    if let Serve::Rollout(split) = &mut rule.serve {
        // Only its layer says who has the variant, and a layer needs an experiment. Another key ends that of the guard.
        if layer_of(split).is_some_and(|layer| layer.end - layer.start < PARTS) {
            if let Some(experiment) = &mut split.experiment
                && let Ok(key) =
                    format!("{}{KEPT}", experiment.key.as_str().trim_end_matches(KEPT)).parse()
            {
                experiment.key = key;
            }
            return;
        }
        split.experiment = None;
    }
    rule.id = id;
    if is_last && rule.when.is_empty() && rule.id.is_none() {
        policy.default = policy.rules.remove(at).serve;
    }
}

/// Whether someone has added a rule or a target that serves a feature, and so relies on the flag being enabled.
fn serves_more(policy: &Policy, before: &Policy, off: &str) -> bool {
    let [now, then] = [policy, before].map(|side| {
        let targets = side.targets.iter().filter(|target| target.variant != off);
        foldhash::HashSet::from_iter(
            targets.flat_map(|target| target.subjects.iter().map(|key| (key, &target.variant))),
        )
    });
    let is_old = |rule: &Rule| {
        before
            .rules
            .iter()
            .any(|old| old.when == rule.when && old.serve.percentages() == rule.serve.percentages())
    };
    let mut rules = policy.rules.iter().filter(|rule| !is_old(rule));
    rules.any(|rule| rule.serve.variants().any(|name| name != off)) || !now.is_subset(&then)
}
