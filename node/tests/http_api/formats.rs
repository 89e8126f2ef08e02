//! Clients of both state formats. `scripts/compat` does the same with the released client.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use pennon_node::net::MemoryNetwork;
use pennon_node::server::NodeOptions;
use serde_json::{Value, json};

use crate::support::{Api, PATIENCE, flag, furnished, options, start};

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

#[tokio::test(start_paused = true)]
async fn older_clients_lose_only_the_flags_that_depend_on_newer_constructs() {
    let (node, api) = furnished().await;
    let began = tokio::time::Instant::now();
    while api.get("/v1/cluster").await.json["feature_level"].as_u64() < Some(5) {
        assert!(began.elapsed().as_secs() < 60, "timed out");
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
    let _old = connect(&api, "prod/stream?client=old", "1").await;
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

/// Streams or polls as a client of a state format. A stream stays open until it is dropped.
async fn connect(api: &Api, path: &str, format: &str) -> Incoming {
    let headers = [
        ("pennon-state-format", format),
        ("pennon-client-instance", "1"),
    ];
    let path = format!("/v1/environments/{path}");
    let response = api.open("GET", &path, &headers, Bytes::new()).await;
    assert_eq!(response.status(), 200);
    response.into_body()
}

/// Creates a policy of flag `a` that needs state format 2. True if the response warns about that.
async fn is_warned(api: &Api, environment: &str) -> bool {
    let clause =
        json!({"attribute": "$now", "op": "after", "values": ["2020-01-01"], "lenient": true});
    let rules = json!([{"when": [clause], "serve": {"variant": "on"}}]);
    let policy = json!({"enabled": true, "rules": rules, "default": {"variant": "off"}});
    let path = format!("/v1/environments/{environment}/policies/a");
    let written = api.create(&path, policy).await.json;
    let mut warnings = written["warnings"].as_array().into_iter().flatten();
    warnings.any(|warning| warning["code"] == "needs-newer-client")
}

/// One environment for each kind of client, and whether a write there is warned about.
const CLIENTS: [(&str, &str, &str, bool); 7] = [
    ("new-stream", "stream?client=c", "2", false),
    ("new-poll", "snapshot?client=c", "2", false),
    ("old-stream", "stream?client=c", "1", true),
    ("unnamed-stream", "stream", "1", true),
    ("marker-in-id", "stream?client=c%1F1%1E", "1", true),
    ("unnamed-poll", "snapshot", "1", true),
    ("old-poll", "snapshot?client=c", "1", true),
];

async fn create_environments(api: &Api) {
    api.upgraded().await;
    api.create("/v1/flags/a", flag()).await;
    let names = CLIENTS.map(|(name, ..)| name);
    for name in names.into_iter().chain(["unused"]) {
        let path = format!("/v1/environments/{name}");
        api.create(&path, json!({"staleness_bound_ms": 600_000}))
            .await;
    }
}

async fn connect_all(api: &Api) -> Vec<Incoming> {
    let mut streams = Vec::new();
    for (environment, path, format, _) in CLIENTS {
        // A linearizable read, so that this node has the environment.
        api.get(&format!("/v1/environments/{environment}"))
            .await
            .ok();
        streams.push(connect(api, &format!("{environment}/{path}"), format).await);
    }
    streams
}

async fn until(holds: impl Fn() -> bool) {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, polling).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_environments_with_older_clients_are_warned_about() {
    let (node, api) = Api::single().await;
    create_environments(&api).await;
    let _streams = connect_all(&api).await;
    assert!(!is_warned(&api, "unused").await);
    for (environment, .., expected) in CLIENTS {
        assert_eq!(
            is_warned(&api, environment).await,
            expected,
            "{environment}"
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn older_clients_of_another_node_and_unreachable_nodes_are_warned_about() {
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
    let [here, other, _] = names.map(|name| Api::new(&network, name));
    here.ready().await;
    other.ready().await;
    create_environments(&here).await;
    let core = nodes[0].core().await;
    let may_have =
        |environment: &str| core.may_have_format_1_clients(&environment.parse().unwrap());
    let _streams = connect_all(&other).await;
    until(|| {
        CLIENTS
            .iter()
            .all(|(name, .., expected)| may_have(name) == *expected)
    })
    .await;
    for (environment, .., expected) in CLIENTS {
        assert_eq!(
            is_warned(&here, environment).await,
            expected,
            "{environment}"
        );
    }
    assert!(!may_have("unused"));
    nodes.pop().unwrap().shutdown().await;
    until(|| may_have("unused")).await;
    for node in nodes {
        node.shutdown().await;
    }
}
