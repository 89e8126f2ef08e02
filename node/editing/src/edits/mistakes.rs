//! Typed conditions that cannot match what their author meant. Each is refused with the right spelling.
//!
//! A quoted value is always taken as text. A file has no such mark, so it gets a warning instead.

use pennon_evaluator::document::Clause;
use pennon_evaluator::lint;
use pennon_evaluator::{Code, Op};

use super::{EditError, invalid};

const QUOTE_IT: &str = "To compare the text as it is, put it in double quotes";

/// Checks a clause that has just got its values. `unquoted` are those that were typed without quotes.
pub(super) fn check_typed(clause: &Clause, unquoted: &[String]) -> Result<(), EditError> {
    if let Some(spelling) = unquoted
        .iter()
        .find_map(|word| without_wildcard(clause, word))
    {
        return Err(invalid(format!(
            "{} compares * literally; write: {spelling}. {QUOTE_IT}",
            clause.op
        )));
    }
    if let Some(spelling) = unquoted.iter().find_map(|word| with_commas(clause, word)) {
        return Err(invalid(format!(
            "values are separated by commas; write: {spelling}. {QUOTE_IT}"
        )));
    }
    let mut typed = clause.clone();
    if clause.op.is_textual() {
        typed.values = Vec::from_iter(unquoted.iter().map(|word| word.as_str().into()));
    }
    if typed.values.is_empty() {
        return Ok(());
    }
    for warning in lint::conditions(&[typed]) {
        // A stray character in one value leaves the others working. Brackets around the list break all of them.
        let is_bracketed =
            warning.is(Code::StrayCharacters) && warning.pointer.ends_with("/values");
        if is_bracketed || warning.is(Code::SegmentAsAttribute) {
            return Err(invalid(format!("{}. {QUOTE_IT}", warning.message)));
        }
        if warning.is(Code::TimeUnit) || warning.is(Code::VersionAsNumber) {
            return Err(invalid(warning.message));
        }
    }
    Ok(())
}

/// The condition that a value such as `*@example.com` stands for.
fn without_wildcard(clause: &Clause, word: &str) -> Option<String> {
    let text = word.trim_matches('*');
    if !clause.op.is_textual() || clause.op == Op::Matches || text.is_empty() {
        return None;
    }
    let op = match (word.starts_with('*'), word.ends_with('*')) {
        (true, true) => Op::Contains,
        (true, false) => Op::EndsWith,
        (false, true) => Op::StartsWith,
        (false, false) => return None,
    };
    let attribute = clause.attribute.as_deref()?;
    let not = if clause.negate { "not " } else { "" };
    Some(format!("{attribute} {not}{op} {text:.200}"))
}

/// The condition that a list of country or state codes such as `RU BY` stands for. Other values may well have a space.
fn with_commas(clause: &Clause, word: &str) -> Option<String> {
    let codes = Vec::from_iter(word.split([' ', ';']).filter(|code| !code.is_empty()));
    let is_code = |code: &&str| code.len() == 2 && code.bytes().all(|c| c.is_ascii_uppercase());
    if clause.op != Op::In || codes.len() < 2 || !codes.iter().all(is_code) {
        return None;
    }
    let attribute = clause.attribute.as_deref()?;
    let not = if clause.negate { "not " } else { "" };
    Some(format!("{attribute} {not}in {:.200}", codes.join(", ")))
}

/// Refuses conditions that exclude each other, such as an empty range.
pub(super) fn check_together(when: &[Clause]) -> Result<(), EditError> {
    let warnings = lint::conditions(when);
    if !warnings.iter().any(|one| one.is(Code::NeverMatches)) {
        return Ok(());
    }
    Err(invalid(format!(
        "nobody can match \"{}\", because all conditions of a rule must hold; add one rule for each alternative",
        crate::present::sentence::of(when)
    )))
}
