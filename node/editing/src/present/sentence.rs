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

/// Reads a clause as `of` writes it, and returns its values separated by commas. `None` if it has no such verb.
pub fn read(text: &str) -> Option<Result<(Clause, String), &'static str>> {
    let text = text.trim();
    let (attribute, rest) = match text.strip_prefix("the subject ") {
        Some(rest) => (None, rest),
        None => text
            .split_once(' ')
            .map(|(name, rest)| (Some(name), rest))?,
    };
    let rest = rest.trim_start();
    let mut readings = Vec::new();
    for (op, inclusive) in Op::ALL.into_iter().flat_map(|op| [(op, true), (op, false)]) {
        let mut clause = Clause::new(attribute, op, Vec::new());
        clause.inclusive = inclusive;
        let synonyms = (op == Op::In).then_some(["is in", "is not in"]);
        for pair in [verbs(&clause)].into_iter().chain(synonyms) {
            for (verb, negate) in pair.into_iter().zip([false, true]) {
                let values = rest.strip_prefix(verb);
                let fits = |values: &&str| match op {
                    Op::Exists => values.is_empty(),
                    _ => values.starts_with(' '),
                };
                clause.negate = negate;
                readings.extend(
                    values
                        .filter(fits)
                        .map(|values| (values.trim(), clause.clone())),
                );
            }
        }
    }
    // The longest verb is meant. Of equal ones, the last is not inclusive.
    let (values, clause) = readings
        .into_iter()
        .rev()
        .min_by_key(|(values, _)| values.len())?;
    Some(read_values(&clause, values).map(|values| (clause, values)))
}

fn read_values(clause: &Clause, text: &str) -> Result<String, &'static str> {
    let mut parts = Vec::from_iter(text.split('"').map(String::from));
    let unquoted = String::from_iter(parts.iter().step_by(2).map(String::as_str));
    let words = Vec::from_iter(unquoted.split_whitespace());
    let counts_more = matches!(words[..], [.., count, "more"] if count.parse::<u64>().is_ok());
    if counts_more || text.contains('…') {
        return Err("a review has shortened this list; give all of its values");
    }
    if unquoted.contains('(') {
        return Err("give an option such as --ignore-case in place of the words in parentheses");
    }
    for part in parts.iter_mut().step_by(2) {
        *part = part.replace(" or ", ", ");
        if clause.op.is_temporal() {
            *part = part.replace(" UTC", "");
        } else if part.split(',').any(|value| value.trim().contains(' ')) {
            // It is more likely a second condition than a value.
            return Err(
                "put a value with spaces in double quotes, and give each condition by itself",
            );
        }
    }
    Ok(parts.join("\""))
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
    fn a_sentence_is_read_as_its_condition() {
        for op in Op::ALL {
            for (negate, inclusive) in [(false, false), (true, false), (true, true)] {
                let typed = match op {
                    Op::Exists => "",
                    Op::In => "pro, \"New York\", version",
                    _ if op.is_temporal() => "2027-11-26 09:00",
                    _ => "5",
                };
                let attribute = (op != Op::InSegment).then_some("a");
                let mut clause = Clause::new(attribute, op, Vec::new());
                (clause.negate, clause.inclusive) = (negate, inclusive && op.is_temporal());
                fill(&mut clause, typed).unwrap();
                let (mut again, values) = read(&of(&[clause.clone()])).unwrap().unwrap();
                fill(&mut again, &values).unwrap();
                assert_eq!(again, clause);
            }
        }
        for unsafe_to_guess in [
            "a is 1, 2, 3, 4, 5, 6 or 2 more",
            "a is abc…",
            "a is x (in any case)",
            "a is x or b is y",
            "a is x and b is y",
        ] {
            assert!(read(unsafe_to_guess).unwrap().is_err(), "{unsafe_to_guess}");
        }
    }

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
