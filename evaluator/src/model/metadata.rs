//! The metadata of a flag: a flat map that applications get with an evaluation's details.

use serde_json::{Map, Value};

use crate::model::fault::{self, Faults, Fields};

/// Strings, numbers and booleans by name.
pub type Metadata = Map<String, Value>;

/// The most entries that one flag has. Every client holds those of all its flags.
pub const METADATA_ENTRIES_MAX: usize = 32;
const NAME_LEN_MAX: usize = 64;
const TEXT_LEN_MAX: usize = 512;

/// What Pennon itself puts into OpenFeature's flag metadata.
const RESERVED: [&str; 8] = [
    "config_version",
    "version",
    "flagSetId",
    "experiment",
    "detail",
    "on_stale",
    "disabled",
    "ignored",
];

/// Says why an entry cannot be in a flag's metadata, if it cannot.
pub fn metadata_error(name: &str, value: &Value) -> Option<String> {
    if RESERVED.contains(&name) {
        return Some(format!(
            "the name {name:?} is reserved for Pennon's own metadata; choose another"
        ));
    }
    if !(1..=NAME_LEN_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return Some(format!(
            "a name must have 1 to {NAME_LEN_MAX} bytes and no control characters"
        ));
    }
    match value {
        Value::String(text) if text.len() > TEXT_LEN_MAX => {
            Some(format!("a string must be at most {TEXT_LEN_MAX} bytes"))
        }
        Value::String(_) | Value::Number(_) | Value::Bool(_) => None,
        _ => Some(fault::wrong("a string, number or boolean", value)),
    }
}

pub(super) fn read(flag: &Fields<'_>, faults: &mut Faults) -> Metadata {
    let Some(value) = flag.optional("metadata") else {
        return Metadata::new();
    };
    let at = flag.at.key("metadata");
    let Some(entries) = value.as_object() else {
        faults.push(&at, fault::wrong("an object", value));
        return Metadata::new();
    };
    fault::check_count(entries.len(), METADATA_ENTRIES_MAX, "entries", &at, faults);
    for (name, value) in entries {
        if let Some(message) = metadata_error(name, value) {
            faults.push(&at.key(name), message);
        }
    }
    entries.clone()
}
