//! The conformance kit's host values that are plain JSON, through `evaluate` and OFREP.

use pennon_evaluator::bucket;
use serde_json::{Value, json};

use crate::support::{Api, furnished, rollout, serving};

const PROD: &str = "/v1/environments/prod";
const POLICY: &str = "/v1/environments/prod/policies/a";

fn vectors(list: &str) -> Vec<Value> {
    let kit = include_str!("../../../client/conformance/host-values.json");
    let kit: Value = serde_json::from_str(kit).unwrap();
    let all = kit[list].as_array().unwrap().iter();
    let plain = all.filter(|vector| !vector["value"].to_string().contains("{\"$"));
    let plain = Vec::from_iter(plain.cloned());
    assert!(plain.len() > 10, "{list}");
    plain
}

/// The variant of flag `a` and the ignored names, on which all routes must agree.
async fn evaluate(api: &Api, key: &Value, attributes: &Value) -> (Value, Vec<String>) {
    let mut context = attributes.clone();
    context["targetingKey"] = key.clone();
    let context = json!({"context": context});
    let subject = json!({"subject_key": key, "attributes": attributes});
    let post = async |route: &str, body: &Value| {
        let reply = api.post(&format!("{PROD}/{route}"), body.clone()).await;
        reply.ok().json
    };
    let native = post("evaluate/a", &subject).await;
    let explained = post("explain/a", &subject).await;
    let list = post("evaluate", &subject).await;
    let ofrep = post("ofrep/v1/evaluate/flags/a", &context).await;
    let bulk = post("ofrep/v1/evaluate/flags", &context).await;
    for other in [&explained, &list["items"][0], &ofrep, &bulk["flags"][0]] {
        assert_eq!(other["variant"], native["variant"], "{subject}");
    }
    for other in [&explained, &list] {
        assert_eq!(other["ignored"], native["ignored"], "{subject}");
    }
    let ignored: Vec<String> =
        serde_json::from_value(native["ignored"].clone()).unwrap_or_default();
    for other in [&ofrep, &bulk] {
        let names = other["metadata"]["ignored"].as_str().unwrap_or_default();
        assert_eq!(
            names.replace("targetingKey", "subject_key"),
            ignored.join(", ")
        );
    }
    (native["variant"].clone(), ignored)
}

async fn on_when(api: &Api, clauses: Vec<Value>) {
    let mut policy = serving("off");
    policy["rules"] = json!([{"when": clauses, "serve": {"variant": "on"}}]);
    api.replace(POLICY, policy).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_key_becomes_its_text_or_is_reported() {
    let (node, api) = furnished().await;
    for vector in vectors("keys") {
        on_when(
            &api,
            vec![json!({"attribute": "subject_key", "op": "in", "values": [vector["key"]]})],
        )
        .await;
        let (variant, ignored) = evaluate(&api, &vector["value"], &json!({})).await;
        assert_eq!(variant, "on", "{vector}");
        assert_eq!(ignored.is_empty(), vector["usable"] == true, "{vector}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn attributes_keep_their_usable_parts_and_the_rest_is_reported() {
    let (node, api) = furnished().await;
    for vector in vectors("attributes") {
        let mut clauses = Vec::new();
        for (name, value) in vector["attributes"].as_object().unwrap() {
            clauses.push(json!({"attribute": name, "op": "exists"}));
            for item in value.as_array().cloned().unwrap_or(vec![value.clone()]) {
                // Clauses compare floats, and reject an integer that would be rounded.
                let item = item.as_f64().map_or(item, Value::from);
                clauses.push(json!({"attribute": name, "op": "in", "values": [item]}));
            }
        }
        on_when(&api, clauses).await;
        let (variant, ignored) = evaluate(&api, &json!("ada"), &vector["value"]).await;
        assert_eq!(variant, "on", "{vector}");
        assert_eq!(json!(ignored), vector["ignored"], "{vector}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_numeric_key_is_bucketed_by_its_digits() {
    let (node, api) = furnished().await;
    let half = rollout(&[("on", 1), ("off", 1)]);
    api.replace(POLICY, json!({"enabled": true, "default": half}))
        .await
        .ok();
    for key in u64::MAX - 7..=u64::MAX {
        let expected = ["on", "off"][bucket("a", &key.to_string(), 2) as usize];
        assert_eq!(evaluate(&api, &json!(key), &json!({})).await.0, expected);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_unpaired_surrogate_is_the_replacement_character() {
    let (node, api) = furnished().await;
    let expected = "\u{fffd}😀\\ud83d\u{fffd}";
    on_when(
        &api,
        vec![json!({"attribute": "name", "op": "in", "values": [expected]})],
    )
    .await;
    let attributes = r#"{"name": "\uD83D\ud83d\ude00\\ud83d\ude00"}"#;
    for (route, body) in [
        (
            "evaluate/a",
            format!(r#"{{"subject_key": "u", "attributes": {attributes}}}"#),
        ),
        (
            "ofrep/v1/evaluate/flags/a",
            format!(r#"{{"context": {attributes}}}"#),
        ),
    ] {
        let headers = [("content-type", "application/json")];
        let reply = api
            .raw("POST", &format!("{PROD}/{route}"), &headers, body)
            .await;
        assert_eq!(reply.ok().json["variant"], "on", "{route}");
    }
    node.shutdown().await;
}
