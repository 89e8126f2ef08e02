//! Three-way merges of objects: by field, and within lists by the identity of their items (E4).

mod ordered;
mod overwriting;
mod targets;
#[cfg(test)]
mod tests;

use foldhash::HashSet;
use pennon_evaluator::document::{Document, Flag, Policy};
use serde_json::Value;

use self::ordered::OnClash;
pub use self::ordered::find_rule;
pub use self::overwriting::merge_overwriting;

/// Applies the change from `base` to `edited` onto `current`. Null is an absent object. `None` on a conflict.
pub fn merge(base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    merge_fields(base, edited, current, merge_field)
}

fn merge_fields(
    base: &Value,
    edited: &Value,
    current: &Value,
    merge_field: fn(&str, &Value, &Value, &Value) -> Option<Value>,
) -> Option<Value> {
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
        return merge_lists(name, base, edited, current);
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

/// The base of a whole policy whose author saw none.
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

fn merge_lists(name: &str, base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    let all = [base, edited, current];
    if !all.iter().all(|one| one.is_array() || one.is_null()) {
        return None;
    }
    let all = all.map(list);
    let [base, edited, current] = all;
    if name == "targets" {
        return targets::merge(
            &targets::read(base)?,
            &targets::read(edited)?,
            targets::read(current)?,
        );
    }
    if base.iter().chain(edited).all(Value::is_string) {
        let [in_base, in_edited, in_current] = all.map(HashSet::from_iter);
        let kept = current
            .iter()
            .filter(|item| in_edited.contains(item) || !in_base.contains(item));
        let added = edited
            .iter()
            .filter(|item| !in_base.contains(item) && !in_current.contains(item));
        return Some(kept.chain(added).cloned().collect());
    }
    ordered::merge(all, OnClash::Fail)
}
