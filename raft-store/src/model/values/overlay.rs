//! The current step of a rollout, which the compiler lays over the policy with the same key.
//!
//! It holds the result of the step and not its recipe, so the compiler's output depends on no release's way to compute a
//! step (I4). It never says whether the flag is enabled, so a disabled policy is always off.

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Policy, Rule, Serve};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::StoredValue;
use crate::model::merge::find_rule;

/// What a running rollout serves in place of a part of its policy. Only the cluster writes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Overlay {
    /// The key of the rollout.
    pub rollout: String,
    /// The rule of the policy that the rollout follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<FollowedRule>,
    /// A rule that comes after those of the policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<Value>,
    /// What is served instead of the policy's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
}

/// A rule that keeps its id and its conditions, and serves the step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FollowedRule {
    /// Its index in the policy's rules.
    pub index: usize,
    /// What it serves instead.
    pub serve: Value,
}

/// What a write of a policy does to its rollout.
#[derive(Clone, Debug, PartialEq)]
pub enum Beside {
    /// The rollout goes on, with this overlay.
    GoesOn(Overlay),
    /// Its rule has other conditions. The overlay follows, but the evidence is of another audience, so the steps are suspended.
    Retargeted(Overlay),
    /// The write decides what the rollout decided, and is served as it is.
    Lapses,
}

impl Beside {
    /// The overlay after the write.
    pub fn overlay(self) -> Option<Overlay> {
        match self {
            Self::GoesOn(overlay) | Self::Retargeted(overlay) => Some(overlay),
            Self::Lapses => None,
        }
    }
}

impl Overlay {
    /// The index of the rule that it follows.
    pub fn index(&self) -> Option<usize> {
        self.follows.as_ref().map(|followed| followed.index)
    }

    /// Turns a stored policy into the served one.
    ///
    /// # Errors
    /// The overlay is invalid, or is for another policy.
    pub fn lay_over(&self, policy: &mut Policy) -> Result<(), Vec<Fault>> {
        if let Some(FollowedRule { index, serve }) = &self.follows {
            let missing = || vec![Fault::new("/rules", "lacks the rule of its rollout")];
            let rule = policy.rules.get_mut(*index).ok_or_else(missing)?;
            rule.serve = Serve::from_json(serve)?;
        }
        if let Some(rule) = &self.rule {
            policy.rules.push(Rule::from_json(rule)?);
        }
        if let Some(default) = &self.default {
            policy.default = Serve::from_json(default)?;
        }
        Ok(())
    }

    /// The same for the JSON texts of a policy and an overlay.
    ///
    /// # Errors
    /// As [`Overlay::lay_over`].
    pub fn served_text(policy: &str, overlay: &str) -> Result<String, Vec<Fault>> {
        let written = pennon_evaluator::parse_json(policy)?;
        let mut served = Policy::from_stored(&written)?;
        Self::parse(overlay)?.lay_over(&mut served)?;
        Ok(served.to_json_like(&written).to_string())
    }

    /// Decides an edit beside the rollout, for every path that writes a policy.
    pub fn beside(&self, stored: &Policy, written: &Policy) -> Beside {
        if self.default.is_some() && stored.default != written.default {
            return Beside::Lapses;
        }
        let mut overlay = self.clone();
        let Some(followed) = &mut overlay.follows else {
            return Beside::GoesOn(overlay);
        };
        let Some(index) = find_rule(&stored.rules, followed.index, &written.rules) else {
            return Beside::Lapses;
        };
        let old = &stored.rules[followed.index];
        let new = &written.rules[index];
        followed.index = index;
        if old.serve != new.serve {
            Beside::Lapses
        } else if old.when != new.when {
            Beside::Retargeted(overlay)
        } else {
            Beside::GoesOn(overlay)
        }
    }
}

impl StoredValue for Overlay {
    /// The compiler checks the rest, together with the policy.
    fn check(&self) -> Result<(), Fault> {
        let replaces = self.follows.is_some() || self.default.is_some();
        super::require(replaces, "", "must replace a rule or the default")
    }
}
