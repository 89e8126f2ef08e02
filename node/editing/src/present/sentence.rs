//! The conditions of a rule as a sentence: `country is DE or AT and plan is not free`.
//!
//! It leaves out details of notation, so diffs use [`words::condition`](super::words) instead.

use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Rule};
use pennon_raft_store::values::Ramp;
use serde_json::Value;

use super::words::{cut, implied_zone, name};

pub(crate) const VALUES_MAX: usize = 6;
const VALUE_CHARS_MAX: usize = 60;

/// Whom a rule is for.
pub(crate) fn audience(rule: &Rule, index: usize) -> String {
    let is_rollout = Ramp::has_written(rule);
    match (&rule.when[..], rule.experiment().filter(|_| !is_rollout)) {
        ([], _) if is_rollout => "the rollout".into(),
        ([], Some(experiment)) => format!("experiment {}", experiment.key),
        ([], None) => format!("all subjects (rule {})", index + 1),
        (when, Some(experiment)) => format!("{} (experiment {})", of(when), experiment.key),
        (when, None) => of(when),
    }
}

pub(crate) fn of(when: &[Clause]) -> String {
    match when {
        [] => "all subjects".into(),
        clauses => Vec::from_iter(clauses.iter().map(clause)).join(" and "),
    }
}

fn clause(clause: &Clause) -> String {
    let subject = clause
        .attribute
        .as_deref()
        .map_or("the subject".into(), name);
    let verb = verbs(clause)[usize::from(clause.negate)];
    let mut text = match &values(clause)[..] {
        [] => format!("{subject} {verb}"),
        [only] => format!("{subject} {verb} {only}"),
        [first @ .., last] => format!("{subject} {verb} {} or {last}", first.join(", ")),
    };
    if clause.ignore_case {
        text += " (in any case)";
    }
    if clause.if_missing {
        text += " (or is missing)";
    }
    text
}

/// The operator, and its negation.
fn verbs(clause: &Clause) -> [&'static str; 2] {
    match clause.op {
        Op::In => ["is", "is not"],
        Op::Contains => ["contains", "does not contain"],
        Op::StartsWith => ["starts with", "does not start with"],
        Op::EndsWith => ["ends with", "does not end with"],
        Op::Matches => ["matches", "does not match"],
        Op::Lt => ["is <", "is not <"],
        Op::Lte => ["is ≤", "is not ≤"],
        Op::Gt => ["is >", "is not >"],
        Op::Gte => ["is ≥", "is not ≥"],
        Op::SemverLt => ["is a version <", "is not a version <"],
        Op::SemverLte => ["is a version ≤", "is not a version ≤"],
        Op::SemverGt => ["is a version >", "is not a version >"],
        Op::SemverGte => ["is a version ≥", "is not a version ≥"],
        Op::SemverEq => ["is version", "is not version"],
        Op::Before if clause.inclusive => ["is at or before", "is not at or before"],
        Op::Before => ["is before", "is not before"],
        Op::After if clause.inclusive => ["is at or after", "is not at or after"],
        Op::After => ["is after", "is not after"],
        Op::InCidr => ["is in the network", "is not in the network"],
        Op::InSegment => ["is in the segment", "is not in the segment"],
        Op::Exists => ["exists", "does not exist"],
    }
}

/// The first values. A number and its digits, which an editor stores side by side, count as one.
fn values(clause: &Clause) -> Vec<String> {
    let word = |value: &Value| match value {
        Value::String(text) if clause.op.is_temporal() => {
            format!("{text}{}", implied_zone(clause, value))
        }
        Value::String(text) => cut(&name(text), VALUE_CHARS_MAX),
        other => other.to_string(),
    };
    let mut words = Vec::from_iter(clause.values.iter().map(word));
    words.dedup();
    if let more @ 1.. = words.len().saturating_sub(VALUES_MAX) {
        words.truncate(VALUES_MAX);
        words.push(format!("{more} more"));
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edits::values::fill;

    #[test]
    fn a_condition_reads_as_a_sentence() {
        for (op, negate, typed, expected) in [
            (Op::In, false, "01067, 10115", "a is 01067 or 10115"),
            (Op::In, true, "New York", "a is not \"New York\""),
            (
                Op::In,
                false,
                "1,2,3,4,5,6,7,8",
                "a is 1, 2, 3, 4, 5, 6 or 2 more",
            ),
            (Op::Exists, true, "", "a does not exist"),
            (
                Op::After,
                false,
                "2027-11-26 09:00",
                "a is after 2027-11-26 09:00 UTC",
            ),
            (Op::After, false, "2027-11-26", "a is after 2027-11-26 UTC"),
            (
                Op::After,
                false,
                "2027-11-26T09:00-05:00",
                "a is after 2027-11-26T09:00-05:00",
            ),
        ] {
            let mut clause = Clause::new(Some("a"), op, Vec::new());
            clause.negate = negate;
            fill(&mut clause, typed).unwrap();
            assert_eq!(of(&[clause]), expected);
        }
    }
}
