//! The values of a clause, as people type them.

use pennon_evaluator::Op;
use pennon_evaluator::document::Clause;
use pennon_evaluator::lint::Warning;
use serde_json::{Number, Value};

use super::{EditError, invalid, mistakes, note};

/// Gives a clause its values, typed by its operator. Returns a note if a number loses digits.
pub fn fill(clause: &mut Clause, text: &str) -> Result<Option<Warning>, EditError> {
    let op = clause.op;
    let words = words(text, op == Op::Matches)?;
    match &words[..] {
        [] if op != Op::Exists => return Err(invalid(format!("the operator {op} needs a value"))),
        [(word, _)] if op.is_numeric() => {
            let note = fill_number(clause, word)?;
            mistakes::check_typed(clause, &[])?;
            return Ok(note);
        }
        _ if op.is_numeric() => {
            return Err(invalid(format!(
                "{op} takes one number, written without commas"
            )));
        }
        _ => {}
    }
    let mut unquoted = Vec::new();
    for (word, is_quoted) in words {
        if !is_quoted {
            unquoted.push(word.clone());
        }
        // A price is written with all its decimals. The zero of a version is a digit.
        let shortest = match word.contains('.') && op == Op::In && !clause.is_on_version() {
            true => word.trim_end_matches('0').trim_end_matches('.'),
            false => &word,
        };
        match typed(&word).or_else(|| typed(shortest).filter(|_| word.parse::<Number>().is_ok())) {
            Some(typed) if op.is_temporal() => clause.values.push(typed),
            // Applications may pass either type.
            Some(typed) if op == Op::In && !is_quoted && !clause.is_on_key() => {
                clause.values.extend([typed, word.into()]);
            }
            _ => clause.values.push(word.into()),
        }
    }
    mistakes::check_typed(clause, &unquoted)?;
    Ok(None)
}

/// The number that is written exactly like this, or the boolean, which Python writes as `True`.
fn typed(word: &str) -> Option<Value> {
    let is_exact = |number: &Number| {
        number.to_string() == word && number.as_f64().is_some_and(|number| number.abs() < 9e15)
    };
    let number = word.parse().ok().filter(is_exact).map(Value::Number);
    number.or(word.to_ascii_lowercase().parse().ok().map(Value::Bool))
}

fn fill_number(clause: &mut Clause, word: &str) -> Result<Option<Warning>, EditError> {
    let advice = format!("for versions use semver_{}", clause.op);
    let Ok(number) = word.parse::<Number>() else {
        return Err(invalid(format!(
            "{word:?} is not a number; {advice}, for times before or after"
        )));
    };
    let message = format!("{word} is compared as the number {number}; {advice}");
    let loses_digits = number.to_string() != word && word.contains('.');
    if loses_digits && clause.is_on_version() {
        return Err(invalid(format!(
            "{word} would be compared as the number {number}; {advice}"
        )));
    }
    clause.values.push(number.into());
    Ok(loses_digits.then(|| note(message)))
}

/// Splits at line breaks and, except in a pattern, at commas. A JSON string is one word.
fn words(text: &str, is_pattern: bool) -> Result<Vec<(String, bool)>, EditError> {
    let is_separator = |c: char| c == '\n' || c == ',' && !is_pattern;
    let (mut rest, mut words) = (text, Vec::new());
    loop {
        rest = rest.trim_start_matches(|c: char| is_separator(c) || c.is_whitespace());
        let mut quoted = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let mut end = rest.find(is_separator).unwrap_or(rest.len());
        match rest.chars().next() {
            None => return Ok(words),
            Some('"') => {
                words.push((
                    quoted.next().and_then(Result::ok).ok_or_else(|| {
                        invalid(format!("unclosed quote or invalid escape in {rest:.60}"))
                    })?,
                    true,
                ));
                end = quoted.byte_offset();
            }
            Some(_) => words.push((rest[..end].trim_end().into(), false)),
        }
        rest = &rest[end..];
    }
}

/// For each new clause of a rule, the fields that the user gave.
#[derive(Clone, Debug, Default)]
pub struct GivenOptions(Vec<Vec<String>>);

impl GivenOptions {
    pub(super) fn of(written: &[Value]) -> Self {
        let names = |clause: &Value| {
            Vec::from_iter(
                clause
                    .as_object()
                    .into_iter()
                    .flat_map(|fields| fields.keys().cloned()),
            )
        };
        Self(written.iter().map(names).collect())
    }

    /// Gives each new clause the other options of the clause that it replaces: one on the same attribute.
    pub(super) fn keep_others(self, old: &[Clause], new: &mut [Clause]) {
        for (at, clause) in new.iter_mut().enumerate() {
            let same_attribute = old.iter().filter(|old| old.attribute == clause.attribute);
            let closest =
                same_attribute.min_by_key(|old| (old.op != clause.op, old.values != clause.values));
            let Some(old) = closest else {
                continue;
            };
            let op = clause.op;
            let family = |op: Op| (op.is_numeric(), op.is_temporal(), op.is_semver());
            let is_alike = family(op) == family(old.op);
            let keep = |name: &str, option: &mut bool, value: bool| {
                if self
                    .0
                    .get(at)
                    .is_none_or(|given| given.iter().all(|one| one != name))
                {
                    *option = value;
                }
            };
            keep(
                "ignore_case",
                &mut clause.ignore_case,
                old.ignore_case && op.is_textual(),
            );
            if is_alike {
                keep("lenient", &mut clause.lenient, old.lenient && op.compares());
            }
            keep(
                "inclusive",
                &mut clause.inclusive,
                old.inclusive && op.is_temporal(),
            );
            keep("if_missing", &mut clause.if_missing, old.if_missing);
            keep(
                "whole_items",
                &mut clause.whole_items,
                old.whole_items && op == Op::Contains,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_version_is_never_shortened_in_silence() {
        let mut clause = Clause::new(Some("app_version"), Op::Gte, Vec::new());
        let refusal = fill(&mut clause, "2.10").unwrap_err().to_string();
        assert!(
            refusal.contains("2.1; for versions use semver_gte"),
            "{refusal}"
        );
        let mut clause = Clause::new(Some("price"), Op::Gte, Vec::new());
        let note = fill(&mut clause, "2.10").unwrap().unwrap();
        assert!(note.message.contains("the number 2.1"), "{note:?}");
        assert_eq!(clause.values, [2.1]);
    }

    #[test]
    fn values_are_typed_by_their_operator() {
        for (op, text, expected) in [
            (
                "in",
                r#"New York, 7,007 "x", "a, b", "8""#,
                json!(["New York", 7, "7", "007 \"x\"", "a, b", "8"]),
            ),
            (
                "in",
                "9007199254740993\r\n1.10",
                json!(["9007199254740993", 1.1, "1.10"]),
            ),
            ("semver_gte", "2.1", json!(["2.1"])),
            ("matches", r"^\d{2,3}$", json!([r"^\d{2,3}$"])),
            ("gt", "1.5", json!([1.5])),
            ("gt", "1,500", json!(null)),
            ("in", "\"open", json!(null)),
            ("in", " ", json!(null)),
        ] {
            let mut clause = Clause::new(Some("a"), Op::named(op).unwrap(), Vec::new());
            let values = fill(&mut clause, text).ok().map(|_| clause.values);
            assert_eq!(json!(values), expected);
        }
    }
}
