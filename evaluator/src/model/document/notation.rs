//! Documents to and from JSON, without disturbing how their authors wrote them.
//!
//! Approvals, undo and `apply` compare JSON values, so `"negate": false` or `"rules": []` must survive an edit of
//! another part.

use std::collections::HashMap;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use super::{Clause, Flag, Policy, Rollout, Rule, Segment, Serve, parse};
use crate::model::fault::{self, At, Fault, Faults};
use crate::model::policy::{Layer, Op};
use crate::operators::scheme::Scheme;

/// A value that users write as JSON.
pub trait Document: Serialize + Sized {
    /// Reads it from a JSON value.
    ///
    /// # Errors
    /// Every invalid field, each with its JSON pointer.
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>>;

    /// Reads it from JSON text.
    ///
    /// # Errors
    /// As [`Document::from_json`], and invalid JSON.
    fn parse(json: &str) -> Result<Self, Vec<Fault>> {
        Self::from_json(&fault::parse(json)?)
    }

    /// Reads a flag, policy or segment that a node has stored. The node may be newer, so unknown fields are skipped;
    /// [`Document::to_json_like`] keeps them. Never use it to validate input.
    fn from_stored(value: &Value) -> Result<Self, Vec<Fault>> {
        Self::from_json(value)
    }

    /// As [`Document::from_stored`], from JSON text.
    fn parse_stored(json: &str) -> Result<Self, Vec<Fault>> {
        Self::from_stored(&fault::parse(json)?)
    }

    /// Writes it, omitting the fields that have their defaults.
    fn to_json(&self) -> Value {
        json!(self)
    }

    /// Writes it, keeping the notation of `written` wherever that means the same.
    fn to_json_like(&self, written: &Value) -> Value {
        in_notation_of(self, written)
    }
}

fn in_notation_of<D: Document>(document: &D, written: &Value) -> Value {
    let mut after = document.to_json();
    let Ok(before) = D::from_stored(written).map(|before| before.to_json()) else {
        return after;
    };
    // A list that lost its last item stays, for programs that read it.
    for (name, value) in before.as_object().into_iter().flatten() {
        if value.is_array() && after.get(name).is_none() {
            after[name] = json!([]);
        }
    }
    overlay(written, &before, after)
}

impl Document for Flag {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_flag(None, value, faults))
    }

    fn from_stored(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_flag(None, value, faults.skipping_unknown_fields()))
    }

    fn to_json_like(&self, written: &Value) -> Value {
        let mut value = in_notation_of(self, written);
        // A write that omits this field keeps the stored value.
        if written["server_only"] == true && !self.server_only {
            value["server_only"] = false.into();
        }
        value
    }
}

impl Document for Policy {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_policy(value, faults))
    }

    fn from_stored(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_policy(value, faults.skipping_unknown_fields()))
    }
}

impl Document for Rule {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_rule(value, &At::ROOT, faults))
    }
}

impl Document for Clause {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_clause(value, &At::ROOT, faults))
    }
}

impl Document for Serve {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_serve(value, &At::ROOT, faults))
    }
}

impl Document for Segment {
    fn from_json(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_segment(value, faults))
    }

    fn from_stored(value: &Value) -> Result<Self, Vec<Fault>> {
        Faults::collect(|faults| parse::read_segment(value, faults.skipping_unknown_fields()))
    }
}

/// Whether the policy in this text is enabled, without reading the rest of it.
pub fn is_enabled(policy: &str) -> Option<bool> {
    #[derive(Deserialize)]
    struct Switch {
        enabled: bool,
    }
    Some(serde_json::from_str::<Switch>(policy).ok()?.enabled)
}

/// The policy in this text, enabled or disabled. Nothing is validated, so that a kill switch cannot fail here.
pub fn with_enabled(policy: &str, enabled: bool) -> String {
    let mut fields: serde_json::Map<_, _> = serde_json::from_str(policy).unwrap_or_default();
    fields.insert("enabled".into(), enabled.into());
    Value::from(fields).to_string()
}

/// A quick test of a policy's or segment's text. If it is false, there is no rollout and no prerequisite.
pub fn may_split_or_depend(json: &str) -> bool {
    json.contains("\"rollout\"") || json.contains("\"flag\"")
}

/// Applies the change from `before` to `after` onto `written`, which is another notation of `before`.
fn overlay(written: &Value, before: &Value, after: Value) -> Value {
    match (written, before, after) {
        (_, _, after) if *before == after => written.clone(),
        (Value::Object(fields), Value::Object(old), Value::Object(new)) => {
            let mut fields = fields.clone();
            fields.retain(|name, _| new.contains_key(name) || !old.contains_key(name));
            for (name, value) in new {
                if old.get(&name) != Some(&value) {
                    let value = overlay(&written[&name], &before[&name], value);
                    fields.insert(name, value);
                }
            }
            fields.into()
        }
        (Value::Array(items), Value::Array(old), Value::Array(new)) if items != old => {
            // An item that only moved keeps its notation. In a list of the same length, so does one that was edited.
            let notations: HashMap<&Value, &Value> = old.iter().zip(items).collect();
            let is_same_length = old.len() == new.len() && items.len() == new.len();
            let item = |(at, item): (usize, Value)| match notations.get(&item) {
                _ if is_same_length && old[at] == item => items[at].clone(),
                Some(&kept) => kept.clone(),
                None if is_same_length => overlay(&items[at], &old[at], item),
                None => item,
            };
            new.into_iter().enumerate().map(item).collect()
        }
        (_, _, after) => after,
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) fn one_or_many<S: Serializer>(names: &[String], to: S) -> Result<S::Ok, S::Error> {
    match names {
        [only] => only.serialize(to),
        _ => names.serialize(to),
    }
}

pub(super) fn algorithm<S: Serializer>(scheme: &Scheme, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(scheme.as_str())
}

impl Serialize for Op {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.as_str())
    }
}

impl Serialize for Rollout {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut fields = json!(self.bucketing);
        fields["weights"] = json!(self.weights);
        if let Some(variant) = &self.if_missing {
            fields["if_missing"] = json!(variant);
        }
        if let Some(experiment) = &self.experiment {
            fields["experiment"] = json!(experiment);
            if !self.breakdowns.is_empty() {
                fields["experiment"]["breakdowns"] = json!(self.breakdowns);
            }
        }
        fields.serialize(to)
    }
}

impl Serialize for Layer {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        json!({"key": self.key, "range": [self.start, self.end]}).serialize(to)
    }
}
