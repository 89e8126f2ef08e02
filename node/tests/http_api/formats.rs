//! Every client gets the true states, whichever state format they need.

use bytes::Bytes;
use http_body_util::BodyExt;
use pennon_cluster::net::MemoryNetwork;
use pennon_server::server::NodeOptions;
use serde_json::{Value, json};

use crate::support::{Api, flag, options, start};

const PROD: &str = "/v1/environments/prod";

/// Creates the enabled flag `a` with a rule that needs state format 2.
async fn create_flag(api: &Api) {
    api.upgraded().await;
    api.create(PROD, json!({})).await;
    api.create("/v1/flags/a", flag()).await;
    let clause = json!({
        "attribute": "app_version", "op": "semver_gte", "values": ["2.1.0"], "lenient": true,
    });
    let rules = json!([{"when": [clause], "serve": {"variant": "on"}}]);
    let policy = json!({"enabled": true, "rules": rules, "default": {"variant": "off"}});
    api.create(&format!("{PROD}/policies/a"), policy).await;
}

fn assert_is_true_state(state: &Value) {
    assert_eq!(state["archived"], false, "{state}");
    assert_eq!(state["enabled"], true, "{state}");
    assert_eq!(state["rules"][0]["when"][0]["op"], "semver_gte", "{state}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_the_true_state_whatever_format_is_requested() {
    let (node, api) = Api::single().await;
    create_flag(&api).await;
    let newest = api.get(&format!("{PROD}/snapshot")).await.ok().json;
    assert_is_true_state(&newest["states"][0]);

    let pinned = format!("{PROD}/snapshots/{}", newest["version"]);
    for path in [format!("{PROD}/snapshot"), pinned] {
        for format in ["1", "2", "3", "invalid"] {
            let headers = [("pennon-state-format", format)];
            let snapshot = api.send("GET", &path, &headers, None).await.ok().json;
            assert_eq!(snapshot["states"], newest["states"], "{path} {format}");
            assert_eq!(snapshot["digest"], newest["digest"], "{path} {format}");
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_has_the_true_state_without_a_format_header() {
    let (node, api) = Api::single().await;
    create_flag(&api).await;
    let path = format!("{PROD}/stream");
    let mut body = api.open("GET", &path, &[], Bytes::new()).await.into_body();
    let mut text = String::new();
    while !(text.contains("\"states\"") && text.ends_with("\n\n")) {
        let frame = body.frame().await.unwrap().unwrap();
        text += std::str::from_utf8(frame.data_ref().unwrap()).unwrap();
    }
    let line = text.lines().find(|line| line.contains("\"states\""));
    let snapshot: Value = serde_json::from_str(&line.unwrap()["data:".len()..]).unwrap();
    assert_is_true_state(&snapshot["states"][0]);
    drop(body);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_kill_switch_warns_of_no_old_clients_while_a_node_is_down() {
    let network = MemoryNetwork::new();
    let names = ["n1", "n2", "n3"];
    let mut nodes = Vec::new();
    for (name, seed) in names.into_iter().zip(1..) {
        let options = NodeOptions {
            join: names.map(|name| format!("{name}:peer")).to_vec(),
            expect: 3,
            raft: Default::default(),
            ..options(name)
        };
        nodes.push(start(&network, options, seed).await);
    }
    let api = Api::new(&network, "n1");
    api.ready().await;
    create_flag(&api).await;
    // State format 1 has no lists, so even the off variant of this flag needs format 2.
    let list = json!({"type": "json", "variants": {"on": [1], "off": []}, "off_variant": "off"});
    api.create("/v1/flags/list", list).await;
    let policy = json!({"enabled": true, "default": {"variant": "on"}});
    api.create(&format!("{PROD}/policies/list"), policy).await;

    nodes.pop().unwrap().shutdown().await;
    // Virtual time, in which the other nodes notice that it is down.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    for flag in ["a", "list"] {
        let path = format!("{PROD}/flags/{flag}:disable");
        let disabled = api.send("POST", &path, &[], None).await.ok().json;
        let warnings = disabled["warnings"].as_array().unwrap();
        let codes = Vec::from_iter(warnings.iter().map(|warning| &warning["code"]));
        // The note names the off variant.
        assert_eq!(codes, ["note"], "{disabled}");
    }
    for node in nodes {
        node.shutdown().await;
    }
}
