//! Finds policies that are valid but almost surely mistakes. Warnings never change an assignment.

mod clauses;
mod salts;
mod weights;

use serde::{Deserialize, Serialize};

use crate::document::{Clause, Policy, Rule, Segment};
use crate::{Code, FlagConfig, FlagKey, SegmentKey};

/// The maximum number of warnings for one object.
pub const WARNINGS_MAX: usize = 20;

/// A probable mistake in a value that was accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// The text of a [`Code`], such as `shared-salt`.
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

    /// Whether it has this code.
    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }
}

impl Code {
    /// Makes a warning with this code and no pointer.
    pub fn warning(self, message: String) -> Warning {
        Warning::new(self.as_str(), message)
    }
}

/// The other objects of the environment, as they are after the write.
pub trait Documents {
    /// Returns a segment. Its subject keys may be omitted.
    fn segment(&self, key: &SegmentKey) -> Option<Segment>;
    /// Returns a flag's definition and policy, if it has a policy here.
    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, Policy)>;
}

#[derive(Default)]
struct Warnings(Vec<Warning>);

impl Warnings {
    fn add(&mut self, code: Code, pointer: impl ToString, message: impl ToString) {
        if self.0.len() < WARNINGS_MAX {
            self.0.push(Warning {
                code: code.as_str().to_owned(),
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
        let message = format!(
            "HTTP clients treat {key:?} as a relative path, so the console and OFREP providers \
             may not reach it; choose another key"
        );
        warnings.add(Code::UnaddressableKey, "", message);
    }
    warnings.0
}

/// Checks the subject keys that an edit adds to a segment or excludes from it.
pub fn members(ids: &[String]) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    clauses::check_subjects(ids, "/ids", &mut warnings);
    warnings.0
}

/// Checks the conditions of one rule, which the pointers call the first.
pub fn conditions(when: &[Clause]) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    clauses::check(when, 0, &mut warnings);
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
pub fn check_policy(
    config: &FlagConfig,
    policy: &Policy,
    previous: Option<&Policy>,
    lookup: &dyn Documents,
) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    for clash in salts::of_flag(config, policy, lookup) {
        warnings.add(Code::SharedSalt, &clash.pointer, &clash);
    }
    if let Some(previous) = previous {
        weights::check(config, previous, policy, &mut warnings);
    }
    for (n, prerequisite) in policy.prerequisites.iter().enumerate() {
        let key = &prerequisite.flag;
        if lookup.flag(key).is_none_or(|(config, _)| config.archived) {
            let (code, outcome) = match prerequisite.negate {
                true => (Code::AlwaysMatches, "holds"),
                false => (Code::NeverMatches, "fails"),
            };
            let message = format!(
                "flag {key} is archived or has no policy in this environment, so this \
                 prerequisite always {outcome}"
            );
            warnings.add(code, format_args!("/prerequisites/{n}/flag"), message);
        }
    }
    let catch_all = policy.rules.iter().position(Rule::matches_everyone);
    if let Some(n) = catch_all.filter(|n| n + 1 < policy.rules.len()) {
        warnings.add(
            Code::UnreachableRule,
            format_args!("/rules/{}", n + 1),
            "the previous rule has no clauses and matches every subject; move that rule to the end",
        );
    }
    for (n, rule) in policy.rules.iter().enumerate() {
        clauses::check(&rule.when, n, &mut warnings);
    }
    for (rule, rollout) in policy.rollouts() {
        clauses::check_text(
            rollout.bucketing.attribute(),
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
pub fn check_segment(
    key: &SegmentKey,
    segment: &Segment,
    dependents: impl Iterator<Item = FlagKey>,
    lookup: &dyn Documents,
) -> Vec<Warning> {
    let mut warnings = Warnings::default();
    salts::check_segment(key, segment, dependents, lookup, &mut warnings);
    for (n, rule) in segment.rules.iter().enumerate() {
        clauses::check(&rule.when, n, &mut warnings);
        if let Some(share) = &rule.rollout {
            clauses::check_text(
                share.bucketing.attribute(),
                format_args!("/rules/{n}/rollout/bucket_by"),
                &mut warnings,
            );
        }
    }
    clauses::check_subjects(&segment.included, "/included", &mut warnings);
    clauses::check_subjects(&segment.excluded, "/excluded", &mut warnings);
    warnings.0
}

fn rollout_pointer(rule: Option<usize>) -> String {
    rule.map_or_else(
        || "/default/rollout".to_owned(),
        |n| format!("/rules/{n}/serve/rollout"),
    )
}
