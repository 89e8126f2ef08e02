//! Sequences of vendor edits, local edits and imports. Every import is also checked to converge.

mod environments;
mod projects;
mod repeated;
mod sources;
mod visibility;
mod world;

use serde_json::{Value, json};

/// A LaunchDarkly file. Each flag is on and serves true, unless its fields say otherwise.
fn launchdarkly(flags: Value, segments: Value) -> Value {
    let complete = |objects: Value, defaults: Value| -> Value {
        let one = |(key, fields): (&String, &Value)| {
            let mut object = defaults.as_object().unwrap().clone();
            object.insert("key".into(), json!(key));
            object.extend(fields.as_object().unwrap().clone());
            (key.clone(), Value::from(object))
        };
        objects.as_object().unwrap().iter().map(one).collect()
    };
    let flag = json!({
        "on": true, "variations": [true, false], "offVariation": 1, "fallthrough": {"variation": 0}, "salt": "s",
        "clientSideAvailability": {"usingEnvironmentId": true, "usingMobileKey": true},
    });
    json!({"flags": complete(flags, flag), "segments": complete(segments, json!({"salt": "s"}))})
}

fn flags(flags: Value) -> Value {
    launchdarkly(flags, json!({}))
}

/// A flag that is true for the members of a segment.
fn for_segment(key: &str) -> Value {
    let clause = json!({"attribute": "segmentMatch", "op": "segmentMatch", "values": [key]});
    json!({"rules": [{"variation": 0, "clauses": [clause]}], "fallthrough": {"variation": 1}})
}

/// An Unleash file with the feature `f`, which is on for everyone unless its fields say otherwise.
fn unleash(fields: Value) -> Value {
    let mut feature = json!({"name": "f", "enabled": true, "strategies": [{"name": "default"}]});
    feature
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    json!({"version": 2, "features": [feature]})
}

/// The fields of an Unleash feature with one variant.
fn url(value: &str) -> Value {
    json!({"variants": [{"name": "url", "weight": 1000, "payload": {"type": "string", "value": value}}]})
}
