//! The events of a guard, beside an experiment that needs its own.

use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::admin;
use crate::rollouts::{PROD, Rollout, cluster, pairs};
use crate::support::flag;

/// Starts the experiment `x`, whose events would just last until its end.
async fn start_experiment(admin: &Holder<'_>) {
    admin.create("/v1/flags/g", flag()).await;
    admin
        .create("/v1/metrics/m", json!({"kind": "conversion"}))
        .await;
    admin
        .create("/v1/retentions/prod", json!({"events": 100_000}))
        .await;
    let start = json!({"flag": "g", "control": "off", "metrics": ["m"]});
    admin
        .post(&format!("{PROD}/experiments/x:start"), start)
        .await
        .ok();
    let events = Value::from_iter((0..1_000).map(|n| {
        let key = format!("x{n}");
        json!({"id": key, "subject_key": key, "flag": "g", "variant": "on", "experiment": "x"})
    }));
    admin
        .post(&format!("{PROD}/events"), json!({"events": events}))
        .await
        .ok();
    // The store takes over a new limit within seconds.
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
}

fn request(every_seconds: u32) -> Value {
    json!({"steps": [1, 10, 25, 50, 100], "every_seconds": every_seconds, "metric": "m"})
}

#[tokio::test(start_paused = true)]
async fn the_review_of_a_rollout_names_the_experiment_that_it_would_evict() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    start_experiment(&admin).await;
    for (every_seconds, warns) in [(86_400, true), (3_600, false)] {
        let path = format!("{PROD}/flags/f:rollout?dry_run=true");
        let review = admin.post(&path, request(every_seconds)).await.text;
        assert!(review.contains("rollout"), "{review}");
        assert_eq!(review.contains("of experiment x"), warns, "{review}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_eviction_forecast_counts_a_guard_that_has_just_started() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    start_experiment(&admin).await;
    let metric = json!({"kind": "conversion"});
    let mut rollout = Rollout::request(&admin, metric, request(86_400)).await;
    rollout.send(&admin, pairs(1_000, 0, 0)).await;
    let results = admin
        .get(&format!("{PROD}/experiments/x/results"))
        .await
        .ok();
    assert!(results.text.contains("short-retention"), "{}", results.text);
    node.shutdown().await;
}
