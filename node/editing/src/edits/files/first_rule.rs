//! A rule that a file puts first is meant to win, as a block is. So it goes before the rules that were added by hand,
//! unless that would undo one of them that is meant to win too.

use pennon_evaluator::document::{Document, Rule};
use pennon_raft_store::merge::{find_rule, merge_field};
use serde_json::Value;

use crate::edits::list;

/// Merges the rules of a policy. `None` on a conflict.
pub(super) fn merge(
    base: &Value,
    file: &Value,
    current: &Value,
    off_variant: Option<&str>,
) -> Option<Value> {
    let mut merged = merge_field("rules", base, file, current)?;
    if merged == *file || file == base {
        return Some(merged);
    }
    // The planner reports an invalid rule.
    let [Some(base), Some(file), Some(result)] = [base, file, &merged].map(parsed) else {
        return Some(merged);
    };
    let Some(place @ 1..) = find_rule(&file, 0, &result) else {
        return Some(merged);
    };
    if !is_newly_first(&base, &file) {
        return Some(merged);
    }
    let is_block = |rule: &Rule| rule.serve.variants().all(|name| Some(name) == off_variant);
    // The file has chosen its order for the rules that it has too.
    let mut manual = (0..place).filter(|at| find_rule(&result, *at, &file).is_none());
    let is_undone =
        |at: usize| file[0].matches_everyone() || !is_block(&file[0]) && is_block(&result[at]);
    if manual.any(is_undone) {
        return None;
    }
    merged.as_array_mut()?[..=place].rotate_right(1);
    Some(merged)
}

fn parsed(rules: &Value) -> Option<Vec<Rule>> {
    let all = list(rules).iter();
    all.map(|rule| Rule::from_json(rule).ok()).collect()
}

/// Whether the file's first rule is new, or has overtaken another. One that only moved up after a removal has not.
fn is_newly_first(base: &[Rule], file: &[Rule]) -> bool {
    match find_rule(file, 0, base) {
        None => true,
        Some(place) => (0..place).any(|earlier| find_rule(base, earlier, file).is_some()),
    }
}
