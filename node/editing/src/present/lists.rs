//! Long lists of values in the lines of a diff.

use foldhash::{HashMap, HashSet};
use pennon_evaluator::document::Clause;

use super::words;

/// A line shows a longer list by its first values and its length.
pub(super) const SHOWN_MAX: usize = 20;
const FIRST_SHOWN: usize = 3;

/// Shortens the long lists in a diff, and adds the values by which an edited one differs. `rules` has the clauses by line.
pub(super) fn shorten(lines: Vec<String>, rules: &HashMap<&str, &[Clause]>) -> Vec<String> {
    let is_long = |clause: &Clause| clause.values.len() > SHOWN_MAX;
    let mut shown = Vec::new();
    // The clauses of the removed lines that come just before, for which no added one was found yet.
    let mut removed: Vec<&Clause> = Vec::new();
    for line in lines {
        let when = rules.get(&line[2..]).copied().unwrap_or_default();
        let long = when.iter().filter(|clause| is_long(clause));
        shown.push(long.fold(line.clone(), |line, clause| {
            line.replacen(&words::clause(clause), &abridged(clause), 1)
        }));
        match line.as_bytes()[0] {
            b'-' => removed.extend(when),
            b'+' => {
                for new in when {
                    let is_same_test =
                        |old: &&Clause| old.attribute == new.attribute && old.op == new.op;
                    let old = removed
                        .iter()
                        .position(is_same_test)
                        .map(|at| removed.remove(at));
                    if let Some(old) = old.filter(|old| is_long(old) || is_long(new)) {
                        shown.extend(only_in(old, new, '-'));
                        shown.extend(only_in(new, old, '+'));
                    }
                }
            }
            _ => removed.clear(),
        }
    }
    shown
}

fn abridged(clause: &Clause) -> String {
    let first = Vec::from_iter(clause.values[..FIRST_SHOWN].iter().map(ToString::to_string));
    let count = distinct(clause.values.iter()).len();
    words::clause_with(clause, &format!("{}, … ({count} values)", first.join(", ")))
}

/// The values as they are written. An editor stores a number beside its digits, and these count as one.
fn distinct<'v>(values: impl Iterator<Item = &'v serde_json::Value>) -> Vec<String> {
    let mut texts = Vec::from_iter(values.map(ToString::to_string));
    texts.dedup_by(|one, other| one.trim_matches('"') == other.trim_matches('"'));
    texts
}

fn only_in(own: &Clause, other: &Clause, sign: char) -> Option<String> {
    let known = HashSet::from_iter(&other.values);
    let only = distinct(own.values.iter().filter(|value| !known.contains(value)));
    let name = words::name(own.attribute.as_deref().unwrap_or("the segments"));
    let more = if only.len() > SHOWN_MAX { ", …" } else { "" };
    let first = only[..only.len().min(SHOWN_MAX)].join(", ");
    (!only.is_empty()).then(|| format!("{sign} Values of {name} ({}): {first}{more}", only.len()))
}
