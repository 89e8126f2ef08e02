//! Finds clauses and subject keys that cannot match what their author meant.

use std::fmt::Display;

use serde_json::Value;

use super::Warnings;
use crate::operators::instant::Instant;
use crate::{Clause, Op, SUBJECT_KEY, TARGETING_KEY};

/// Checks the clauses of the rule at index `rule`.
pub(super) fn check(clauses: &[Clause], rule: usize, warnings: &mut Warnings) {
    for (n, clause) in clauses.iter().enumerate() {
        let Some(attribute) = &clause.attribute else {
            continue;
        };
        let at = format!("/rules/{rule}/when/{n}");
        check_text(attribute, format_args!("{at}/attribute"), warnings);
        let is_key = [SUBJECT_KEY, TARGETING_KEY].contains(&attribute.as_str());
        for (n, value) in clause.values.iter().enumerate() {
            check_value(
                clause.op,
                is_key,
                value,
                format_args!("{at}/values/{n}"),
                warnings,
            );
        }
        if let Some(other) = clauses[..n]
            .iter()
            .position(|other| excludes(other, clause) || excludes(clause, other))
        {
            warnings.add("never-matches", &at, format_args!("no single value of {attribute:?} satisfies both this clause and /rules/{rule}/when/{other}; all clauses of a rule must match, so use one rule for each alternative"));
        }
    }
}

fn check_value(op: Op, is_key: bool, value: &Value, at: impl Display, warnings: &mut Warnings) {
    match (op, value) {
(Op::Before | Op::After, _) => {
let Some(millis) = value.as_f64() else { return };
let unit = match millis.abs() { 1.0..1e8 => "a date or a year", 1e8..1e11 => "seconds", 1e14.. => "microseconds", _ => return, };
let year = (1970.0 + millis / 31_556_952_000.0).floor();
warnings.add("time-unit", at, format_args!("{value} looks like {unit} but is read as milliseconds since 1970, in the year {year}; write a timestamp such as \"2030-01-01T00:00:00Z\""));
}
(_, Value::Number(_) | Value::Bool(_)) if is_key => warnings.add("type-mismatch", at, format_args!("the subject key is a string and never matches {value}; use \"in\" with \"{value}\", or a separate attribute")),
(Op::Contains | Op::StartsWith | Op::EndsWith | Op::Matches, Value::String(text)) if text.is_empty() => warnings.add("always-matches", at, "an empty string matches every string; remove it"),
(Op::In | Op::Contains | Op::StartsWith | Op::EndsWith, Value::String(text)) if text.len() > 1 && (text.starts_with('*') || text.ends_with('*')) => warnings.add("literal-wildcard", at, format_args!("\"{op}\" compares * literally; use starts_with or ends_with without it, or matches")),
(_, Value::String(text)) => check_text(text, at, warnings),
_ => {}
}
}

/// Whether `lower` and `upper` test one attribute for incompatible types or for an empty range.
fn excludes(lower: &Clause, upper: &Clause) -> bool {
    if lower.attribute != upper.attribute || lower.negate || upper.negate {
        return false;
    }
    let time = |value: &Value| match value {
        Value::String(text) => Instant::parse(text),
        value => Instant::from_millis(value.as_f64()?),
    };
    match (lower.op, &lower.values[..], upper.op, &upper.values[..]) {
        (Op::After, [from], Op::Before, [to]) => time(from) >= time(to),
        (Op::Gte, [from], Op::Lte, [to]) => from.as_f64() > to.as_f64(),
        (Op::Gt | Op::Gte, [from], Op::Lt | Op::Lte, [to]) => from.as_f64() >= to.as_f64(),
        (_, _, Op::Before | Op::After | Op::Exists, _) => false,
        (Op::Gt | Op::Gte | Op::Lt | Op::Lte, _, _, values) => !values.iter().any(Value::is_number),
        _ => false,
    }
}

