//! Unusual subjects give the same result through evaluate, explain and OFREP.

use pennon_evaluator::bucket;
use serde_json::{Value, json};

use crate::support::{Api, furnished, rollout, serving};

const PROD: &str = "/v1/environments/prod";
const POLICY: &str = "/v1/environments/prod/policies/a";

async fn variant(api: &Api, key: &str, attributes: Value) -> Value {
    let subject = json!({"subject_key": key, "attributes": attributes});
    let mut context = attributes;
    context["targetingKey"] = key.into();
    let ofrep = api
        .post(
            &format!("{PROD}/ofrep/v1/evaluate/flags/a"),
            json!({"context": context}),
        )
        .await
        .ok()
        .json;
    for route in ["evaluate", "explain"] {
        let native = api
            .post(&format!("{PROD}/{route}/a"), subject.clone())
            .await
            .ok()
            .json;
        assert_eq!(native["variant"], ofrep["variant"], "{route}");
    }
    ofrep["variant"].clone()
}

async fn split_by(api: &Api, by: &str, weights: &[(&str, u32)]) {
    let mut serve = rollout(weights);
    serve["rollout"]["bucket_by"] = by.into();
    api.replace(POLICY, json!({"enabled": true, "default": serve}))
        .await
        .ok();
}

async fn on_when(api: &Api, attribute: &str, op: &str, value: Value) {
    let mut policy = serving("off");
    let when = json!([{"attribute": attribute, "op": op, "values": [value]}]);
    policy["rules"] = json!([{"when": when, "serve": {"variant": "on"}}]);
    api.replace(POLICY, policy).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_missing_bucketing_key_gets_off_unless_off_has_no_weight() {
    let (node, api) = furnished().await;
    for (weights, expected) in [
        ([("off", 100), ("on", 0)], "off"),
        ([("off", 99), ("on", 1)], "off"),
        ([("on", 100), ("off", 0)], "on"),
    ] {
        for by in ["org", "subject_key"] {
            split_by(&api, by, &weights).await;
            assert_eq!(variant(&api, "", json!({})).await, expected, "{weights:?}");
        }
        // Clients of 51d35dc serve the last entry.
        let state = api.get(&format!("{PROD}/states/a")).await.ok().json;
        assert_eq!(
            state["default"]["rollout"]["weights"][2],
            json!({"variant": expected, "weight": 0})
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn large_integers_are_bucketed_by_their_digits_and_stay_numbers() {
    let (node, api) = furnished().await;
    split_by(&api, "id", &[("on", 1), ("off", 1)]).await;
    let ids = (0..20).map(|n| json!(1_234_567_890_123_456_789_u64 + n));
    for id in ids.chain([json!(u64::MAX), json!(i64::MIN), json!((1_u64 << 53) + 1)]) {
        let expected = ["on", "off"][bucket("a", &id.to_string(), 2) as usize];
        assert_eq!(
            variant(&api, "u", json!({"id": id})).await,
            expected,
            "{id}"
        );
    }
    on_when(&api, "id", "gt", json!(5)).await;
    assert_eq!(variant(&api, "u", json!({"id": u64::MAX})).await, "on");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn nested_objects_resolve_by_dotted_name() {
    let (node, api) = furnished().await;
    on_when(&api, "org.plan", "in", json!("pro")).await;
    for (attributes, expected) in [
        (json!({"org": {"plan": "pro"}}), "on"),
        (json!({"org": {"plan": "free"}}), "off"),
        (json!({"org.plan": "free", "org": {"plan": "pro"}}), "off"),
        (json!({"org": {"plan": "pro"}, "org.plan": "free"}), "off"),
    ] {
        assert_eq!(variant(&api, "u", attributes).await, expected);
    }
    // What an SDK adds to every context must not fail the evaluation.
    let device: serde_json::Map<_, _> = (0..300).map(|n| (n.to_string(), json!(n))).collect();
    let context = json!({"org": {"plan": "pro", "seats": [{"id": 1}]}, "device": device});
    let ofrep = api
        .post(
            &format!("{PROD}/ofrep/v1/evaluate/flags/a"),
            json!({"context": context}),
        )
        .await;
    assert_eq!(ofrep.ok().json["variant"], "on");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn targeting_key_names_the_subject_key() {
    let (node, api) = furnished().await;
    on_when(&api, "targetingKey", "in", json!("alice")).await;
    assert_eq!(variant(&api, "alice", json!({})).await, "on");
    assert_eq!(variant(&api, "bob", json!({})).await, "off");
    let explicit = json!({"subject_key": "bob", "attributes": {"targetingKey": "alice"}});
    assert_eq!(
        api.post(&format!("{PROD}/evaluate/a"), explicit).await.json["variant"],
        "on"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn ofrep_serves_one_kind_of_number_per_flag() {
    let (node, api) = furnished().await;
    for (key, on, expected) in [
        ("rate", json!(0.5), "0.0"),
        ("scale", json!(2.0), "0.0"),
        ("rows", json!(2), "0"),
    ] {
        let config =
            json!({"type": "number", "variants": {"on": on, "off": 0}, "off_variant": "off"});
        api.create(&format!("/v1/flags/{key}"), config).await;
        api.create(&format!("{PROD}/policies/{key}"), serving("off"))
            .await;
        let one = api
            .post(&format!("{PROD}/ofrep/v1/evaluate/flags/{key}"), json!({}))
            .await
            .json;
        assert_eq!(one["value"].to_string(), expected);
        let all = api
            .post(&format!("{PROD}/ofrep/v1/evaluate/flags"), json!({}))
            .await
            .json;
        assert!(all["flags"].as_array().unwrap().contains(&one));
    }
    node.shutdown().await;
}
