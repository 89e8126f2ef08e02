//! The codes of rejections, and their wording. The CLI replaces some of these words with its own.

use serde_json::{Value, json};

use crate::projects::teams;
use crate::support::{Reply, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const PREVIEW: &str = "/v1/changes:preview";

fn detail(body: &Value) -> &str {
    body["detail"].as_str().unwrap()
}

#[track_caller]
pub(crate) fn assert_says(reply: &Reply, code: &str, words: &str) {
    assert_eq!(reply.json["code"], code, "{}", reply.text);
    assert!(detail(&reply.json).contains(words), "{}", reply.text);
}

fn exposure(field: &str, value: &str) -> Value {
    let mut event =
        json!({"id": "e", "flag": "a", "variant": "on", "subject_key": "u", "version": 1});
    event[field] = value.into();
    event
}

#[tokio::test(start_paused = true)]
async fn an_event_that_clients_amend_keeps_the_start_of_its_rejection() {
    let (_node, api) = furnished().await;
    let future = "2999-01-01T00:00:00Z";
    for (route, field, code, start) in [
        ("events", "at", "future-time", "at is in the future"),
        ("events", "colour", "unknown-field", "unknown field"),
        ("exposures", "unit", "unknown-field", "unknown field"),
    ] {
        let body = json!({"events": [exposure(field, future)]});
        let reply = api.post(&format!("{PROD}/{route}"), body).await.ok();
        let result = &reply.json["results"][0];
        assert_eq!(result["code"], code, "{result}");
        assert!(detail(result).starts_with(start), "{result}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_rejected_event_has_a_code() {
    let (_node, api) = furnished().await;
    let outcome = json!({"id": "o", "metric": "none", "subject_key": "u"});
    for (event, code) in [
        (exposure("variant", "on"), None),
        (exposure("variant", "on"), None),
        (exposure("variant", "off"), Some("id-reused")),
        (exposure("variant", ""), Some("validation")),
        (outcome, Some("unknown-metric")),
    ] {
        let body = json!({"events": [event]});
        let reply = api.post(&format!("{PROD}/events"), body).await.ok();
        assert_eq!(reply.json["results"][0]["code"].as_str(), code, "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_request_keeps_its_words() {
    let (_node, api) = furnished().await;
    assert_says(&api.get("/v1/none").await, "unknown-path", "unknown path");
    let members =
        json!({"environment": "prod", "segment": "beta", "action": "add", "text": "a,b\nc,d"});
    let reply = api.post(PREVIEW, json!({"members": members})).await;
    assert_says(&reply, "ambiguous-column", "name the one column");
    let reply = api.post("/v1/changes", json!([1, 2])).await;
    assert_says(&reply, "validation", "; see faults)");
}

#[tokio::test(start_paused = true)]
async fn a_conflict_keeps_its_words() {
    let (_node, api) = furnished().await;
    let reply = api
        .send(
            "PUT",
            "/v1/flags/a",
            &[("if-none-match", "*")],
            Some(flag()),
        )
        .await;
    assert_says(&reply, "version-conflict", "review its current value");
    let reply = api
        .send("DELETE", "/v1/flags/a", &[("if-match", "*")], None)
        .await;
    assert_says(
        &reply,
        "reference-in-use",
        ", or in the same change set (POST /v1/changes)",
    );
}

#[tokio::test(start_paused = true)]
async fn a_file_of_another_vendor_names_that_vendor() {
    let (_node, api) = furnished().await;
    let file = json!({"version": 1, "features": [{"name": "f", "enabled": true}]});
    let request = json!({"from": "flagd", "environment": "prod", "text": file.to_string()});
    let reply = api.post("/v1/import", request).await;
    assert_says(&reply, "wrong-vendor", "use --from unleash");
    assert_eq!(reply.json["vendor"], "unleash");
}

#[tokio::test(start_paused = true)]
async fn a_promotion_over_a_shared_segment_keeps_its_words() {
    let (_node, api) = furnished().await;
    let test = "/v1/environments/test";
    api.create(test, json!({})).await;
    api.create(
        &format!("{test}/segments/beta"),
        json!({"included": ["other"]}),
    )
    .await;
    let clause = json!({"op": "in_segment", "values": ["beta"]});
    let mut policy = serving("off");
    policy["rules"] = json!([{"when": [clause], "serve": {"variant": "on"}}]);
    api.create("/v1/flags/f", flag()).await;
    api.create(&format!("{PROD}/policies/f"), policy.clone())
        .await;
    api.create(&format!("{test}/policies/a"), policy).await;
    let promote = json!({"flag": "f", "from": "prod", "to": "test"});
    let reply = api.post(PREVIEW, json!({"promote": promote})).await;
    assert_says(&reply, "segment-differs", "keep or overwrite");
}

#[tokio::test(start_paused = true)]
async fn a_missing_project_role_names_its_object() {
    let (_node, api) = furnished().await;
    let (_, editor) = teams(&api).await;
    for (key, code, words) in [
        ("beta", "no-project", "in no project"),
        ("readers", "forbidden", "but changing the segment readers "),
        ("readers", "forbidden", "; nothing was changed"),
    ] {
        let path = format!("{PROD}/segments/{key}");
        let reply = editor
            .send("DELETE", &path, &[("if-match", "*")], None)
            .await;
        assert_says(&reply, code, words);
        assert_eq!(reply.json["object"]["key"], key);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_route_describes_the_caller() {
    let (_node, api) = furnished().await;
    let (_, editor) = teams(&api).await;
    let reply = editor.get("/v1/tokens").await;
    assert_says(&reply, "forbidden", ", and this needs");
    let caller = reply.json["caller"].as_str().unwrap();
    assert!(detail(&reply.json).starts_with(&format!("{caller}, and this needs")));
}

#[tokio::test(start_paused = true)]
async fn signing_out_without_a_sign_in_keeps_its_words() {
    let (_node, api) = furnished().await;
    let reply = api.send("DELETE", "/v1/session", &[], None).await;
    assert_says(&reply, "not-signed-in", "no sign-in");
}