pub(super) fn check_subjects(subjects: &[String], at: &str, warnings: &mut Warnings) {
    for (n, subject) in subjects.iter().enumerate() {
        check_text(subject, format_args!("{at}/{n}"), warnings);
    }
}

/// Looks for damage from copying and pasting.
pub(super) fn check_text(text: &str, at: impl Display, warnings: &mut Warnings) {
    const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(
                c,
                '\u{a0}' | '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'
                    ..='\u{202f}' | '\u{2060}' | '\u{feff}' | '\u{fffd}'
            )
    };
    let problem = if text.trim() != text {
        "has leading or trailing whitespace"
    } else if text.contains(is_invisible) {
        "contains an invisible or damaged character"
    } else if text.len() > 2 && text.starts_with(QUOTES) && text.ends_with(QUOTES) {
        "includes its quotation marks"
    } else if text.len() > 1 && text.ends_with([',', ';']) {
        "ends with a list separator"
    } else if is_list(text) {
        "looks like several values in one string"
    } else if text.contains("E+") && text.parse::<f64>().is_ok() {
        "looks like an id that a spreadsheet rounded"
    } else {
        return;
    };
    let excerpt: String = text.chars().take(80).collect();
    warnings.add(
        "stray-characters",
        at,
        format_args!("{excerpt:?} {problem}; text is compared exactly as written"),
    );
}

/// `DE, FR` or a row of email addresses, but not `Acme, Inc.`.
fn is_list(text: &str) -> bool {
    let mut parts = text.split([',', ';']).map(str::trim);
    let is_code =
        |part: &str| (2..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_uppercase());
    text.contains([',', ';']) && parts.all(|part| is_code(part) || part.contains('@'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn codes(clauses: &[(&str, Op, Value)]) -> String {
        let clause = |(attribute, op, value): &(&str, Op, Value)| Clause {
            attribute: Some((*attribute).to_owned()),
            op: *op,
            values: vec![value.clone()],
            negate: false,
        };
        let mut warnings = Warnings::default();
        check(
            &clauses.iter().map(clause).collect::<Vec<_>>(),
            0,
            &mut warnings,
        );
        warnings.0.into_iter().map(|warning| warning.code).collect()
    }

    #[test]
    fn suspicious_values_are_reported_and_ordinary_ones_are_not() {
        for (attribute, op, value, code) in [
            ("at", Op::After, json!(1_893_456_000), "time-unit"),
            (
                "at",
                Op::Before,
                json!(1_798_000_000_000_000_u64),
                "time-unit",
            ),
            ("at", Op::After, json!(1_893_456_000_000_u64), ""),
            ("subject_key", Op::In, json!(42), "type-mismatch"),
            ("age", Op::In, json!(42), ""),
            (
                "email",
                Op::EndsWith,
                json!("*@example.com"),
                "literal-wildcard",
            ),
            ("email", Op::Contains, json!(""), "always-matches"),
            ("country ", Op::In, json!("DE"), "stray-characters"),
        ] {
            assert_eq!(codes(&[(attribute, op, value.clone())]), code, "{value}");
        }
        for text in [
            "DE ",
            "\u{feff}DE",
            "“DE”",
            "DE,",
            "DE, FR",
            "a@x;b@x",
            "1.23457E+18",
        ] {
            assert_eq!(
                codes(&[("a", Op::In, json!(text))]),
                "stray-characters",
                "{text}"
            );
        }
        for text in ["Acme, Inc.", "O’Brien", "👩🏽‍🚀", "New York", ""] {
            assert_eq!(codes(&[("a", Op::In, json!(text))]), "", "{text}");
        }
    }

    #[test]
    fn contradictory_clauses_are_reported() {
        let beside_adults = |op, value| codes(&[("age", Op::Gte, json!(18)), ("age", op, value)]);
        assert_eq!(beside_adults(Op::Lt, json!(18)), "never-matches");
        assert_eq!(beside_adults(Op::In, json!("21")), "never-matches");
        assert_eq!(beside_adults(Op::Lte, json!(18)), "");
    }
}
