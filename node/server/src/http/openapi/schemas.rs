//! The schemas of the API types, completed from the tables of object kinds and errors.

use std::collections::BTreeSet;

use pennon_client::api;
use pennon_editing::kinds::KINDS;
use pennon_raft_store::command::Kind;
use serde_json::{Map, Value, json};

use crate::http::framework::problem::Slug;

const COMPONENTS: &str = "#/components/schemas/";

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{COMPONENTS}{name}") })
}

/// Every schema, by name.
pub(super) fn all() -> Value {
    let mut definitions = api::schema::definitions();
    let mut settings = schemars::generate::SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    for generate in KINDS.iter().filter_map(|spec| spec.generate) {
        generate(&mut generator);
    }
    definitions.extend(generator.take_definitions(true));
    for schema in definitions.values_mut() {
        visit(schema, &mut simplify);
    }
    let mut all = Value::Object(definitions);
    all["OpenApi"] = json!({ "type": "object", "additionalProperties": true });
    all["OpenApi"]["required"] = json!(["openapi", "info", "paths", "components"]);

    all["RelayMessage"] = json!({ "type": "object", "additionalProperties": true });

    all["Kind"]["enum"] = json!(Kind::ALL.map(Kind::as_str));
    for spec in &KINDS {
        let [object, list] = ["Object", "List"].map(|suffix| spec.title() + suffix);
        all[&object] = all["Object"].clone();
        all[&object]["properties"]["value"] = reference(spec.schema);
        // The key of a watermark is an event name, which can be any text. That of a record has spaces.
        if !matches!(spec.kind, Kind::Watermark | Kind::AppliedFile) {
            all[&object]["properties"]["key"] = reference("Key");
        }
        all[&list] = all["List"].clone();
        all[&list]["properties"]["items"]["items"] = reference(&object);
    }

    all["PendingWritten"]["properties"]["change"] = reference("PendingChange");

    // Generated clients name these schemas, in which every field of a setting is present.
    let complete = ["Limits", "Retention"].map(|setting| {
        let (name, mut schema) = (format!("All{setting}"), all[setting].clone());
        let fields = all[setting]["properties"].as_object().into_iter();
        schema["required"] = fields.flat_map(Map::keys).cloned().collect();
        all[&name] = schema;
        reference(&name)
    });
    for field in ["effective", "default", "greatest"] {
        let schema = &mut all["EffectiveSetting"]["properties"][field];
        *schema = json!({ "anyOf": complete, "description": schema["description"] });
    }

    let types = Slug::all().map(|slug| format!("/problems/{}", slug.as_str()));
    all["Problem"]["properties"]["type"]["enum"] = types.collect();
    let base = merged(&all["OpenFeatureError"], &all["Problem"]);
    for name in Slug::all().map(Slug::schema).collect::<BTreeSet<_>>() {
        all[name] = match name {
            "Problem" => {
                let optional = merged(&all["NotFoundProblem"], &all["ForbiddenProblem"]);
                merged(&optional, &base)
            }
            _ => merged(&base, &all[name]),
        };
    }
    all
}

/// Removes the keywords that mislead client generators.
fn simplify(schema: &mut Map<String, Value>) {
    // serde's defaults are a tolerance of the Rust client, not a part of the API.
    schema.shift_remove("default");
    if schema
        .get("format")
        .is_some_and(|format| format != "date-time")
    {
        schema.shift_remove("format");
    }
}

/// `schema` with the properties of `base` added.
fn merged(base: &Value, schema: &Value) -> Value {
    let properties = [base, schema].map(|part| part["properties"].as_object().cloned());
    let required = [base, schema].map(|part| part["required"].as_array().cloned());
    let mut merged = schema.clone();
    merged["properties"] = properties.into_iter().flatten().flatten().collect();
    merged["required"] = required.into_iter().flatten().flatten().collect();
    merged
}

