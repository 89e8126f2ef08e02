//! Ordinary set-ups that must give the right verdict with default settings.

use super::*;

const RETENTION: &str = "/v1/retentions/prod";
const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

fn has_warning(results: &Value, code: &str) -> bool {
    let codes = results["warning_codes"].as_array();
    codes.is_some_and(|codes| codes.contains(&code.into()))
}

fn with(mut event: Value, field: &str, value: impl Into<Value>) -> Value {
    event[field] = value.into();
    event
}

#[tokio::test(start_paused = true)]
async fn returning_visitors_evict_nothing() {
    let (node, api) = with_short_retention(json!({"metrics": ["spend"]})).await;
    send_winner(&api).await;
    for visit in 0..6 {
        let again = exposures(0..400, json!({})).into_iter().enumerate();
        let again = again.map(|(n, event)| with(event, "id", format!("{visit}-{n}")));
        send(&api, &Vec::from_iter(again)).await;
    }
    assert_eq!(results(&api, "").await["verdict"]["winner"], "on");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_omits_repeats_keeps_the_stored_value() {
    let (node, api) = defined().await;
    api.create(RETENTION, json!({"repeats": true})).await;
    for (written, stored) in [
        (json!({"days": 30}), json!({"days": 30, "repeats": true})),
        (json!({"repeats": false}), json!({"repeats": false})),
    ] {
        api.replace(RETENTION, written).await.ok();
        assert_eq!(api.get(RETENTION).await.json["value"], stored);
    }
    node.shutdown().await;
}

/// 30% buy in both variants: with `on` after two hours, and with `off` after three days. The import is six days late.
#[tokio::test(start_paused = true)]
async fn a_late_import_names_no_winner_and_delays_no_final_result() {
    let (node, api) = defined().await;
    let metric = json!({"kind": "conversion", "window_seconds": 4 * DAY});
    api.create("/v1/metrics/order", metric).await;
    begin(&api, "trial", json!({"metrics": ["order"]}))
        .await
        .ok();
    let mut events = Vec::new();
    for n in 0..4_000 {
        let age = 14 * DAY - n as u64 * 14 * DAY / 4_000;
        events.extend(exposures(n..n + 1, json!({"at": ago(age)})));
        let order_age = age.saturating_sub([3 * DAY, 2 * HOUR][n % 2]);
        if n / 2 % 10 < 3 && order_age > 6 * DAY {
            let order = outcome(&format!("o{n}"), &n.to_string(), "order", 1.0);
            events.push(with(order, "at", ago(order_age)));
        }
    }
    send(&api, &events).await;
    let running = results(&api, "").await;
    assert_eq!(running["verdict"]["outcome"], "inconclusive");
    assert!(has_warning(&running, "stalled-outcomes"));
    act(&api, "stop?late=0s").await;
    assert_eq!(
        final_results(&api).await["verdict"]["outcome"],
        "inconclusive"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_verdict_without_a_window_says_what_it_counts() {
    let (node, api) = running(json!({"metrics": ["spend"]})).await;
    send_winner(&api).await;
    let text = results(&api, "").await["verdict"]["text"].to_string();
    assert!(text.contains("counts outcomes so far"), "{text}");
    node.shutdown().await;
}

/// 30% buy in both variants. With `on`, a third of the buyers sign up first.
#[tokio::test(start_paused = true)]
async fn an_outcome_counts_for_the_unit_that_it_names() {
    let plan = json!({"metrics": ["errors"], "bucket_by": "device", "per_unit": true});
    let (node, api) = running(plan).await;
    let mut events = Vec::new();
    for n in 0..2_000 {
        let device = format!("d{n}");
        events.extend(exposures(n..n + 1, json!({"unit": device})));
        let key = match (n % 2, n / 2 % 10) {
            (1, 0) => format!("account-{n}"),
            (_, 0..3) => n.to_string(),
            _ => continue,
        };
        let order = outcome(&format!("o{n}"), &key, "errors", 1.0);
        events.push(with(order, "attributes", json!({"device": device})));
    }
    send(&api, &events).await;
    let found = results(&api, "").await;
    let sums = [0, 1].map(|at| found["variants"][at]["metrics"][0]["sum"].clone());
    assert_eq!(sums, [300.0, 300.0]);
    let without = results(&api, "?exclude=account-1").await;
    assert_eq!(without["variants"][1]["metrics"][0]["sum"], 299.0);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_test_of_everyone_warns_of_the_outcomes_of_others() {
    let german = json!([{"attribute": "country", "op": "in", "values": ["DE"]}]);
    for (plan, warns) in [
        (json!({}), true),
        (json!({"traffic": 20}), false),
        (json!({"when": german}), false),
    ] {
        let (node, api) = running(plan.clone()).await;
        send(&api, &exposures(0..20, json!({}))).await;
        let orders = (0..100).map(|n| outcome(&format!("o{n}"), &n.to_string(), "spend", 2.0));
        send(&api, &Vec::from_iter(orders)).await;
        let found = results(&api, "").await;
        assert_eq!(has_warning(&found, "unmatched-outcomes"), warns, "{plan}");
        node.shutdown().await;
    }
}

/// In Safari, `on` loses 70% of the exposures of those who do not buy. The total does not show it.
#[tokio::test(start_paused = true)]
async fn a_slice_with_a_wrong_sample_ratio_is_not_judged() {
    let (node, api) = running(json!({"metrics": ["spend"], "breakdowns": ["browser"]})).await;
    let mut events = Vec::new();
    for n in 0..9_000 {
        let browser = if n < 900 { "safari" } else { "chrome" };
        let rank = n / 2 % 100;
        if browser == "safari" && n % 2 == 1 && rank >= 50 {
            continue;
        }
        events.extend(exposures(
            n..n + 1,
            json!({"attributes": {"browser": browser}}),
        ));
        if rank < 28 {
            events.push(outcome(&format!("o{n}"), &n.to_string(), "spend", 2.0));
        }
    }
    send(&api, &events).await;
    let found = results(&api, "").await;
    assert_eq!(found["srm"]["mismatch"], false);
    let [chrome, safari] = [0, 1].map(|at| &found["breakdowns"][0]["groups"][at]);
    assert_eq!(safari["comparisons"][0]["outcome"], "not_enough_data");
    assert_eq!(safari["comparisons"][0]["relative"], Value::Null);
    assert_eq!(safari["srm"]["mismatch"], true);
    assert_eq!(chrome["comparisons"][0]["outcome"], "inconclusive");
    assert!(has_warning(&found, "slice-mismatch"));
    node.shutdown().await;
}
