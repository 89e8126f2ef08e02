//! The contract of a flag's values, the manifest, and `$host` on a node.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{furnished, serving};

const PROD: &str = "/v1/environments/prod";

fn pool(size: Value, schema: Value) -> Value {
    json!({"type": "object", "variants": {"std": {"size": size}}, "off_variant": "std", "schema": schema})
}

#[tokio::test(start_paused = true)]
async fn every_path_refuses_a_value_that_violates_the_schema() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let schema = json!({"properties": {"size": {"type": "integer"}}});
    api.create("/v1/flags/pool", pool(json!(200), schema.clone()))
        .await;
    let wrong = pool(json!("200"), schema);
    for query in [
        "",
        "?dry_run=true",
        "?approval=request",
        "?at=2099-01-01T00:00:00Z",
    ] {
        let path = format!("/v1/flags/pool{query}");
        let reply = api
            .send("PUT", &path, &[("if-match", "*")], Some(wrong.clone()))
            .await;
        assert_eq!(reply.pointers(), ["/variants/std/size"], "{query}");
    }
    let changes = json!([{"op": "put", "kind": "flag", "key": "pool", "value": wrong}]);
    assert_eq!(
        api.post("/v1/changes", changes).await.pointers(),
        ["/0/value/variants/std/size"]
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_edit_of_a_served_value_offers_the_staged_way() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/flags/pool", pool(json!(200), Value::Null))
        .await;
    let codes = async |size| {
        let written = api
            .replace("/v1/flags/pool", pool(size, Value::Null))
            .await
            .json;
        let warnings = written["warnings"].as_array().into_iter().flatten();
        Vec::from_iter(warnings.map(|one| one["code"].clone()))
    };
    assert_eq!(codes(json!("200")).await, ["value-shape"]);
    api.create(&format!("{PROD}/policies/pool"), serving("std"))
        .await;
    assert_eq!(codes(json!("300")).await, ["served-value"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_manifest_has_a_type_and_a_default_for_each_flag_that_is_not_archived() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let cases = [
        (
            "number",
            json!({"off": 20, "on": 50}),
            json!({"flagType": "integer", "defaultValue": 20}),
        ),
        (
            "number",
            json!({"off": 1, "on": 0.5}),
            json!({"flagType": "float", "defaultValue": 1}),
        ),
        (
            "boolean",
            json!({"off": null, "on": true}),
            json!({"flagType": "boolean", "defaultValue": false}),
        ),
        (
            "json",
            json!({"off": [1]}),
            json!({"flagType": "object", "defaultValue": [1]}),
        ),
        ("string", json!({"off": "archived"}), Value::Null),
    ];
    for (n, (value_type, variants, expected)) in cases.into_iter().enumerate() {
        let flag = json!({"type": value_type, "variants": variants, "off_variant": "off", "archived": expected.is_null()});
        api.create(&format!("/v1/flags/f{n}"), flag).await;
        assert_eq!(
            api.get("/v1/manifest").await.json["flags"][format!("f{n}")],
            expected
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_browser_cannot_enter_a_canary() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let mut policy = serving("off");
    let when = json!([{"attribute": "$host", "op": "in", "values": ["web-1"]}]);
    policy["rules"] = json!([{"when": when, "serve": {"variant": "on"}}]);
    api.replace(&format!("{PROD}/policies/a"), policy).await;
    let admin = admin(&api).await;
    let attributes = json!({"$host": "web-1"});
    for (token, expected) in [
        (NewToken::browser("prod"), "off"),
        (NewToken::server("prod"), "on"),
    ] {
        let caller = issue(&admin, token, json!({})).await;
        for (path, body) in [
            ("ofrep/v1/evaluate/flags/a", json!({"context": attributes})),
            (
                "evaluate/a",
                json!({"subject_key": "u", "attributes": attributes}),
            ),
        ] {
            let reply = caller
                .send("POST", &format!("{PROD}/{path}"), &[], Some(body))
                .await;
            assert_eq!(reply.json["variant"], expected, "{path}");
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_format_that_is_not_checked_is_named_once() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let schema = json!({"properties": {"size": {"format": "uint32"}}});
    let created = api
        .create("/v1/flags/pool", pool(json!(1), schema.clone()))
        .await;
    assert_eq!(created.json["warnings"][0]["code"], "unchecked-format");
    let edited = api.replace("/v1/flags/pool", pool(json!(2), schema)).await;
    assert_eq!(edited.json["warnings"], Value::Null);
    node.shutdown().await;
}
