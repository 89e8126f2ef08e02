//! The audit and the undo of an environment see the objects that all environments share, and its pending changes.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Api, flag, furnished, serving};

const REGISTER: &str = "/v1/applications/register";

/// Each line of the audit of `prod` as `KIND KEY`, or as its event. The oldest comes first.
async fn audit(api: &Api, query: &str) -> Vec<String> {
    let path = format!("/v1/audit?environment=prod&diff=lines&{query}");
    let page = api.get(&path).await.ok().json;
    let word = |value: &Value| value.as_str().unwrap().to_owned();
    let lines = page["items"].as_array().unwrap().iter().rev();
    let named = lines.map(|line| match line.get("event") {
        Some(event) => word(event),
        None => format!("{} {}", word(&line["kind"]), word(&line["key"])),
    });
    named.collect()
}

async fn undo_since(api: &Api, version: u64) -> Value {
    let period = json!({"environment": "prod", "version": version, "all": true});
    let request = json!({"undo_since": period});
    api.post("/v1/changes:preview", request).await.ok().json
}

#[tokio::test(start_paused = true)]
async fn an_application_and_the_limits_are_audited_and_remain_after_an_undo() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let since = api.create(REGISTER, json!({"tags": ["pos"]})).await;
    let since = since.version();
    api.replace(REGISTER, json!({"tags": ["pso"]})).await.ok();
    api.create("/v1/settings/limits", json!({"attributes": 1}))
        .await;
    api.create("/v1/settings/history", json!({"days": 300}))
        .await;
    assert_eq!(
        audit(&api, &format!("since_version={since}")).await,
        ["application register", "setting limits"]
    );
    let undo = undo_since(&api, since).await;
    assert_eq!(undo["changes"], json!([]));
    assert_eq!(
        undo["remaining"],
        json!([
            "pennon setting delete limits",
            r#"pennon app put register --force --value '{"tags":["pos"]}'"#
        ])
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_audit_of_a_flag_has_the_application_that_dropped_it() {
    let (node, api) = furnished().await;
    let mut tagged = flag();
    tagged["tags"] = json!(["pos"]);
    api.replace("/v1/flags/a", tagged).await.ok();
    let since = api.create(REGISTER, json!({"tags": ["pos"]})).await;
    for tags in [json!(["pos", "web"]), json!(["pso"]), json!(["web"])] {
        api.replace(REGISTER, json!({"tags": tags})).await.ok();
    }
    let query = format!("flag=a&since_version={}", since.version());
    assert_eq!(audit(&api, &query).await, ["application register"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_shared_edit_that_takes_nothing_from_clients_does_not_remain() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let since = api.create(REGISTER, json!({"tags": ["pos"]})).await;
    let described = json!({"tags": ["pos"], "description": "The tills"});
    api.replace(REGISTER, described).await.ok();
    api.create("/v1/applications/new", json!({"tags": ["new"]}))
        .await;
    api.create("/v1/settings/limits", json!({"rules": 2000}))
        .await;
    let undo = undo_since(&api, since.version()).await;
    assert_eq!(undo.get("remaining"), None, "{undo}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_trimmed_history_of_an_application_refuses_no_undo() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/settings/history", json!({"per_object": 2}))
        .await;
    let since = api.create(REGISTER, json!({"tags": ["pos"]})).await;
    api.replace("/v1/environments/prod/policies/a", serving("off"))
        .await
        .ok();
    for round in 0..20 {
        let tags = json!({"tags": [format!("t{round}")]});
        api.replace(REGISTER, tags).await.ok();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let undo = undo_since(&api, since.version()).await;
    assert_eq!(undo["changes"][0]["key"], "a");
    assert_eq!(undo["remaining"], json!(["pennon app get register"]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn filters_find_the_requests_approvals_and_rejections_of_an_environment() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/environments/other", json!({})).await;
    let since = api.get("/v1/cluster").await.version();
    let post = async |actor: &str, path: &str| {
        let headers = [("pennon-actor", actor)];
        api.send("POST", path, &headers, None).await.json
    };
    for (environment, flag, verb) in [
        ("prod", "a", "approve"),
        ("prod", "b%2Fx:y", "cancel"),
        ("other", "a", "cancel"),
    ] {
        let enable = format!("/v1/environments/{environment}/flags/{flag}:enable");
        let later = "approval=request&at=2999-01-01T00:00:00Z";
        let key = post("ann", &format!("{enable}?{later}")).await["pending"].take();
        let key = key.as_str().unwrap();
        post("bob", &format!("/v1/pending-changes/{key}:{verb}")).await;
    }
    for (filter, events) in [
        ("kind=pending", "requested approved requested cancelled"),
        ("actor=bob", "approved cancelled"),
        ("flag=a", "requested approved"),
        ("search=b%2Fx", "requested cancelled"),
        ("limit=100", ""),
    ] {
        let found = audit(&api, &format!("since_version={since}&{filter}")).await;
        assert_eq!(found.join(" "), events, "{filter}");
    }
    node.shutdown().await;
}
