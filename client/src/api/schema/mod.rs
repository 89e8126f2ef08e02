//! JSON Schemas of the API types (feature `schema`).
//!
//! The submodules describe JSON that does not pass through a serde type of this crate: stored values and some request
//! bodies, whose parsers report every error with its position, and the states and traces that the evaluator renders.

#![allow(dead_code, reason = "these types exist for their schemas")]

mod requests;
mod states;
mod trace;
mod values;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema};
use serde_json::{Map, Value};

pub(super) use self::states::EvaluationState;
pub(super) use self::trace::Step;
pub(super) use self::values::Setting;

/// Returns every schema by name. References point to `#/components/schemas/`.
pub fn definitions() -> Map<String, Value> {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut generator = settings.into_generator();
    for register in [
        super::alerts::register,
        super::findings::register,
        super::cluster::register,
        super::delivery::register,
        super::evaluation::register,
        super::events::register,
        super::experiments::register,
        super::live::register,
        super::movers::register,
        super::preview::register,
        super::edits::register,
        super::import::register,
        super::descriptions::register,
        super::sync::register,
        super::usage::register,
        super::exposures::register,
        super::history::register,
        super::objects::register,
        super::problems::register,
        super::releases::register,
        super::requests::register,
        super::values::register,
        requests::register,
        states::register,
        trace::register,
        values::register,
    ] {
        register(&mut generator);
    }
    generator.subschema_for::<(super::Cluster, super::MemberChanged, super::List, History)>();
    generator.subschema_for::<(
        requests::ChangeSet,
        states::SnapshotAnswer,
        EvaluationAnswer,
    )>();
    generator.take_definitions(true)
}

/// A cluster-wide counter that increases with every write. 0 precedes the first write.
#[derive(JsonSchema)]
pub(super) struct Version(#[schemars(range(max = pennon_evaluator::Version::MAX.get()))] u64);

#[derive(JsonSchema)]
pub(super) struct Key(#[schemars(pattern("^[A-Za-z0-9._:/-]{1,256}$"))] String);

#[derive(JsonSchema)]
pub(super) struct Digest(#[schemars(pattern("^[0-9a-f]{32}$"))] String);

/// An object kind.
#[derive(JsonSchema)]
pub(super) struct Kind(String);

#[derive(JsonSchema)]
#[schemars(inline, extend("format" = "date-time"))]
pub(super) struct Time(String);

/// A page of changes or, with `?at=`, the object at that version.
#[derive(JsonSchema)]
#[serde(untagged)]
enum History {
    Page(super::HistoryPage),
    At(super::Object),
}

/// A probable mistake in a written value.
#[derive(JsonSchema)]
pub(super) struct Warning {
    code: String,
    /// A JSON pointer into the request body.
    pointer: String,
    message: String,
}

/// The result of evaluating one flag, with the version and freshness of the snapshot.
#[derive(JsonSchema)]
#[schemars(transform = with_snapshot)]
pub(super) struct EvaluationAnswer {
    #[serde(flatten)]
    evaluation: super::Evaluation,
}

#[derive(JsonSchema)]
#[schemars(transform = all_required)]
pub(super) struct FullDelivery {
    #[serde(flatten)]
    delivery: super::Delivery,
}

/// For compiled states, which have every field of their source except its import record and project, and for receipts.
fn all_required(schema: &mut Schema) {
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        fields.retain(|name, _| name != "imported" && name != "project");
        let optional = ["absent", "to_all", "polled", "relays", "remote_services"];
        let names = fields
            .keys()
            .filter(|name| !optional.contains(&name.as_str()))
            .cloned()
            .collect();
        schema.insert("required".into(), names);
    }
}

/// Removes `null` from the schema of an `Option` that is omitted when empty.
pub(super) fn not_null(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    if let Some(types) = schema.get_mut("type").filter(|types| types[1] == "null") {
        *types = types[0].take();
    }
    if let Some(choices) = schema
        .get_mut("anyOf")
        .filter(|choices| choices[1]["type"] == "null")
        && let Value::Object(inner) = choices[0].take()
    {
        schema.remove("anyOf");
        schema.extend(inner);
    }
}

/// Marks the fields that every single-flag evaluation has as required.
fn with_snapshot(schema: &mut Schema) {
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.extend(["snapshot_version".into(), "freshness".into()]);
    }
}

fn algorithms() -> Vec<&'static str> {
    pennon_evaluator::Scheme::ALL
        .iter()
        .map(|one| one.1)
        .collect()
}
