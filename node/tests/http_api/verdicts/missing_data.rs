//! Verdicts when events are evicted, late or still to come.

use super::*;

const RETENTION: &str = "/v1/retentions/prod";

async fn mark(api: &Api, event: &str, time: String) -> Reply {
    let value = json!({"complete_until": time});
    api.post("/v1/changes", json!([{"op": "put", "kind": "watermark", "environment": "prod", "key": event, "value": value}])).await
}

async fn findings(api: &Api) -> String {
    column(&api.get("/v1/findings").await.ok().json["items"], "text").to_string()
}

async fn pause(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[track_caller]
fn assert_has(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "{part} is not in {text}");
}

#[tokio::test(start_paused = true)]
async fn evicted_events_leave_no_winner_also_in_the_final_results() {
    let (node, api) = with_short_retention(json!({"metrics": ["spend"]})).await;
    send(&api, &exposures(500..510, json!({}))).await;
    evict_all(&api).await;
    send_winner(&api).await;
    let running = results(&api, "").await;
    assert_eq!(running["verdict"]["outcome"], "invalid");
    assert_has(&running["warnings"], "10 exposures");
    assert_has(findings(&api).await, "can have no winner");
    act(&api, "stop?late=0s").await;
    assert_eq!(final_results(&api).await["verdict"], running["verdict"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn sums_from_before_an_eviction_keep_their_winner() {
    let (node, api) = with_short_retention(json!({"metrics": ["spend"]})).await;
    send_winner(&api).await;
    act(&api, "stop?late=5s").await;
    evict_all(&api).await;
    assert_eq!(results(&api, "").await["verdict"]["winner"], "on");
    assert_eq!(final_results(&api).await["verdict"]["winner"], "on");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_advice_of_a_forecast_ends_it_and_keeps_the_other_settings() {
    let (node, api) = running(json!({"until": ahead(28 * 86_400)})).await;
    api.create(RETENTION, json!({"days": 200, "events": 20_000}))
        .await;
    pause(2).await;
    send(&api, &exposures(0..1_000, json!({}))).await;
    let found = results(&api, "").await;
    let warning = found["warnings"][0].as_str().unwrap();
    assert_has(findings(&api).await, "first events in about 19 days");
    let advised: Value = warning.rsplit('\'').nth(1).unwrap().parse().unwrap();
    assert_eq!(advised["days"], 200);
    api.replace(RETENTION, advised).await.ok();
    pause(2).await;
    assert_eq!(results(&api, "").await["warnings"], json!([]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_verdict_waits_until_its_watermark_is_advanced_or_cleared_and_is_then_told() {
    for clears in [false, true] {
        let (node, api) =
            running(json!({"metrics": ["spend"], "until": ahead(10), "late_seconds": 0})).await;
        send_winner(&api).await;
        mark(&api, "spend", ago(0)).await.ok();
        pause(15).await;
        let waiting = results(&api, "").await;
        assert_eq!(waiting["verdict"]["outcome"], "not_enough_data");
        assert_eq!(waiting["warning_codes"], json!(["awaiting-outcomes"]));
        match clears {
            true => delete(&api, &format!("{PROD}/watermarks/spend")).await.ok(),
            false => mark(&api, "spend", ago(1)).await.ok(),
        };
        assert_eq!(final_results(&api).await["verdict"]["winner"], "on");
        assert_has(
            api.get(&format!("{TRIAL}/history")).await.json,
            "final results: Variant on is better",
        );
        assert_has(findings(&api).await, "ended, still serving");
        act(&api, "stop").await;
        assert!(!findings(&api).await.contains("experiment trial"));
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_automatic_end_waits_for_the_outcomes_of_its_week() {
    let (node, api) =
        running(json!({"metrics": ["spend"], "until": "auto", "target_effect": 0.2})).await;
    mark(&api, "spend", ago(60)).await.ok();
    send_winner(&api).await;
    tokio::time::advance(Duration::from_secs(7 * 86_400)).await;
    pause(40).await;
    assert!(results(&api, "").await["decides_by"].is_string());
    assert_has(findings(&api).await, "wait for the outcomes of spend");
    mark(&api, "spend", ago(1)).await.ok();
    pause(5).await;
    assert_eq!(results(&api, "").await["fixed_interval"], true);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watermark_moves_only_forward_and_goes_with_its_environment() {
    let (node, api) = defined().await;
    mark(&api, "Order Completed", ago(60)).await.ok();
    assert_has(
        mark(&api, "Order Completed", ago(61)).await.json,
        "cannot move back",
    );
    assert_has(
        mark(&api, "Order Completed", ahead(60)).await.json,
        "in the future",
    );
    api.create("/v1/environments/pr", json!({})).await;
    let path = "/v1/environments/pr/watermarks/Order%20Completed";
    api.create(path, json!({"complete_until": ago(1)})).await;
    delete(&api, "/v1/environments/pr").await.ok();
    api.create("/v1/environments/pr", json!({})).await;
    assert_eq!(api.get(path).await.status, 404);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn harm_to_a_ratio_shows_while_all_windows_are_open() {
    let (node, api) = defined().await;
    let ratio = json!({"kind": "count", "event": "errors", "denominator": "spend", "direction": "decrease", "window_seconds": 600});
    api.create("/v1/metrics/rate", ratio).await;
    begin(&api, "trial", json!({"metrics": ["buy", "rate"]}))
        .await
        .ok();
    send(&api, &exposures(0..400, json!({}))).await;
    for (metric, step) in [("spend", 1), ("errors", 4)] {
        let keys = (0..400).rev().step_by(step).map(|n| n.to_string());
        send(
            &api,
            &Vec::from_iter(keys.map(|key| outcome(&key, &key, metric, 2.0))),
        )
        .await;
    }
    let found = results(&api, "").await;
    assert_eq!(found["variants"][1]["metrics"][1]["mean_so_far"], 0.25);
    assert_eq!(found["verdict"]["outcome"], "not_enough_data");
    assert_has(
        &found["verdict"],
        "so far, variant on is worse than off on rate",
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_window_that_outlasts_the_test_is_reported_by_each_write_that_causes_it() {
    for plan in [
        json!({"until": ahead(10 * 86_400)}),
        json!({"until": "auto", "target_effect": 0.1}),
    ] {
        let (node, api) = defined().await;
        let long = json!({"kind": "conversion", "window_seconds": 14 * 86_400});
        api.replace("/v1/metrics/errors", long.clone()).await.ok();
        api.create("/v1/metrics/week-2", long.clone()).await;
        assert_has(
            begin(&api, "trial", plan).await.ok().json,
            "no subject counts for errors",
        );
        assert_has(
            api.replace("/v1/metrics/spend", long).await.json,
            "no subject counts for spend",
        );
        let added = edit(&api, TRIAL, |config| config["metrics"][2] = "week-2".into()).await;
        assert_eq!(
            column(&added.json["warnings"], "code"),
            json!(["long-window"])
        );
        node.shutdown().await;
    }
}
