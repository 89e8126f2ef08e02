//! Exposures from an evaluation in the client library to the counts of real nodes (I10).
//!
//! What must hold: each exposure that the client says was sent is counted once, by every node, although nodes
//! are killed while it sends; and still is after each node in turn lost all exposures that it had.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "helpers of tests fail by panicking"
)]

use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{DEADLINE, until};
use pennon_client::{Client, Subject};
use serde_json::{Value, json};

const SUBJECTS: u64 = 3_000;

async fn furnish(cluster: &Cluster) {
    let variants = json!({"on": true, "off": false});
    let config = json!({"type": "boolean", "variants": variants, "off_variant": "off"});
    let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]);
    let serve = json!({"rollout": {"weights": weights, "experiment": {"key": "similar"}}});
    let rule = json!({"id": "trial", "when": [], "serve": serve});
    let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}});
    let set = json!([
        {"op": "put", "kind": "environment", "key": "e", "value": {}},
        {"op": "put", "kind": "flag", "key": "f", "value": config},
        {"op": "put", "kind": "policy", "environment": "e", "key": "f", "value": policy},
    ]);
    let made = Call::post("/v1/changes", &set);
    let made = made.to(cluster.address(0), DEADLINE).await.unwrap();
    assert!(made.status.is_success(), "{}", made.shown());
}

/// How often a node says that each variant was seen.
async fn counts(cluster: &Cluster, at: usize) -> Result<Vec<(Value, Value)>, String> {
    let call = Call::get("/v1/environments/e/exposures/counts?flag=f");
    let answer = call.to(cluster.address(at), DEADLINE).await;
    let answer = answer.map_err(|why| why.to_string())?.json();
    let items = answer["items"].as_array().ok_or(answer.to_string())?.iter();
    Ok(items
        .map(|item| {
            assert_eq!(item["experiment"], "similar");
            (item["variant"].clone(), item["count"].clone())
        })
        .collect())
}

async fn all_count(cluster: &Cluster, expected: [u64; 2]) {
    let [off, on] = expected.map(Value::from);
    let expected = vec![(json!("off"), off), (json!("on"), on)];
    for at in 0..cluster.size() {
        until("the same counts on every node", DEADLINE, async || {
            let found = counts(cluster, at).await?;
            let same = found == expected;
            same.then_some(()).ok_or(format!("n{}: {found:?}", at + 1))
        })
        .await
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn what_subjects_saw_is_counted_once_on_every_node_whoever_dies() {
    let mut cluster = Cluster::start(3, Options::default()).await.unwrap();
    furnish(&cluster).await;
    let client = Client::builder(cluster.urls()).environment("e");
    let client = client.connect().await.unwrap();
    client.ready(DEADLINE).await.unwrap();
    until("the flag", DEADLINE, async || {
        let found = client
            .evaluate("f", &Subject::new("nobody"))
            .experiment()
            .is_some();
        found.then_some(()).ok_or("it is not there".to_owned())
    })
    .await
    .unwrap();
    let mut seen = [1, 0];
    if client.is_enabled("f", &Subject::new("nobody")) {
        seen = [0, 1];
    }
    for part in 0..3 {
        for n in 0..SUBJECTS / 3 {
            let subject = Subject::new(format!("user-{part}-{n}"));
            let on = client.is_enabled("f", &subject);
            assert_eq!(client.is_enabled("f", &subject), on);
            seen[usize::from(on)] += 1;
        }
        let at = usize::try_from(part).unwrap();
        cluster.kill(at).unwrap();
        client.flush_exposures(DEADLINE).await.unwrap();
        cluster.restart(at).await.unwrap();
    }
    let told = client.status().exposures;
    assert_eq!(
        (told.sent, told.rejected, told.dropped),
        (SUBJECTS + 1, 0, 0)
    );
    all_count(&cluster, seen).await;

    for at in 0..cluster.size() {
        cluster.kill(at).unwrap();
        std::fs::remove_dir_all(cluster.data(at).join("exposures")).unwrap();
        cluster.restart(at).await.unwrap();
        all_count(&cluster, seen).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tracked_outcomes_reach_the_results_of_every_node() {
    let mut cluster = Cluster::start(3, Options::default()).await.unwrap();
    furnish(&cluster).await;
    let set = json!([
        {"op": "put", "kind": "metric", "key": "m", "value": {"kind": "sum"}},
        {"op": "put", "kind": "experiment", "environment": "e", "key": "similar",
         "value": {"flag": "f", "control": "off", "metrics": ["m"]}},
    ]);
    until("feature level 4", DEADLINE, async || {
        let made = Call::post("/v1/changes?ack=applied", &set)
            .to(cluster.address(0), DEADLINE)
            .await
            .unwrap();
        made.status.is_success().then_some(()).ok_or(made.shown())
    })
    .await
    .unwrap();
    let client = Client::builder(cluster.urls())
        .environment("e")
        .connect()
        .await
        .unwrap();
    cluster.kill(0).unwrap();
    let mut expected = [0.0; 2];
    for n in 0..700 {
        let subject = Subject::new(format!("user-{n}"));
        expected[usize::from(client.is_enabled("f", &subject))] += f64::from(n);
        client.track("m", &subject, f64::from(n));
    }
    client.track("unknown", &Subject::new("user-1"), None);
    client.flush_exposures(DEADLINE).await.unwrap();
    let told = client.status().exposures;
    assert_eq!((told.sent, told.rejected, told.dropped), (1_400, 1, 0));
    cluster.restart(0).await.unwrap();
    for address in cluster.addresses() {
        let results = until("results", DEADLINE, async || {
            let call = Call::get("/v1/environments/e/experiments/similar/results");
            let response = call.to(&address, DEADLINE).await.unwrap();
            if !response.status.is_success() {
                return Err(response.shown());
            }
            Ok(response.json())
        });
        let results = results.await.unwrap();
        assert_eq!(
            [0, 1].map(|at| results["variants"][at]["metrics"][0]["sum"].clone()),
            expected,
            "{results}"
        );
    }
}
