//! What an import remembers in each object that it writes: its source, and a hash of each field as last imported.
//!
//! The record is part of the value, so backups, files and undo keep the two consistent.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::IMPORTED;
use pennon_raft_store::command::ObjectId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// `VENDOR/PROJECT`.
    pub(super) source: String,
    /// The object that it was written for. It says nothing about a copy under another name.
    of: String,
    hashes: BTreeMap<String, String>,
    /// In a policy: the vendor's own name for the project, if a file had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) project: Option<String>,
    /// In a policy: the variants that the vendor has in this environment, by their names in Pennon.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) variants: BTreeSet<String>,
}

impl Record {
    /// A record in which no field is known, so that every difference counts as a local edit.
    pub(super) fn new(source: &str, object: &ObjectId) -> Self {
        Self {
            source: source.into(),
            of: place(object),
            ..Self::default()
        }
    }

    pub(super) fn read(object: &ObjectId, value: &Value) -> Option<Self> {
        let record = Self::deserialize(value.get(IMPORTED)?).ok()?;
        (record.of == place(object)).then_some(record)
    }

    pub(super) fn write(&self, value: &mut Value) {
        value[IMPORTED] = json!(self);
    }

    pub(super) fn knows(&self, field: &str) -> bool {
        self.hashes.contains_key(field)
    }

    /// Whether this is the value that was last imported.
    pub(super) fn has(&self, field: &str, value: &Value) -> bool {
        self.hashes.get(field) == Some(&hash(value))
    }

    pub(super) fn set(&mut self, field: &str, value: &Value) {
        self.hashes.insert(field.into(), hash(value));
    }

    pub(super) fn forget(&mut self, field: &str) {
        self.hashes.remove(field);
    }

    /// Merges one field three ways. Returns false, and changes nothing, if `current` is a local edit that stays.
    pub(super) fn merge(
        &mut self,
        field: &str,
        current: &mut Value,
        vendor: &Value,
        force: bool,
    ) -> bool {
        if !is_same(current, vendor) {
            if !force && !self.has(field, current) {
                return false;
            }
            current.clone_from(vendor);
        }
        self.set(field, vendor);
        true
    }
}

/// The name under which a definition's record has a variant.
pub(super) fn variant_field(name: &str) -> String {
    format!("variants/{name}")
}

fn place(object: &ObjectId) -> String {
    match object.environment() {
        Some(environment) => format!("{environment} {}", object.key()),
        None => object.key().into(),
    }
}

/// Whether two values are equal, however their keys are ordered and their numbers written.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    one == other || canonical(one) == canonical(other)
}

/// Stored, so it must never change.
fn hash(value: &Value) -> String {
    format!("{:016x}", xxh3_64(canonical(value).to_string().as_bytes()))
}

/// Editors reorder keys, and JavaScript writes `1.0` as `1`. Neither is an edit.
fn canonical(value: &Value) -> Value {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    match value {
        Value::Array(items) => items.iter().map(canonical).collect(),
        Value::Object(fields) => {
            let sorted = BTreeMap::from_iter(fields);
            sorted
                .into_iter()
                .map(|(name, field)| (name, canonical(field)))
                .collect()
        }
        Value::Number(number) if number.is_f64() => match number.as_f64() {
            Some(float) if float.fract() == 0.0 && float.abs() < EXACT_MAX => json!(float as i64),
            _ => value.clone(),
        },
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_frozen() {
        let object = ObjectId::policy("prod".parse().unwrap(), "f");
        let mut record = Record::new("flagd/default", &object);
        record.set("default", &json!({"variant": "on"}));
        record.variants.insert("on".into());
        let mut value = json!({});
        record.write(&mut value);
        assert_eq!(
            value.to_string(),
            r#"{"imported":{"source":"flagd/default","of":"prod f","hashes":{"default":"844e7e599938e4c3"},"variants":["on"]}}"#
        );
        assert_eq!(Record::read(&object, &value), Some(record));
    }

    #[test]
    fn notation_is_no_edit() {
        assert_eq!(
            hash(&json!({"a": 1.0, "b": [2.5]})),
            hash(&json!({"b": [2.5], "a": 1}))
        );
        assert_ne!(hash(&json!([1, 2])), hash(&json!([2, 1])));
        assert_ne!(hash(&json!(1_u64 << 60)), hash(&json!((1_u64 << 60) + 1)));
    }
}
