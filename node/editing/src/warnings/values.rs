//! Warns about edits of a flag's values that can break the code that reads them. Pure.

use std::collections::BTreeMap;

use pennon_evaluator::document::{Flag, FlagType, Policy};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, json_kind};
use pennon_raft_store::values::Ramp;
use serde_json::Value;

const FIELDS_MAX: usize = 5;

/// The kind of each part of a value, by JSON pointer. The first item of a list stands for all.
type Shape = BTreeMap<String, &'static str>;

const WHOLE: &str = "a whole number";

fn shape(value: &Value) -> Shape {
    fn add(pointer: String, value: &Value, shape: &mut Shape) {
        match value {
            Value::Object(fields) => fields
                .iter()
                .for_each(|(name, field)| add(format!("{pointer}/{name}"), field, shape)),
            Value::Array(items) => items
                .iter()
                .take(1)
                .for_each(|item| add(format!("{pointer}/0"), item, shape)),
            _ => {}
        }
        let is_whole = value.is_number() && !value.is_f64();
        shape.insert(pointer, if is_whole { WHOLE } else { json_kind(value) });
    }
    let mut shape = Shape::new();
    add(String::new(), value, &mut shape);
    shape
}

/// What code that reads `old` would miss in `new`.
fn breaks(old: &Shape, new: &Shape) -> Vec<String> {
    let (null, number, object) = (
        json_kind(&Value::Null),
        json_kind(&0.5.into()),
        json_kind(&Value::Object(<_>::default())),
    );
    let broken = old.iter().filter_map(|(pointer, was)| {
        let place = if pointer.is_empty() {
            "the value"
        } else {
            pointer
        };
        match new.get(pointer) {
            Some(is) if is == was || *was == null || (*was, *is) == (number, WHOLE) => None,
            Some(is) if *is == number => Some(format!("{place} was {was} and is a fraction")),
            Some(is) => Some(format!("{place} was {was} and is {is}")),
            // Its parent is reported instead, or is an empty list.
            None if new.get(pointer.rsplit_once('/')?.0) != Some(&object) => None,
            None => Some(format!("{place} is missing")),
        }
    });
    broken.take(FIELDS_MAX).collect()
}

/// Compares each value with its earlier one, and a new variant with what all earlier variants have in common.
pub(super) fn shapes(old: &Flag, new: &Flag) -> Vec<Warning> {
    let warn = |message: String| Code::ValueShape.warning(message);
    let mut found = Vec::new();
    if old.schema.is_some() && new.schema.is_none() {
        found.push(warn(
            "this removes the schema, so values are no longer checked".into(),
        ));
    }
    if old.value_type != new.value_type || old.variants == new.variants {
        return found;
    }
    if old.is_integer() != new.is_integer() {
        let consequence = match old.is_integer() {
            true => {
                "whole numbers to fractions: OFREP then sends 50 as 50.0, and integer reads \
                 get the default in their code, whichever variant is served"
            }
            false => {
                "fractions to whole numbers: OFREP then sends 50.0 as 50, which a provider \
                 may refuse to read as a float"
            }
        };
        found.push(warn(format!("this changes the flag from {consequence}")));
    }
    if new.schema.is_some() || new.value_type == FlagType::Number {
        return found;
    }
    let shapes = old
        .variants
        .values()
        .filter(|value| !value.is_null())
        .map(shape);
    let common = shapes.reduce(|mut common, other| {
        common.retain(|pointer, kind| other.get(pointer) == Some(kind));
        common
    });
    for (name, value) in new.variants.iter().filter(|(_, value)| !value.is_null()) {
        let (earlier, compared) = match old.variants.get(name) {
            Some(earlier) if earlier == value => continue,
            Some(earlier) if !earlier.is_null() => (shape(earlier), "its earlier value"),
            _ => (common.clone().unwrap_or_default(), "the other variants"),
        };
        let broken = breaks(&earlier, &shape(value));
        if !broken.is_empty() {
            found.push(warn(format!(
                "variant {name} differs from {compared}: {}",
                broken.join("; ")
            )));
        }
    }
    found
}

/// Offers the staged way for each edited value that these policies serve, by environment.
pub(super) fn served(
    key: &str,
    old: &Flag,
    new: &Flag,
    policies: &[(&str, Policy)],
) -> Vec<Warning> {
    let edited = old
        .variants
        .iter()
        .filter(|(name, value)| new.variants.get(*name).is_some_and(|now| now != *value));
    let warnings = edited.filter_map(|(name, _)| {
        let serving = policies
            .iter()
            .filter(|(_, policy)| serves(old, policy, name));
        let environments = Vec::from_iter(serving.map(|(environment, _)| *environment));
        (!environments.is_empty()).then(|| {
            Code::ServedValue.warning(format!(
                "variant {name} of {key} is served in {}, so its new value reaches every \
                 process at once; to stage it, add it as a new variant and start a rollout \
                 of that with a canary",
                environments.join(", ")
            ))
        })
    });
    warnings.collect()
}

fn serves(flag: &Flag, policy: &Policy, variant: &str) -> bool {
    if !policy.enabled {
        return policy.off(flag) == variant;
    }
    // A canary's rule reaches only its hosts.
    let serves = policy
        .rules
        .iter()
        .filter(|rule| !Ramp::has_written(rule) || rule.serve.rollout().is_some())
        .map(|rule| &rule.serve)
        .chain([&policy.default]);
    let targeted = policy.targets.iter().map(|target| target.variant.as_str());
    let mut served = serves.flat_map(|serve| serve.variants()).chain(targeted);
    served.any(|name| name == variant)
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::document::Document;
    use serde_json::json;

    use super::*;

    fn warnings(value_type: &str, old: Value, new: Value, schema: Value) -> String {
        let flag = |variants| {
            Flag::from_json(&json!({"type": value_type, "variants": variants, "off_variant": "a", "schema": schema})).unwrap()
        };
        Vec::from_iter(
            shapes(&flag(old), &flag(new))
                .into_iter()
                .map(|one| one.message),
        )
        .join("\n")
    }

    #[test]
    fn a_field_that_vanishes_or_changes_its_type_is_named() {
        let pool =
            json!({"size": 200, "ratio": 0.5, "tls": {"on": true}, "hosts": [{"name": "a"}]});
        for (field, value, expected) in [
            (
                "size",
                json!("200"),
                "/size was a whole number and is a string",
            ),
            (
                "size",
                json!(0.5),
                "/size was a whole number and is a fraction",
            ),
            ("tls", json!({}), "/tls/on is missing"),
            ("hosts", json!([{}]), "/hosts/0/name is missing"),
            ("hosts", json!([]), ""),
            ("ratio", json!(1), ""),
            ("more", json!(1), ""),
        ] {
            let mut edited = pool.clone();
            edited[field] = value;
            for new in [json!({"a": edited}), json!({"a": pool, "b": edited})] {
                let found = warnings("object", json!({"a": pool}), new.clone(), Value::Null);
                assert_eq!(
                    found.split_once(": ").map_or("", |(_, rest)| rest),
                    expected
                );
                assert_eq!(warnings("object", json!({"a": pool}), new, json!({})), "");
            }
        }
    }

    #[test]
    fn an_unused_fraction_changes_the_type_of_an_integer_flag() {
        let found = warnings(
            "number",
            json!({"a": 20}),
            json!({"a": 20, "c": 0.5}),
            Value::Null,
        );
        assert!(found.contains("from whole numbers to fractions"), "{found}");
        assert_eq!(
            warnings("number", json!({"a": 20}), json!({"a": 30}), Value::Null),
            ""
        );
    }
}
