//! What a review says about a valid policy that may not do what its author expects.

use pennon_evaluator::Code;
use pennon_evaluator::document::{Flag, Policy, Rule};
use pennon_evaluator::lint::Warning;

use super::note;
use crate::present::words;

/// The notes for a draft of a policy.
pub(super) fn of_draft(flag: &Flag, before: Option<&Policy>, after: &Policy) -> Vec<Warning> {
    let mut notes = Vec::new();
    if !after.enabled && before.is_none() {
        notes.push(note(format!(
            "the flag is off; this targeting applies once it is enabled, with the default {}",
            words::serve(&words::labelled(Some(flag), after.clone()).default)
        )));
    }
    let moves_default = before.is_none_or(|before| before.default != after.default);
    if moves_default && after.rules.iter().any(Rule::matches_everyone) {
        notes.push(note(
            "a rule matches all subjects, so the default is never served",
        ));
    }
    notes.extend(without_effect(flag, before, after));
    let old = before.map_or(&[][..], |before| &before.rules);
    for (at, rule) in after.rules.iter().enumerate() {
        let copies = |rules: &[Rule]| rules.iter().filter(|one| *one == rule).count();
        if copies(&after.rules) > copies(old) {
            notes.extend(incomplete_exclusion(flag, after, at));
        }
    }
    notes
}

/// Explains why the first edit of a placeholder changes its default.
pub(super) fn of_placeholder(flag: &Flag, after: &Policy) -> Option<Warning> {
    let [on, off] =
        [flag.on_variant(), &flag.off_variant].map(|variant| words::label(Some(flag), variant));
    let message =
        format!("the default was never served or chosen, so it changes from {on} to {off}");
    (on != off && after.default.variant() == Some(&flag.off_variant)).then(|| note(message))
}

/// New targeting that serves what all other subjects get too.
fn without_effect(flag: &Flag, before: Option<&Policy>, after: &Policy) -> Option<Warning> {
    let is_targeted = !after.rules.is_empty() || !after.targets.is_empty();
    let is_new = before.is_none_or(|old| old.rules != after.rules || old.targets != after.targets);
    let mut enabled = after.clone();
    enabled.enabled = true;
    let variant = enabled.single_variant(flag)?;
    (is_targeted && is_new && variant != flag.off_variant && variant != flag.control_variant())
        .then(|| {
            let variant = words::label(Some(flag), variant);
            note(format!(
                "the default also serves {variant}, so all subjects get it; change the default to \
             limit it to the rules and targets"
            ))
        })
}

/// A rule that serves the off variant is meant to exclude its subjects, but earlier matches win.
fn incomplete_exclusion(flag: &Flag, policy: &Policy, at: usize) -> Option<Warning> {
    let is_off = |variant: &str| variant == flag.off_variant || variant == flag.control_variant();
    let excludes = |rule: &Rule| rule.serve.variants().all(is_off);
    if !excludes(&policy.rules[at]) {
        return None;
    }
    let mut earlier = Vec::new();
    if policy.targets.iter().any(|one| !is_off(&one.variant)) {
        earlier.push("individual targets".into());
    }
    let rules = policy.rules[..at].iter().zip(1..);
    earlier.extend(
        rules
            .filter(|(rule, _)| !excludes(rule))
            .map(|(_, n)| format!("rule {n}")),
    );
    let message = format!(
        "rule {} does not exclude the subjects that match earlier: {}",
        at + 1,
        earlier.join(", ")
    );
    (!earlier.is_empty()).then(|| Code::IncompleteExclusion.warning(message))
}
