//! A flag's past and future as timelines: the agenda, and the audit log's filter by flag.

use serde_json::{Value, json};

use crate::support::{Api, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";

/// `pay` needs the flag `base` and the segment `beta`; `other` has nothing to do with it.
async fn with_inputs() -> (pennon_server::server::Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let members = json!({"included": ["ada"]});
    api.replace(&format!("{PROD}/segments/beta"), members).await;
    let mut needing = serving("off");
    needing["prerequisites"] = json!([{"flag": "base", "variants": ["on"]}]);
    let when = json!([{"op": "in_segment", "values": ["beta"]}]);
    needing["rules"] = json!([{"when": when, "serve": {"variant": "on"}}]);
    for (key, policy) in [
        ("base", serving("on")),
        ("other", serving("on")),
        ("pay", needing),
    ] {
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        api.create(&format!("{PROD}/policies/{key}"), policy).await;
    }
    (node, api)
}

async fn column(api: &Api, path: &str, field: &str) -> Value {
    let reply = api.send("GET", path, &[], None).await;
    let items = reply.json["items"].as_array().unwrap();
    items.iter().map(|item| item[field].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn the_agenda_of_a_flag_is_in_the_order_of_times_and_includes_its_prerequisites() {
    let (node, api) = with_inputs().await;
    for (flag, day) in [("pay", 8), ("other", 5), ("base", 4)] {
        let path = format!("{PROD}/flags/{flag}:disable?at=2099-01-0{day}T09:00:00Z");
        api.send("POST", &path, &[], None).await;
    }
    let path = format!("{PROD}/policies/base?at=2099-01-02T09:00:00Z");
    api.send("PUT", &path, &[("if-match", "*")], Some(serving("off")))
        .await;
    assert_eq!(
        column(&api, "/v1/agenda?environment=prod&flag=pay", "title").await,
        json!([
            "change policy base in prod: serve false by default",
            "disable base in prod",
            "disable pay in prod"
        ])
    );
    let all = column(&api, "/v1/agenda", "title").await;
    assert_eq!(all[2], "disable other in prod");
    let without_environment = api.send("GET", "/v1/agenda?flag=pay", &[], None).await;
    assert_eq!(without_environment.status, 400);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_history_of_a_flag_includes_its_segments_and_prerequisites() {
    let (node, api) = with_inputs().await;
    let members = json!({"included": ["ada", "bob"]});
    api.replace(&format!("{PROD}/segments/beta"), members).await;
    for flag in ["base", "other"] {
        let path = format!("{PROD}/flags/{flag}:disable");
        api.send("POST", &path, &[], None).await.ok();
    }
    let path = "/v1/audit?environment=prod&flag=pay&diff=lines&limit=2";
    assert_eq!(column(&api, path, "key").await, json!(["base", "beta"]));
    assert_eq!(
        column(&api, path, "title").await,
        json!(["turn off", "Included (1): bob"])
    );
    node.shutdown().await;
}
