//! Three-way merges of objects: by field, and within lists by item.

use foldhash::HashSet;
use pennon_evaluator::document::{Document, Flag, Policy};
use serde_json::{Value, json};

/// Longer ordered lists are not merged, because the cost is more than linear.
const ITEMS_MAX: usize = 1_000;

/// Applies the change from `base` to `edited` onto `current`. Null is an absent object. `None` on a conflict.
pub fn merge(base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    one_sided(base, edited, current).or_else(|| {
        let mut merged = current.as_object()?.clone();
        for name in base.as_object()?.keys().chain(
            edited
                .as_object()?
                .keys()
                .filter(|name| base.get(name).is_none()),
        ) {
            let [base, edited, current] = [base, edited, current].map(|one| &one[name]);
            match merge_field(name, base, edited, current)? {
                Value::Null => merged.shift_remove(name),
                value => merged.insert(name.clone(), value),
            };
        }
        Some(merged.into())
    })
}

/// As [`merge`], for one field of an object. Null is an absent field.
pub fn merge_field(name: &str, base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    if let Some(merged) = one_sided(base, edited, current) {
        return Some(merged);
    }
    if name != "variants" || !current.is_object() {
        return merge_lists(base, edited, current);
    }
    // A variant's value is one part, and can be null.
    let [base, edited] = [base.as_object()?, edited.as_object()?];
    let mut merged = current.as_object()?.clone();
    for key in base.keys().chain(edited.keys()) {
        match edited.get(key) {
            wanted if wanted == base.get(key) || wanted == merged.get(key) => {}
            _ if base.get(key) != merged.get(key) => return None,
            Some(value) => drop(merged.insert(key.clone(), value.clone())),
            None => drop(merged.shift_remove(key)),
        }
    }
    Some(merged.into())
}

/// The base of a policy whose author saw none: the disabled policy from which editing starts.
pub fn absent_policy(flag: &Flag, current: &Policy) -> Value {
    // If only the switch has made one since, the author's default replaces its default.
    let variant = match current.is_untargeted(flag) {
        true => flag.on_variant(),
        false => &flag.off_variant,
    };
    Policy::serving(variant, false).to_json()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn one_sided(base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    if base == current || edited == current {
        Some(edited.clone())
    } else {
        (base == edited).then(|| current.clone())
    }
}

/// Whether a later rule would miss subjects: this one has no conditions, or is that of an experiment.
fn stays_last(item: &Value) -> bool {
    let policy = json!({"enabled": true, "rules": [item], "default": {"variant": "off"}});
    let mut rules = Policy::from_json(&policy)
        .into_iter()
        .flat_map(|policy| policy.rules);
    rules.any(|rule| rule.when.is_empty() || rule.experiment().is_some())
}

fn merge_lists(base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    let all = Some([base, edited, current])
        .filter(|all| all.iter().all(|one| one.is_array() || one.is_null()))?
        .map(list);
    let ([base, edited, current], [in_base, in_edited, in_current]) =
        (all, all.map(HashSet::from_iter));
    let mut merged: Vec<_> = current
        .iter()
        .filter(|item| in_edited.contains(item) || !in_base.contains(item))
        .collect();
    let is_new = |item: &&Value| !in_base.contains(item) && !in_current.contains(item);
    if base.iter().chain(edited).all(Value::is_string) {
        return Some(
            merged
                .into_iter()
                .chain(edited.iter().filter(is_new))
                .cloned()
                .collect(),
        );
    }
    let is_reordered = base
        .iter()
        .filter(|item| in_edited.contains(item))
        .ne(edited.iter().filter(|item| in_base.contains(item)));
    let both_changed = base
        .iter()
        .any(|item| !in_edited.contains(item) && !in_current.contains(item));
    if is_reordered || both_changed || edited.len() > ITEMS_MAX {
        return None;
    }
    for (at, item) in edited.iter().enumerate().filter(|(_, item)| is_new(item)) {
        // A new item follows its predecessor; a changed one keeps its place.
        let mut place = match at {
            0 => 0,
            _ => merged.iter().position(|one| **one == edited[at - 1])? + 1,
        };
        // One that was appended also follows what was added meanwhile.
        if at >= base.len() && edited.starts_with(base) {
            let added = merged[place..].iter();
            place += added.take_while(|one| !stays_last(one)).count();
        }
        let replaces = base
            .get(at)
            .filter(|old| base.len() == edited.len() && !in_edited.contains(old));
        let kept_before = |old: &Value| {
            current
                .iter()
                .rev()
                .skip_while(|one| *one != old)
                .find_map(|one| merged.iter().position(|kept| *kept == one))
                .map_or(0, |last| last + 1)
        };
        merged.insert(
            replaces.map_or(place, |old| kept_before(old).max(place)),
            item,
        );
    }
    Some(merged.into_iter().cloned().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn separate_changes_merge_and_overlapping_ones_conflict() {
        let all = json!({"when": [], "serve": {"variant": "on"}});
        let trial = json!({
            "when": [{"attribute": "plan", "op": "in", "values": ["pro"]}],
            "serve": {"rollout": {
                "weights": [{"variant": "on", "weight": 5000}, {"variant": "off", "weight": 5000}],
                "experiment": {"key": "trial"},
            }},
        });
        for case in [
            json!([[], [1, 2], [3, all], [3, 1, 2, all]]),
            json!([[1], [1, 2], [1, trial], [1, 2, trial]]),
            json!([[1], [1, 2], [3, 1], [3, 1, 2]]),
            json!([[1], [1, 2], [1, 3], [1, 3, 2]]),
            json!([[1, 2], [1], [1, 2, 3], [1, 3]]),
            json!([[1], [2], [3, 1], [3, 2]]),
            json!([[1], [2], [3], null]),
            json!([[1, 2], [2, 1], [1, 2, 3], null]),
            json!([["a", "b"], ["c"], ["b", "d"], ["d", "c"]]),
            json!([1, 2, 3, null]),
        ] {
            let side = |at: usize| json!({"enabled": at < 2, "field": case[at]});
            assert_eq!(
                super::merge(&side(0), &side(1), &side(2)),
                (!case[3].is_null()).then(|| side(3)),
                "{case}"
            );
        }
    }
}
