//! Finds policies that are valid but almost surely mistakes. Warnings never change an assignment.

mod clauses;
mod salts;
mod weights;

use serde::{Deserialize, Serialize};

use crate::{FlagConfig, FlagKey, Rollout, SegmentKey, SegmentPolicy, Serve, TargetingPolicy};

/// The maximum number of warnings for one object.
pub const WARNINGS_MAX: usize = 20;

/// A probable mistake in a value that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// A stable identifier, such as `shared-salt`.
    pub code: String,
    /// A JSON pointer into the request body.
    pub pointer: String,
    /// What happens and how to fix it.
    pub message: String,
}

impl Warning {
    /// A warning about a write as a whole.
    pub fn new(code: &str, message: String) -> Warning {
        Warning {
            code: code.to_owned(),
            pointer: String::new(),
            message,
        }
    }
}

/// The other objects of the environment, as they are after the write.
pub trait Lookup {
    /// Returns a segment.
    fn segment(&self, key: &SegmentKey) -> Option<SegmentPolicy>;
    /// Returns a flag's definition and policy, if it has a policy here.
    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, TargetingPolicy)>;
}

#[derive(Default)]
struct Warnings(Vec<Warning>);

impl Warnings {
    fn add(&mut self, code: &str, pointer: impl ToString, message: impl ToString) {
        if self.0.len() < WARNINGS_MAX {
            self.0.push(Warning {
                code: code.to_owned(),
                pointer: pointer.to_string(),
                message: message.to_string(),
            });
        }
    }
}

/// Checks the key of any object.
pub fn key(key: &str) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    if key.split('/').any(|part| matches!(part, "." | "..")) {
        warnings.add("unaddressable-key", "", format_args!("HTTP clients treat {key:?} as a relative path, so the console and OFREP providers may not reach it; choose another key"));
    }
    warnings.0
}

/// Checks a flag definition.
pub fn config(config: &FlagConfig) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    for name in config.variants.keys() {
        let field = name.replace('~', "~0").replace('/', "~1");
        clauses::check_text(name, format_args!("/variants/{field}"), &mut warnings);
    }
    for (n, tag) in config.tags.iter().enumerate() {
        clauses::check_text(tag, format_args!("/tags/{n}"), &mut warnings);
    }
    warnings.0
}

/// Checks a flag's policy, and its change from `previous`.
pub fn policy(
    config: &FlagConfig,
    policy: &TargetingPolicy,
    previous: Option<&TargetingPolicy>,
    lookup: &dyn Lookup,
) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    for clash in salts::of_flag(config, policy, lookup) {
        warnings.add("shared-salt", &clash.pointer, &clash);
    }
    if let Some(previous) = previous {
        weights::check(config, previous, policy, &mut warnings);
    }
    for (n, prerequisite) in policy.prerequisites.iter().enumerate() {
        let key = &prerequisite.flag;
        if lookup.flag(key).is_none_or(|(config, _)| config.archived) {
            warnings.add("never-matches", format_args!("/prerequisites/{n}/flag"), format_args!("flag {key} is archived or has no policy in this environment, so this prerequisite always fails"));
        }
    }
    let catch_all = policy
        .rules
        .iter()
        .position(|rule| rule.when.is_empty() && serves_all(&rule.serve));
    if let Some(n) = catch_all.filter(|n| n + 1 < policy.rules.len()) {
        warnings.add(
            "unreachable-rule",
            format_args!("/rules/{}", n + 1),
            "the previous rule has no clauses and matches every subject; move that rule to the end",
        );
    }
    for (n, rule) in policy.rules.iter().enumerate() {
        clauses::check(&rule.when, n, &mut warnings);
    }
    for (rule, rollout) in rollouts(policy) {
        clauses::check_text(
            &rollout.bucket_by,
            rollout_pointer(rule) + "/bucket_by",
            &mut warnings,
        );
    }
    for (n, target) in policy.targets.iter().enumerate() {
        clauses::check_subjects(
            &target.subjects,
            &format!("/targets/{n}/subjects"),
            &mut warnings,
        );
    }
    warnings.0
}

/// Checks a segment. `dependents` are the flags that may use it, directly or not.
pub fn segment(
    key: &SegmentKey,
    segment: &SegmentPolicy,
    dependents: impl Iterator<Item = FlagKey>,
    lookup: &dyn Lookup,
) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    salts::check_segment(key, segment, dependents, lookup, &mut warnings);
    for (n, rule) in segment.rules.iter().enumerate() {
        clauses::check(&rule.when, n, &mut warnings);
        if let Some(share) = &rule.rollout {
            clauses::check_text(
                &share.bucket_by,
                format_args!("/rules/{n}/rollout/bucket_by"),
                &mut warnings,
            );
        }
    }
    clauses::check_subjects(&segment.included, "/included", &mut warnings);
    clauses::check_subjects(&segment.excluded, "/excluded", &mut warnings);
    warnings.0
}

/// Whether no subject falls through to the next rule.
fn serves_all(serve: &Serve) -> bool {
    let Serve::Rollout(Rollout {
        experiment: Some(experiment),
        ..
    }) = serve
    else {
        return true;
    };
    experiment.layer.is_none() && experiment.holdout.is_none()
}

/// The rollouts of a policy, each with the index of its rule; `None` for the default.
fn rollouts(policy: &TargetingPolicy) -> impl Iterator<Item = (Option<usize>, &Rollout)> {
    let rules = policy.rules.iter().enumerate();
    let serves = rules.map(|(n, rule)| (Some(n), &rule.serve));
    serves
        .chain([(None, &policy.default)])
        .filter_map(|(n, serve)| match serve {
            Serve::Rollout(rollout) => Some((n, rollout)),
            Serve::Variant(_) => None,
        })
}

fn rollout_pointer(rule: Option<usize>) -> String {
    rule.map_or_else(
        || "/default/rollout".to_owned(),
        |n| format!("/rules/{n}/serve/rollout"),
    )
}
