//! Clients of both state formats. `scripts/compat` does the same with the released client.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Api, flag, furnished};

const PROD: &str = "/v1/environments/prod";

async fn archived(api: &Api, format: &str) -> Vec<Value> {
    let snapshot = api
        .send(
            "GET",
            &format!("{PROD}/snapshot"),
            &[("pennon-state-format", format)],
            None,
        )
        .await
        .ok()
        .json;
    let states = snapshot["states"].as_array().unwrap().iter();
    states
        .filter(|state| state["archived"] == true)
        .map(|state| state["key"].clone())
        .collect()
}

#[tokio::test]
async fn older_clients_lose_only_the_flags_that_depend_on_newer_constructs() {
    let (node, api) = furnished().await;
    while api.get("/v1/cluster").await.json["feature_level"].as_u64() < Some(5) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    api.create(&format!("{PROD}/segments/s"), json!({})).await;
    let on = json!({"variant": "on"});
    let rules = json!([{"when": [{"op": "in_segment", "values": ["s"]}], "serve": on}]);
    for (key, field, value) in [
        ("a1", "rules", rules),
        (
            "b",
            "prerequisites",
            json!([{"flag": "a1", "variants": ["on"]}]),
        ),
        ("c", "rules", json!([])),
    ] {
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        api.create(
            &format!("{PROD}/policies/{key}"),
            json!({"enabled": true, field: value, "default": {"variant": "off"}}),
        )
        .await;
    }
    let clause =
        json!({"attribute": "$now", "op": "after", "values": ["2020-01-01"], "lenient": true});
    let written = api
        .replace(
            &format!("{PROD}/segments/s"),
            json!({"rules": [{"when": [clause]}]}),
        )
        .await
        .ok()
        .json;
    assert_eq!(written["warnings"][0]["code"], "needs-newer-client");
    assert!(
        written["warnings"][0]["message"]
            .as_str()
            .unwrap()
            .ends_with(": a1, b")
    );
    assert_eq!(archived(&api, "1").await, ["a1", "b"]);
    assert!(archived(&api, "2").await.is_empty());
    let explained = api
        .post(&format!("{PROD}/explain/a1"), json!({"subject_key": "u"}))
        .await
        .ok()
        .json;
    assert_eq!(explained["variant"], "on");
    assert!(explained.to_string().contains(r#""lenient":true"#));
    api.send("POST", &format!("{PROD}/flags/a1:disable"), &[], None)
        .await
        .ok();
    assert!(archived(&api, "1").await.is_empty());
    node.shutdown().await;
}
