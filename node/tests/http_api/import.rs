//! `POST /v1/import`. The planner's own tests cover what is merged.

use serde_json::{Value, json};

use crate::guards::admin;
use crate::releases::with_roles;
use crate::support::{Api, furnished};

const IMPORT: &str = "/v1/import";

/// A flagd file in YAML, with the flags `x` and `y`.
fn request(state_of_x: &str, variant: &str) -> Value {
    let flag = |state: &str| {
        format!("{{state: {state}, variants: {{a: 1, b: 2}}, defaultVariant: {variant}}}")
    };
    let text = format!(
        "\u{feff}flags:\r\n  x: {}\r\n  y: {}\r\n",
        flag(state_of_x),
        flag("ENABLED")
    );
    json!({"from": "flagd", "environment": "prod", "text": text})
}

fn with(mut request: Value, field: &str, value: Value) -> Value {
    request[field] = value;
    request
}

async fn policy(api: &Api, key: &str) -> Value {
    api.get(&format!("/v1/environments/prod/policies/{key}"))
        .await
        .ok()
        .json["value"]
        .take()
}

pub(crate) async fn exercise(api: &Api) {
    api.post(
        IMPORT,
        with(request("ENABLED", "a"), "dry_run", json!(true)),
    )
    .await
    .ok();
}

#[tokio::test(start_paused = true)]
async fn only_the_previewed_plan_is_written() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let preview = api
        .post(
            IMPORT,
            with(request("ENABLED", "a"), "dry_run", json!(true)),
        )
        .await
        .ok()
        .json;
    assert_eq!(
        (&preview["created"], &preview["version"]),
        (&json!(4), &Value::Null)
    );
    api.get("/v1/flags/x").await.problem(404, "not-found");
    let planned = |variant| with(request("ENABLED", variant), "plan", preview["plan"].clone());
    api.post(IMPORT, planned("b"))
        .await
        .problem(412, "state-moved");
    let done = api
        .post("/v1/import?reason=first&ack=applied", planned("a"))
        .await
        .ok()
        .json;
    assert!(
        done["in_sync"] == true && done["delivery"].is_object(),
        "{done}"
    );
    let history = api.get("/v1/flags/x/history").await.ok().json;
    assert_eq!(history["items"][0]["reason"], "imported from flagd: first");
    assert_eq!(history["items"][0]["version"], done["version"]);
    assert_eq!(
        api.post(IMPORT, planned("a")).await.ok().json["changes"],
        json!([])
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn off_arrives_while_the_rest_needs_an_approval() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.post(IMPORT, request("ENABLED", "a")).await.ok();
    api.replace("/v1/environments/prod", json!({"require_approval": true}))
        .await;
    let refused = api.post(IMPORT, request("DISABLED", "b")).await;
    assert!(
        refused.text.contains("approval-required")
            && refused.text.contains("disabled all the same: x"),
        "{}",
        refused.text
    );
    assert_eq!(policy(&api, "x").await["enabled"], false);
    let pending = api
        .post("/v1/import?approval=request", request("DISABLED", "b"))
        .await;
    assert_eq!(pending.status, 202);
    assert!(pending.json["pending"].is_string());
    assert_eq!(
        (
            &pending.json["in_sync"],
            &pending.json["flags"][1]["differs"]
        ),
        (&json!(false), &json!(true))
    );
    assert_eq!(policy(&api, "y").await["default"], json!({"variant": "a"}));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn roles_hold() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    let editor = with_roles(&admin, "prod", json!({"prod": "editor"})).await;
    let viewer = with_roles(&admin, "*", json!({"*": "viewer"})).await;
    let preview = with(request("ENABLED", "a"), "dry_run", json!(true));
    viewer
        .post(IMPORT, preview.clone())
        .await
        .problem(403, "forbidden");
    editor
        .post(IMPORT, with(preview, "environment", json!("other")))
        .await
        .problem(403, "forbidden");
    // New definitions belong to all environments; policies do not.
    editor
        .post(IMPORT, request("ENABLED", "a"))
        .await
        .problem(403, "forbidden");
    admin.post(IMPORT, request("ENABLED", "a")).await.ok();
    assert_eq!(
        editor
            .post(IMPORT, request("DISABLED", "b"))
            .await
            .ok()
            .json["updated"],
        2
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn bad_input_names_its_field() {
    let (node, api) = furnished().await;
    for (field, value) in [
        ("from", json!("split")),
        ("environment", json!("no such key")),
        ("text", json!("{\"flags\": ")),
        ("text", json!("")),
        ("sdk", json!(["unleash-legacy"])),
        ("source", json!("a\nb")),
        ("prefix", json!("a b")),
    ] {
        let reply = api
            .post(IMPORT, with(request("ENABLED", "a"), field, value))
            .await;
        assert_eq!(reply.pointers(), [format!("/{field}")], "{}", reply.text);
    }
    node.shutdown().await;
}