/// Calls `edit` on a schema and its subschemas. `true` becomes `{}`, which more tools accept.
fn visit(schema: &mut Value, edit: &mut impl FnMut(&mut Map<String, Value>)) {
    if *schema == true {
        *schema = json!({});
    }
    let Value::Object(schema) = schema else {
        return;
    };
    edit(schema);
    for (keyword, inner) in schema {
        match (keyword.as_str(), inner) {
            ("properties" | "$defs", Value::Object(named)) => {
                named.values_mut().for_each(|one| visit(one, edit))
            }
            ("anyOf" | "oneOf", Value::Array(choices)) => {
                choices.iter_mut().for_each(|one| visit(one, edit))
            }
            ("items", items) => visit(items, edit),
            _ => {}
        }
    }
}

/// The schemas that `root` refers to, directly or not.
pub(super) fn used_by(root: &Value, all: &Value) -> Value {
    let (mut names, mut pending) = (BTreeSet::new(), vec![root]);
    while let Some(value) = pending.pop() {
        match value {
            Value::Object(fields) => pending.extend(fields.values()),
            Value::Array(items) => pending.extend(items),
            Value::String(text) => {
                let new = text
                    .strip_prefix(COMPONENTS)
                    .filter(|name| names.insert(*name));
                pending.extend(new.map(|name| &all[name]));
            }
            _ => {}
        }
    }
    names
        .into_iter()
        .filter_map(|name| Some((name, all.get(name)?.clone())))
        .collect()
}

/// A standalone JSON Schema for editors: of an exported kind, or of `change-set`. Like the API, it rejects unknown fields.
pub fn json_schema(name: &str) -> Option<Value> {
    let title = match name {
        "change-set" => "ChangeSet",
        _ => {
            KINDS
                .iter()
                .find(|spec| spec.exported && spec.name() == name)?
                .schema
        }
    };
    let all = all();
    let mut root = all.get(title)?.clone();
    let allow_export = |schema: &mut Value| {
        if let Some(fields) = schema.get_mut("properties") {
            fields["exported_version"] = reference("Version");
            fields["$schema"] = json!({"type": "string"});
        }
    };
    allow_export(&mut root);
    for choice in root
        .get_mut("anyOf")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        *choice = all[choice["$ref"].as_str()?.strip_prefix(COMPONENTS)?].clone();
        allow_export(choice);
    }
    root["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    root["title"] = title.into();
    root["$defs"] = used_by(&root, &all);
    visit(&mut root, &mut |schema| {
        if let Some(Value::String(target)) = schema.get_mut("$ref") {
            *target = target.replace(COMPONENTS, "#/$defs/");
        }
        if let Some(Value::Object(fields)) = schema.get_mut("properties") {
            fields.retain(|_, field| field["readOnly"] != true);
            schema.insert("additionalProperties".into(), false.into());
        }
    });
    Some(root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effective_settings_keep_their_released_schema_names() {
        let used = used_by(&reference("EffectiveSetting"), &all());
        for name in ["AllLimits", "AllRetention"] {
            let fields: Vec<_> = used[name]["properties"]
                .as_object()
                .unwrap()
                .keys()
                .collect();
            assert_eq!(used[name]["required"], json!(fields));
        }
    }

    #[test]
    fn editor_schemas_accept_exported_files_and_reject_unknown_fields() {
        for (name, mut value) in [
            (
                "flag",
                json!({"type": "number", "variants": {"a": 1}, "off_variant": "a"}),
            ),
            (
                "policy",
                json!({"enabled": true, "default": {"variant": "a"}}),
            ),
            (
                "segment",
                json!({"rules": [{"when": [], "rollout": {"share": 1, "of": 9}}]}),
            ),
            ("environment", json!({})),
            ("application", json!({"tags": ["web"]})),
            ("setting", json!({"days": 7})),
        ] {
            let schema = jsonschema::validator_for(&json_schema(name).unwrap()).unwrap();
            value["exported_version"] = 7.into();
            value["$schema"] = "schema.json".into();
            assert!(schema.is_valid(&value), "{name}");
            value["typo"] = 7.into();
            assert!(!schema.is_valid(&value), "{name}");
        }
        let changes = json_schema("change-set").unwrap();
        let delete = |kind| json!([{"op": "delete", "kind": kind, "key": "a"}]);
        assert!(jsonschema::is_valid(&changes, &delete("flag")));
        assert!(!jsonschema::is_valid(&changes, &delete("flog")));
        assert_eq!(json_schema("token"), None);
    }
}
