//! Metric guards whose outcomes come after a step, or with an import.

use std::time::Duration;

use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::admin;
use crate::rollouts::{PROD, Rollout, cluster, is_held_at, is_rolled_back, pairs};

const HOUR: Duration = Duration::from_secs(3_600);

fn errors() -> Value {
    json!({"kind": "conversion", "direction": "decrease"})
}

fn request(hold_max_seconds: Option<u32>) -> Value {
    json!({
        "steps": [50, 75, 100], "every_seconds": 1, "hold_max_seconds": hold_max_seconds,
        "guards": [{"metric": "m", "tolerate_absolute": 0.2}],
    })
}

/// Says that the outcomes are complete up to some time before now.
async fn import(admin: &Holder<'_>, age: Duration) {
    let tick = json!([{"op": "put", "kind": "metric", "key": "tick", "value": {"kind": "count", "description": format!("{age:?}")}}]);
    admin.post("/v1/changes", tick).await.ok();
    let latest = admin.get("/v1/audit?limit=1").await.json["items"][0].take();
    let now: jiff::Timestamp = latest["updated_at"].as_str().unwrap().parse().unwrap();
    let value = json!({"complete_until": (now - age).to_string()});
    let put = json!([{"op": "put", "kind": "watermark", "environment": "prod", "key": "m", "value": value}]);
    admin.post("/v1/changes", put).await.ok();
}

#[tokio::test(start_paused = true)]
async fn errors_after_a_step_count_for_the_subjects_from_before_it() {
    for (window_seconds, is_continued) in [(Some(86_400), false), (None, false), (None, true)] {
        let (node, api) = cluster().await;
        if is_continued {
            let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]);
            let policy = json!({"enabled": true, "default": {"rollout": {"weights": weights}}});
            api.create(&format!("{PROD}/policies/f"), policy).await;
        }
        let admin = admin(&api).await;
        let mut metric = errors();
        metric["window_seconds"] = window_seconds.into();
        let mut rollout = Rollout::request(&admin, metric, request(None)).await;
        rollout.send(&admin, pairs(400, 20, 20)).await;
        rollout.until(is_held_at(2)).await;

        let failures = Value::from_iter((1..=400).map(|n| {
            let key = format!("s{}", 2 * n);
            json!({"id": format!("late-{n}"), "subject_key": key, "metric": "m"})
        }));
        let path = format!("{PROD}/events");
        admin.post(&path, json!({"events": failures})).await.ok();
        rollout.until(is_rolled_back).await;
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_awaits_the_import_beyond_its_hold_limit() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    import(&admin, 12 * HOUR).await;
    let mut rollout = Rollout::request(&admin, errors(), request(Some(5))).await;
    rollout.send(&admin, pairs(400, 0, 0)).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let change = rollout.until(is_held_at(1)).await;
    assert!(
        change["held"].to_string().contains("import of m"),
        "{change}"
    );
    assert!(change["blind"].is_null(), "{change}");
    let metrics = admin.get("/metrics").await.text;
    assert!(metrics.contains(r#"pennon_pending_changes_stuck{state="held"} 0"#));

    import(&admin, Duration::ZERO).await;
    rollout.until(|change| change["step"] == 2).await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_stale_watermark_counts_toward_the_hold_limit() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    import(&admin, 72 * HOUR).await;
    let mut rollout = Rollout::request(&admin, errors(), request(Some(5))).await;
    rollout.send(&admin, pairs(400, 0, 0)).await;
    let change = rollout.until(is_rolled_back).await;
    let why = change["evidence"]["summary"].to_string();
    assert!(
        change["step"] == 1 && why.contains("import of m"),
        "{change}"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_for_harm_awaits_no_import() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    import(&admin, 12 * HOUR).await;
    let mut rollout = Rollout::request(&admin, errors(), request(None)).await;
    rollout.send(&admin, pairs(200, 20, 1)).await;
    rollout.until(is_rolled_back).await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_waits_for_the_delay_of_its_metric_is_not_blind() {
    let (node, api) = cluster().await;
    let admin = admin(&api).await;
    let metric = json!({"kind": "conversion", "delay_seconds": 3_600, "window_seconds": 3_600});
    let mut rollout = Rollout::request(&admin, metric, request(None)).await;
    rollout.send(&admin, pairs(200, 0, 0)).await;
    assert_eq!(rollout.guard().await["verdict"], "waiting");
    node.shutdown().await;
}
