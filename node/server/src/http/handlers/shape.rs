//! Refuses a large value of the wrong shape before the leader parses it, which takes 70 bytes or more per JSON value. Pure.

use std::fmt;

use pennon_evaluator::document::{Document, Policy, Segment};
use pennon_evaluator::{FAULTS_MAX, Fault, json_kind};
use pennon_raft_store::command::Kind;
use serde::Deserializer;
use serde::de::{SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::changes::{fields, outline};

/// A value or field up to this length is cheap to parse.
pub(super) const SMALL_LEN_MAX: usize = 64 << 10;

/// Finds some of the faults that the leader would find in a compact JSON text, and no others.
pub(super) fn check(kind: Kind, text: &str) -> Result<(), Vec<Fault>> {
    expect("an object", "", text).map_err(|fault| vec![fault])?;
    let parse: fn(&Value) -> Result<(), Vec<Fault>> = match kind {
        Kind::Segment => |value| Segment::from_json(value).map(drop),
        Kind::Policy => |value| Policy::from_json(value).map(drop),
        _ => return Ok(()),
    };
    let Some(fields) = fields(text) else {
        let message = format!("more than {FAULTS_MAX} fields; most of them are unknown");
        return Err(vec![Fault::new("", message)]);
    };
    let mut emptied = Map::new();
    for (name, field) in &fields {
        // A policy's default is invalid when it is empty.
        let value = match field.get().len() > SMALL_LEN_MAX && name != "default" {
            true => outline(field.get()),
            false => serde_json::from_str(field.get()).unwrap_or_default(),
        };
        emptied.insert(name.clone(), value);
    }
    parse(&emptied.into())?;
    fields
        .iter()
        .try_for_each(|(name, field)| check_items(name, field.get()))
        .map_err(|fault| vec![fault])
}

fn check_items(name: &str, list: &str) -> Result<(), Fault> {
    let pointer = format!("/{name}");
    match name {
        "included" | "excluded" => subjects(&pointer, list),
        "rules" | "prerequisites" => each(&pointer, list, |item| expect("an object", "", item)),
        "targets" => each(&pointer, list, |item| {
            expect("an object", "", item)?;
            let target = fields(item).unwrap_or_default();
            let list = target.get("subjects");
            list.map_or(Ok(()), |list| subjects("/subjects", list.get()))
        }),
        _ => Ok(()),
    }
}

fn subjects(pointer: &str, list: &str) -> Result<(), Fault> {
    each(pointer, list, |item| expect("a string", "", item))
}

fn expect(wanted: &str, pointer: &str, text: &str) -> Result<(), Fault> {
    let found = json_kind(&outline(text));
    match found == wanted {
        true => Ok(()),
        false => Err(Fault::new(
            pointer,
            format!("must be {wanted}, not {found}"),
        )),
    }
}

/// The first fault among the items of a list. Anything else has no items.
fn each(pointer: &str, list: &str, check: fn(&str) -> Result<(), Fault>) -> Result<(), Fault> {
    let mut text = serde_json::Deserializer::from_str(list);
    match text.deserialize_seq(FirstFault(check)) {
        Ok(Some((index, fault))) => Err(Fault::new(
            format!("{pointer}/{index}{}", fault.pointer),
            fault.message,
        )),
        Ok(None) | Err(_) => Ok(()),
    }
}

struct FirstFault(fn(&str) -> Result<(), Fault>);

impl<'de> Visitor<'de> for FirstFault {
    type Value = Option<(usize, Fault)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut first = None;
        let mut index = 0;
        while let Some(item) = items.next_element::<&RawValue>()? {
            first = first.or_else(|| Some((index, self.0(item.get()).err()?)));
            index += 1;
        }
        Ok(first)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ids() -> Vec<Value> {
        Vec::from_iter((0..10_000).map(|n| json!(format!("user-{n}"))))
    }

    fn policy(field: &str, value: Value) -> Value {
        json!({"enabled": true, "default": {"variant": "on"}, field: value})
    }

    #[test]
    fn a_large_invalid_value_gets_the_first_fault_of_the_full_parser() {
        let mixed = [ids(), vec![json!(0)]].concat();
        let targets =
            json!([{"variant": "on", "subjects": []}, {"variant": "on", "subjects": mixed}]);
        for (kind, value) in [
            (Kind::Segment, json!(ids())),
            (Kind::Segment, json!({"excluded": mixed})),
            (Kind::Segment, json!({"includes": ids()})),
            (Kind::Segment, json!({"included": {"a": ids()}})),
            (Kind::Segment, json!({"rules": ids()})),
            (Kind::Policy, policy("targets", targets)),
            (Kind::Policy, policy("prerequisites", json!(ids()))),
        ] {
            let expected = match kind {
                Kind::Segment => Segment::from_json(&value).unwrap_err(),
                _ => Policy::from_json(&value).unwrap_err(),
            };
            assert_eq!(check(kind, &value.to_string()).unwrap_err()[0], expected[0]);
        }
    }

    #[test]
    fn a_large_valid_value_passes() {
        let weights = ids()
            .into_iter()
            .map(|id| json!({"variant": id, "weight": 1}));
        let rollout = json!({"rollout": {"weights": Vec::from_iter(weights)}});
        let targets = json!([{"variant": "on", "subjects": ids()}]);
        for (kind, value) in [
            (Kind::Segment, json!({"included": ids(), "excluded": null})),
            (Kind::Policy, policy("targets", targets)),
            (Kind::Policy, policy("default", rollout)),
        ] {
            assert_eq!(check(kind, &value.to_string()), Ok(()));
        }
    }
}
