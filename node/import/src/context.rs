//! Maps a vendor's evaluation context to the OpenFeature context that the imported rules expect.
//!
//! Applications do the same in their own code; `docs/guides/migration` shows how.

use pennon_evaluator::{NOW, TARGETING_KEY};
use serde_json::{Map, Value};

use super::Vendor;

type Context = Map<String, Value>;

/// A context that the vendor's SDK would not accept either.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContextError {
    #[error("the context has no \"key\"; omit --from if it is an OpenFeature context")]
    NoKey,
    #[error("the context's \"kind\" must be a string")]
    Kind,
    #[error("the context has a \"targetingKey\"; omit --from if it is an OpenFeature context")]
    TargetingKey,
}

pub fn to_openfeature(vendor: Vendor, context: Context) -> Result<Context, ContextError> {
    match vendor {
        Vendor::Launchdarkly => launchdarkly(context),
        Vendor::Unleash => unleash(context),
        Vendor::Flagd => Ok(context),
    }
}

/// The key under which a vendor's flag is imported, without any prefix.
pub fn flag_key(vendor: Vendor, name: &str) -> String {
    match vendor {
        Vendor::Unleash => super::unleash::key(name),
        Vendor::Launchdarkly | Vendor::Flagd => name.to_owned(),
    }
}

/// The user's attributes are at the top, and every other kind is nested under its name.
fn launchdarkly(mut context: Context) -> Result<Context, ContextError> {
    let kinds: Vec<(String, Value)> = match context.shift_remove("kind") {
        Some(Value::String(kind)) if kind == "multi" => context.into_iter().collect(),
        Some(Value::String(kind)) => vec![(kind, context.into())],
        // The user object of SDKs from before contexts.
        None | Some(Value::Null) => {
            flatten(&mut context, "custom");
            vec![("user".into(), context.into())]
        }
        Some(_) => return Err(ContextError::Kind),
    };
    if kinds.is_empty() {
        return Err(ContextError::NoKey);
    }
    let names: Value = kinds.iter().map(|(kind, _)| kind.as_str()).collect();
    let mut mapped = Context::new();
    let mut others = Vec::new();
    for (kind, attributes) in kinds {
        let Value::Object(mut attributes) = attributes else {
            return Err(ContextError::NoKey);
        };
        if !attributes.get("key").is_some_and(Value::is_string) {
            return Err(ContextError::NoKey);
        }
        attributes.remove("_meta");
        if attributes.get("anonymous").is_none_or(Value::is_null) {
            attributes.insert("anonymous".into(), false.into());
        }
        if kind == "user" {
            mapped = attributes;
        } else {
            others.push((kind, attributes.into()));
        }
    }
    rename(&mut mapped, "key", TARGETING_KEY);
    mapped.extend(others);
    mapped.insert("kind".into(), names);
    Ok(mapped)
}

fn unleash(mut context: Context) -> Result<Context, ContextError> {
    if context.contains_key(TARGETING_KEY) && !context.contains_key("userId") {
        return Err(ContextError::TargetingKey);
    }
    flatten(&mut context, "properties");
    // Unleash's SDKs turn a numeric ID into text.
    if let Some(id @ Value::Number(_)) = context.get_mut("userId") {
        *id = id.to_string().into();
    }
    rename(&mut context, "userId", TARGETING_KEY);
    rename(&mut context, "currentTime", NOW);
    Ok(context)
}

/// Moves the fields of a nested object to the top. A field that is set there wins.
fn flatten(context: &mut Context, name: &str) {
    let Some(Value::Object(nested)) = context.remove(name) else {
        return;
    };
    for (name, value) in nested {
        let field = context.entry(name).or_insert(Value::Null);
        if field.is_null() {
            *field = value;
        }
    }
}

fn rename(context: &mut Context, from: &str, to: &str) {
    if let Some(value) = context.remove(from) {
        context.insert(to.into(), value);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mapped(vendor: Vendor, context: &Value) -> Result<Value, ContextError> {
        to_openfeature(vendor, context.as_object().unwrap().clone()).map(Value::Object)
    }

    #[test]
    fn launchdarkly_contexts() {
        for (context, expected) in [
            (
                json!({"kind": "user", "key": "u", "address": {"city": "Bonn"}, "_meta": {"privateAttributes": ["a"]}}),
                json!({"targetingKey": "u", "address": {"city": "Bonn"}, "anonymous": false, "kind": ["user"]}),
            ),
            (
                json!({"kind": "org", "key": "o", "anonymous": true}),
                json!({"org": {"key": "o", "anonymous": true}, "kind": ["org"]}),
            ),
            (
                json!({"kind": "multi", "org": {"key": "o"}, "user": {"key": "u", "plan": "pro"}}),
                json!({"targetingKey": "u", "plan": "pro", "anonymous": false,
                    "org": {"key": "o", "anonymous": false}, "kind": ["org", "user"]}),
            ),
            (
                json!({"key": "u", "email": "a@b.c", "custom": {"seats": 3, "key": "other"}}),
                json!({"targetingKey": "u", "email": "a@b.c", "seats": 3, "anonymous": false, "kind": ["user"]}),
            ),
        ] {
            assert_eq!(mapped(Vendor::Launchdarkly, &context), Ok(expected));
        }
    }

    #[test]
    fn unleash_contexts() {
        for (context, expected) in [
            (
                json!({"userId": 42, "appName": "shop", "currentTime": "2026-01-01T00:00:00Z"}),
                json!({"targetingKey": "42", "appName": "shop", "$now": "2026-01-01T00:00:00Z"}),
            ),
            (
                json!({"sessionId": "s", "plan": "pro", "tier": null, "properties": {"plan": "free", "tier": "1"}}),
                json!({"sessionId": "s", "plan": "pro", "tier": "1"}),
            ),
        ] {
            assert_eq!(mapped(Vendor::Unleash, &context), Ok(expected));
        }
    }

    #[test]
    fn contexts_of_another_format_are_refused() {
        use Vendor::{Launchdarkly, Unleash};
        for (vendor, context, error) in [
            (
                Launchdarkly,
                json!({"targetingKey": "u"}),
                ContextError::NoKey,
            ),
            (Launchdarkly, json!({"kind": "multi"}), ContextError::NoKey),
            (
                Launchdarkly,
                json!({"kind": "multi", "org": "o"}),
                ContextError::NoKey,
            ),
            (
                Launchdarkly,
                json!({"kind": 1, "key": "u"}),
                ContextError::Kind,
            ),
            (
                Unleash,
                json!({"targetingKey": "u"}),
                ContextError::TargetingKey,
            ),
        ] {
            assert_eq!(mapped(vendor, &context), Err(error), "{context}");
        }
    }
}
