//! `/v1/findings`, with real clients.

use pennon_client::{Client, Subject};

use super::*;

const PRODUCTION: &str = "/v1/environments/production";

async fn found(cluster: &Cluster, at: usize, check: &str) -> Vec<Value> {
    let list = cluster.get(at, "/v1/findings").await;
    let items = list["items"].as_array().unwrap().iter();
    items.filter(|one| one["check"] == check).cloned().collect()
}

async fn shop(cluster: &Cluster, seed: u64) -> Client {
    let builder = Client::builder([format!("http://{}", api(0))])
        .environment("production")
        .service("shop")
        .host("web")
        .connector(ClientNetwork(cluster.network.at("web")))
        .clock(ClientClock(TokioClock::start()))
        .seed(seed);
    builder.connect().await.unwrap()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_crash_loop_is_listed_with_the_changes_that_its_service_reads_until_it_ends() {
    let (cluster, ..) = Cluster::upgraded().await;
    let flag =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    let flags = ["risky", "unread"]
        .map(|key| json!({"op": "put", "kind": "flag", "key": key, "value": flag}));
    cluster.post(0, "/v1/changes", json!(flags)).await;
    let mut client = shop(&cluster, 0).await;
    client.is_enabled("risky", &Subject::new("ada"));
    pause(60).await;
    let enable = async |key| {
        cluster
            .post(0, &format!("{PRODUCTION}/flags/{key}:enable"), json!({}))
            .await["version"]
            .take()
    };
    let version = enable("risky").await;
    enable("unread").await;
    for seed in 1..10 {
        pause(2).await;
        client = shop(&cluster, seed).await;
    }
    let [restarts] = &found(&cluster, 1, "restarts").await[..] else {
        panic!("no single finding")
    };
    assert!(
        restarts["text"]
            .as_str()
            .unwrap()
            .contains("shop keeps restarting since")
    );
    assert_eq!(restarts["severity"], "warning");
    assert_eq!(restarts["changes"].as_array().unwrap().len(), 1);
    assert_eq!(
        restarts["changes"][0]["undo"],
        format!("pennon undo {version} --key risky --env production")
    );
    pause(150).await;
    assert_eq!(found(&cluster, 1, "restarts").await, Vec::<Value>::new());
    drop(client);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_higher_version_of_another_cluster_is_rejected() {
    let (cluster, ..) = Cluster::upgraded().await;
    for (route, id, since) in [
        ("stream", "ahead", 9_000),
        ("snapshot", "polls", 9_000),
        ("snapshot", "behind", 1),
    ] {
        let request = http::Request::get(format!(
            "{PRODUCTION}/{route}?client={id}&since={since}&cluster=other"
        ));
        let request = request.header("Accept", "text/event-stream, application/json");
        let response = ask(&cluster.network, 0, request.body(Full::default()).unwrap()).await;
        assert_eq!(response.status(), 200);
    }
    pause(5).await;
    let list = cluster.get(1, &format!("{PRODUCTION}/clients")).await;
    let others = list["others"].as_array().unwrap().iter();
    let others = Vec::from_iter(others.map(|one| json!([one["id"], one["state"], one["cause"]])));
    assert_eq!(
        others,
        ["ahead", "polls"].map(|id| json!([id, "rejected", "other-cluster"]))
    );
    let finding = found(&cluster, 2, "clients").await.remove(0);
    assert_eq!(finding["severity"], "warning");
    assert!(
        finding["remedy"]
            .as_str()
            .unwrap()
            .contains("delete their cache files")
    );
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_leader_still_lists_its_findings() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    for at in [1, 2] {
        cluster.nodes[at].take().unwrap().shutdown().await;
    }
    pause(15).await;
    for (check, severity) in [
        ("freshness", "unknown"),
        ("restarts", "unknown"),
        ("policies", "good"),
        ("releases", "good"),
    ] {
        assert_eq!(
            found(&cluster, 0, check).await[0]["severity"],
            severity,
            "{check}"
        );
    }
    cluster.stop().await;
}
