//! Turns everyday edits into change sets, for the CLI and the console alike. Pure.

pub(crate) mod describe;
pub(crate) mod draft;
pub(crate) mod effects;
pub(crate) mod ids;
pub(crate) mod merge;
pub(crate) mod promote;
mod rollout;

use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use serde_json::{Value, json};

/// The outcome of an edit.
#[derive(Default)]
pub(crate) struct Edited {
    /// New values. Null deletes the object.
    pub(crate) values: Vec<(ObjectId, Value)>,
    /// What the user should know.
    pub(crate) notes: Vec<String>,
}

/// An object's value, or null.
pub(crate) fn stored(view: &Machine, object: &ObjectId) -> Value {
    view.object(object)
        .and_then(|found| serde_json::from_str(&found.value).ok())
        .unwrap_or_default()
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The policy from which editing starts: disabled, so that a flag is targeted before anyone gets it.
pub(crate) fn initial_policy(flag: &Value) -> Value {
    json!({"enabled": false, "default": {"variant": flag["off_variant"]}})
}

/// Whether no subject gets past a rule.
pub(crate) fn is_catch_all(rule: &Value) -> bool {
    let experiment = &rule["serve"]["rollout"]["experiment"];
    list(&rule["when"]).is_empty()
        && experiment["layer"].is_null()
        && experiment["holdout"].is_null()
}

/// The segments that a policy or segment names.
pub(crate) fn segments_of(policy: &Value) -> impl Iterator<Item = &str> {
    let named = list(&policy["rules"]).iter().flat_map(|rule| {
        let clauses = list(&rule["when"])
            .iter()
            .filter(|clause| clause["op"] == "in_segment");
        clauses
            .flat_map(|clause| list(&clause["values"]))
            .chain([&rule["serve"]["rollout"]["experiment"]["holdout"]])
    });
    named.filter_map(Value::as_str)
}

/// The variant that a policy serves to everyone, if there is only one.
pub(crate) fn single_variant<'a>(flag: &'a Value, policy: &'a Value) -> Option<&'a str> {
    let off = flag["off_variant"].as_str();
    if policy["enabled"] == false {
        return off;
    }
    let serves = list(&policy["rules"])
        .iter()
        .map(|rule| &rule["serve"])
        .chain(list(&policy["targets"]))
        .chain([&policy["default"]]);
    let served = serves.flat_map(|serve| {
        rollout::ranges(serve)
            .into_iter()
            .map(|range| range.0)
            .chain(serve["rollout"]["if_missing"].as_str())
    });
    let mut served = served.chain(off.filter(|_| !list(&policy["prerequisites"]).is_empty()));
    served
        .next()
        .filter(|first| served.all(|other| other == *first))
}
