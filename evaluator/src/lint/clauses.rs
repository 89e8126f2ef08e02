//! Finds clauses and subject keys that cannot match what their author meant.

use std::fmt::Display;

use serde_json::Value;

use super::Warnings;
use crate::document::Clause;
use crate::operators::instant::Instant;
use crate::operators::lenient;
use crate::{Code, Op};

/// Checks the clauses of the rule at index `rule`.
pub(super) fn check(clauses: &[Clause], rule: usize, warnings: &mut Warnings) {
    for (n, clause) in clauses.iter().enumerate() {
        let Some(attribute) = &clause.attribute else {
            continue;
        };
        let at = format!("/rules/{rule}/when/{n}");
        check_text(attribute, format_args!("{at}/attribute"), warnings);
        if let Some(message) = bracketed_list(attribute, clause) {
            warnings.add(Code::StrayCharacters, format_args!("{at}/values"), message);
        }
        if let Some(message) = segment_as_attribute(attribute, clause) {
            warnings.add(Code::SegmentAsAttribute, &at, message);
        }
        for (n, value) in clause.values.iter().enumerate() {
            let at = format_args!("{at}/values/{n}");
            match (mistake(clause, value), value) {
                (Some((code, message)), _) => warnings.add(code, at, message),
                (None, Value::String(key)) if clause.is_on_key() && clause.op == Op::In => {
                    check_subject(key, at, warnings)
                }
                (None, Value::String(text)) => check_text(text, at, warnings),
                (None, _) => {}
            }
        }
        let contradicts = |other| excludes(other, clause) || excludes(clause, other);
        if let Some(other) = clauses[..n].iter().position(contradicts) {
            let message = format!(
                "no single value of {attribute:?} satisfies both this clause and \
                 /rules/{rule}/when/{other}; all clauses of a rule must match, so use one rule \
                 for each alternative"
            );
            warnings.add(Code::NeverMatches, &at, message);
        }
    }
}

/// The clause's text values, separated by commas as people type them.
fn typed_values(clause: &Clause) -> String {
    Vec::from_iter(clause.values.iter().filter_map(Value::as_str)).join(", ")
}

/// `country in (DE, AT)`, which has the values `(DE` and `AT)`.
fn bracketed_list(attribute: &str, clause: &Clause) -> Option<String> {
    let op = clause.op;
    if !op.is_textual() || op == Op::Matches {
        return None;
    }
    let first = clause.values.first()?.as_str()?;
    let closing = match first.chars().next()? {
        '(' => ')',
        '[' => ']',
        // A GUID has braces of its own.
        '{' if clause.values.len() > 1 => '}',
        _ => return None,
    };
    let typed = typed_values(clause);
    let inner = typed[1..].strip_suffix(closing)?;
    if inner.contains(closing) {
        return None;
    }
    let values = inner.trim_matches([',', ' ']).replace(['"', '\''], "");
    let not = if clause.negate { "not " } else { "" };
    Some(format!(
        "the brackets are compared as text, as in {first:?}; write: {attribute} {not}{op} {values:.200}"
    ))
}

/// `segment in beta`.
fn segment_as_attribute(attribute: &str, clause: &Clause) -> Option<String> {
    let is_segment = matches!(attribute.to_lowercase().as_str(), "segment" | "segments");
    let not = if clause.negate { "not " } else { "" };
    (is_segment && matches!(clause.op, Op::In | Op::Contains)).then(|| {
        format!(
            "this tests an attribute named {attribute:?}; to match the members of a segment, \
             use no attribute and write: {not}in_segment {:.200}",
            typed_values(clause)
        )
    })
}

/// The code and message of the warning about one value.
fn mistake(clause: &Clause, value: &Value) -> Option<(Code, String)> {
    let op = clause.op;
    if op.is_temporal() {
        let millis = number(value)?;
        let unit = match millis.abs() {
            1.0..1e8 => "a date or a year",
            1e8..1e11 => "seconds",
            1e14.. => "microseconds",
            _ => return None,
        };
        let year = (1970.0 + millis / 31_556_952_000.0).floor();
        let message = format!(
            "{value} looks like {unit} but is read as milliseconds since 1970, in the year \
             {year}; write a timestamp such as \"2030-01-01T00:00:00Z\""
        );
        return Some((Code::TimeUnit, message));
    }
    if clause.is_on_key() && !clause.lenient && !value.is_string() {
        let message = format!(
            "the subject key is a string and never matches {value}; use \"in\" with \
             \"{value}\", or a separate attribute"
        );
        return Some((Code::TypeMismatch, message));
    }
    if op.is_numeric() && clause.is_on_version() && number(value)?.fract() != 0.0 {
        let message = format!(
            "\"{op}\" compares numbers, so version 2.10 is below 2.9 and 2.9.1 never \
             matches; use semver_{op}"
        );
        return Some((Code::VersionAsNumber, message));
    }
    let text = value.as_str().filter(|_| op.is_textual())?;
    if text.is_empty() && op != Op::In {
        let message = "an empty string matches every string; remove it";
        return Some((Code::AlwaysMatches, message.into()));
    }
    let is_wildcard = text.len() > 1 && (text.starts_with('*') || text.ends_with('*'));
    (is_wildcard && op != Op::Matches).then(|| {
        let message = format!(
            "\"{op}\" compares * literally; use starts_with or ends_with without it, or matches"
        );
        (Code::LiteralWildcard, message)
    })
}

