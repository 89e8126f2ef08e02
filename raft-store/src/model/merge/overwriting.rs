//! Settles a conflict in favor of the edit. What the other side changed in other parts stays.

use serde_json::Value;

use super::ordered::{self, OnClash};
use super::{list, merge_field, merge_fields, targets};

/// As [`merge`](super::merge), but a part that both sides changed gets the edited value.
pub fn merge_overwriting(base: &Value, edited: &Value, current: &Value) -> Value {
    let settle = |name: &str, base: &Value, edited: &Value, current: &Value| {
        let merged = merge_field(name, base, edited, current)
            .or_else(|| by_parts(name, base, edited, current));
        Some(merged.unwrap_or_else(|| edited.clone()))
    };
    // An object that one side creates or deletes has no parts.
    merge_fields(base, edited, current, settle).unwrap_or_else(|| edited.clone())
}

/// `None` if the field is one part.
fn by_parts(name: &str, base: &Value, edited: &Value, current: &Value) -> Option<Value> {
    match name {
        "variants" => {
            let base = base.as_object()?;
            let edited = edited.as_object()?;
            let mut merged = current.as_object()?.clone();
            merged.retain(|key, _| edited.contains_key(key) || !base.contains_key(key));
            for (key, value) in edited {
                if base.get(key) != Some(value) {
                    merged.insert(key.clone(), value.clone());
                }
            }
            Some(merged.into())
        }
        "targets" => Some(targets::overwrite(
            &targets::read(list(base))?,
            &targets::read(list(edited))?,
            targets::read(list(current))?,
        )),
        "rules" | "prerequisites" => {
            ordered::merge([base, edited, current].map(list), OnClash::TakeEdited)
        }
        _ => None,
    }
}
