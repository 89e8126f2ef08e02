//! What a review says about a valid policy that may not do what its author expects.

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