/// Only a lenient clause can have a number as text; the compiler refuses the others.
fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| lenient::number(value.as_str()?))
}

/// Whether `lower` and `upper` test one attribute for incompatible types or for an empty range.
fn excludes(lower: &Clause, upper: &Clause) -> bool {
    let both_match_missing = lower.if_missing && upper.if_missing;
    if lower.attribute != upper.attribute || lower.negate || upper.negate || both_match_missing {
        return false;
    }
    let time = |value: &Value| match value {
        Value::String(text) => lenient::time(text),
        value => Instant::from_millis(value.as_f64()?),
    };
    let is_closed = lower.inclusive && upper.inclusive;
    match (lower.op, &lower.values[..], upper.op, &upper.values[..]) {
        (Op::After, [from], Op::Before, [to]) if is_closed => time(from) > time(to),
        (Op::After, [from], Op::Before, [to]) => time(from) >= time(to),
        (Op::Gte, [from], Op::Lte, [to]) => number(from) > number(to),
        (Op::Gt | Op::Gte, [from], Op::Lt | Op::Lte, [to]) => number(from) >= number(to),
        (_, _, Op::Before | Op::After | Op::Exists, _) => false,
        _ if lower.lenient || upper.lenient => false,
        (op, _, _, values) => op.is_numeric() && !values.iter().any(Value::is_number),
    }
}

pub(super) fn check_subjects(subjects: &[String], at: &str, warnings: &mut Warnings) {
    for (n, subject) in subjects.iter().enumerate() {
        check_subject(subject, format_args!("{at}/{n}"), warnings);
    }
}

fn check_subject(key: &str, at: impl Display, warnings: &mut Warnings) {
    let parts = key
        .split([',', ';'])
        .map(str::trim)
        .filter(|part| !part.is_empty());
    // A distinguished name such as `cn=ada,dc=example` is one key.
    if parts.clone().count() < 2 || key.contains('=') {
        return check_text(key, at, warnings);
    }
    let keys = Vec::from_iter(parts.map(|part| format!("{part:?}"))).join(" ");
    let excerpt: String = key.chars().take(80).collect();
    let message = format!(
        "{excerpt:?} is one subject key; give each key as its own argument, line or list item: {keys:.200}"
    );
    warnings.add(Code::StrayCharacters, at, message);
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
        Code::StrayCharacters,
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
        let clause = |(attribute, op, value): &(&str, Op, Value)| {
            Clause::new(Some(attribute), *op, vec![value.clone()])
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
    fn brackets_around_a_list_are_reported_with_the_right_form() {
        for (op, values, expected) in [
            (Op::In, json!(["(DE", "AT)"]), Some("a in DE, AT")),
            (Op::In, json!(["(DE)"]), Some("a in DE")),
            (Op::In, json!(["(\"DE\"", "AT", ")"]), Some("a in DE, AT")),
            (Op::In, json!(["{1", 2, "2", "3}"]), Some("a in 1, 2, 3")),
            (
                Op::EndsWith,
                json!(["[.de, .at]"]),
                Some("a ends_with .de, .at"),
            ),
            (Op::In, json!(["(none)", "(direct)"]), None),
            (Op::In, json!(["("]), None),
            (Op::Matches, json!(["(DE|AT)"]), None),
        ] {
            let clause = Clause::new(Some("a"), op, values.as_array().unwrap().clone());
            let message = bracketed_list("a", &clause).unwrap_or_default();
            assert_eq!(message.split("write: ").nth(1), expected, "{values}");
        }
    }

    #[test]
    fn a_list_in_one_subject_key_is_reported() {
        for (key, code) in [("u1,u2", "stray-characters"), ("cn=ada,dc=example", "")] {
            assert_eq!(codes(&[("subject_key", Op::In, json!(key))]), code);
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
