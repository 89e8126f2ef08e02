//! Decides whether an application would get the logged value from Pennon.

use std::borrow::Cow;

use pennon_evaluator::{Reason, Snapshot, ValueRef};
use pennon_import::Vendor;
use pennon_import::context::flag_key;
use serde_json::{Map, Value, json};

use super::entry::Entry;

/// Ends the key of the flag that holds an Unleash feature's variants.
const VARIANT_SUFFIX: &str = "/variant";

pub(super) struct Comparer {
    pub(super) snapshot: Snapshot,
    pub(super) vendor: Option<Vendor>,
    pub(super) prefix: String,
    /// The time of lines that have none, in Unix milliseconds.
    pub(super) now_ms: u64,
}

/// One flag's result on both sides.
pub(super) struct Comparison<'a> {
    pub(super) comparer: &'a Comparer,
    /// The flag's key in Pennon.
    pub(super) key: String,
    pub(super) logged: Cow<'a, Value>,
    /// What the application would get: Pennon's value, or else the default in the code.
    pub(super) served: Value,
    /// Whether `served` is the default in the code.
    pub(super) is_default: bool,
}

impl Comparison<'_> {
    pub(super) fn differs(&self) -> bool {
        !is_same(&self.logged, &self.served)
    }
}

impl Comparer {
    pub(super) fn compare<'a>(&'a self, entry: &'a Entry<'_>) -> Comparison<'a> {
        let mut key = match self.vendor {
            Some(vendor) => flag_key(vendor, &entry.flag),
            None => entry.flag.to_string(),
        };
        key.insert_str(0, &self.prefix);
        let logged = Cow::Borrowed(&entry.value);
        match (self.vendor, &entry.value) {
            (Some(Vendor::Unleash), Value::Object(variant)) => self.variant(&key, entry, variant),
            // `isEnabled` is false for an unknown feature.
            (Some(Vendor::Unleash), _) if entry.default.is_null() => {
                self.evaluate(key, entry, logged, || false.into())
            }
            _ => self.evaluate(key, entry, logged, || entry.default.clone()),
        }
    }

    /// Compares the result of Unleash's `getVariant`, which is about both flags of a feature.
    fn variant<'a>(
        &'a self,
        key: &str,
        entry: &Entry<'_>,
        variant: &'a Map<String, Value>,
    ) -> Comparison<'a> {
        let feature = key.strip_suffix(VARIANT_SUFFIX).unwrap_or(key);
        let is_enabled = ["feature_enabled", "featureEnabled"]
            .into_iter()
            .find_map(|name| variant.get(name).filter(|value| value.is_boolean()));
        if let Some(logged) = is_enabled.map(Cow::Borrowed) {
            let enabled = self.evaluate(feature.to_owned(), entry, logged, || false.into());
            if enabled.differs() {
                return enabled;
            }
        }
        let key = format!("{feature}{VARIANT_SUFFIX}");
        let logged = Cow::Owned(imported_form(variant));
        let disabled = || json!({"name": "disabled", "enabled": false});
        let mut comparison = self.evaluate(key, entry, logged, disabled);
        // A feature without variants has no second flag, and none is missing.
        if comparison.is_default && !comparison.differs() {
            comparison.key = feature.to_owned();
        }
        comparison
    }

    fn evaluate<'a>(
        &'a self,
        key: String,
        entry: &Entry<'_>,
        logged: Cow<'a, Value>,
        default: impl FnOnce() -> Value,
    ) -> Comparison<'a> {
        let decision = self.snapshot.decide(&key, &entry.subject);
        let value = self.snapshot.value_of(decision).map(ValueRef::to_json);
        let value = value.filter(|value| !value.is_null());
        Comparison {
            comparer: self,
            key,
            logged,
            is_default: value.is_none(),
            served: value.unwrap_or_else(default),
        }
    }

    /// Whether the flag exists and is not archived.
    pub(super) fn is_active(&self, key: &str) -> bool {
        self.snapshot.decide(key, &Default::default()).reason() != Reason::FlagNotFound
    }
}

/// Keeps the fields that an imported variant has. SDKs add others, such as `weight`, and write a missing payload as
/// null, as `{}` or with empty fields.
fn imported_form(variant: &Map<String, Value>) -> Value {
    let name = variant.get("name").cloned().unwrap_or_default();
    let enabled = variant.get("enabled").cloned();
    let enabled = enabled.unwrap_or_else(|| (name != "disabled").into());
    let mut form = json!({"name": name, "enabled": enabled});
    let is_set = |field: &Value| !field.is_null() && field != "";
    let payload = variant.get("payload").filter(|payload| match payload {
        Value::Object(fields) => fields.values().any(is_set),
        other => is_set(other),
    });
    if let Some(payload) = payload {
        form["payload"] = payload.clone();
    }
    form
}

/// Equality in which 1 is 1.0, because SDKs convert between them. The order of fields does not matter.
pub(super) fn is_same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) if left.is_f64() || right.is_f64() => {
            left.as_f64() == right.as_f64()
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(a, b)| is_same(a, b))
        }
        (Value::Object(left), Value::Object(right)) => {
            let is_shared = |name: &String, a| right.get(name).is_some_and(|b| is_same(a, b));
            left.len() == right.len() && left.iter().all(|(name, a)| is_shared(name, a))
        }
        _ => left == right,
    }
}
