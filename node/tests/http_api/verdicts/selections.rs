//! Metrics that filter their events, tests that count only activated subjects, and the size before the start.

use pennon_raft_store::level::{FLOOR, Features};

use super::*;

fn shoes() -> Value {
    let filter = json!([{"attribute": "category", "op": "in", "values": ["shoes"]}]);
    json!({"kind": "count", "event": "spend", "where": filter})
}

fn purchase(id: &str, attributes: Value) -> Value {
    let mut event = outcome(id, "0", "spend", 2.0);
    event["attributes"] = attributes;
    event
}

async fn stored_attributes(api: &Api) -> Value {
    column(&api.get(EVENTS).await.ok().json["items"], "attributes")
}

#[tokio::test(start_paused = true)]
async fn a_filter_counts_matching_outcomes_and_accounts_for_the_others() {
    let (node, api) = defined().await;
    api.create("/v1/metrics/shoes", shoes()).await;
    begin(&api, "trial", json!({"metrics": ["shoes", "spend"]}))
        .await
        .ok();
    send(&api, &exposures(0..1, json!({}))).await;
    let attributes = [
        json!({"category": "shoes"}),
        json!({"category": "hats"}),
        json!({}),
    ];
    for (kind, (attributes, count)) in attributes.iter().zip([3, 2, 10]).enumerate() {
        let events = (0..count).map(|n| purchase(&format!("{kind}-{n}"), attributes.clone()));
        send(&api, &Vec::from_iter(events)).await;
    }
    let found = results(&api, "").await;
    assert_eq!(
        column(&found["variants"][0]["metrics"], "sum"),
        json!([3.0, 10.0])
    );
    let counts =
        ["used", "filtered_out", "without_attribute"].map(|name| &found["outcomes"][0][name]);
    assert_eq!(json!(counts), json!([3, 2, 10]));
    assert_eq!(found["warning_codes"], json!(["missing-attribute"]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_outcome_keeps_only_named_attributes_and_no_other_rejects_it() {
    let (node, api) = running(json!({"bucket_by": "org"})).await;
    api.create("/v1/metrics/shoes", shoes()).await;
    let attributes = json!({"category": 2.50, "org": 12_345_678_901_234_567_u64, "email": "ada@example.com",
        "items": [{"sku": 1}], "note": "x".repeat(5_000), "coupon": null});
    let mut error = purchase("error", attributes.clone());
    error["metric"] = "errors".into();
    send(&api, &[purchase("order", attributes), error]).await;
    let org = "12345678901234567";
    assert_eq!(
        stored_attributes(&api).await,
        json!([{"category": "2.5", "org": org}, {"org": org}])
    );
    let asked = api.post(EVENTS, json!({"events": []})).await.ok();
    assert_eq!(asked.json["outcome_attributes"], json!(["category", "org"]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_test_keeps_the_attributes_of_its_late_outcomes() {
    let (node, api) = defined().await;
    api.create("/v1/metrics/shoes", shoes()).await;
    begin(
        &api,
        "trial",
        json!({"metrics": ["shoes"], "bucket_by": "org"}),
    )
    .await
    .ok();
    act(&api, "stop").await;
    delete(&api, "/v1/metrics/shoes").await.ok();
    let attributes = json!({"category": "shoes", "org": "acme"});
    send(&api, &[purchase("order", attributes.clone())]).await;
    assert_eq!(stored_attributes(&api).await, json!([attributes]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_filter_names_its_field() {
    let (node, api) = defined().await;
    for (op, values, pointer) in [
        ("matches", json!(["a"]), "/where/0/op"),
        ("gt", json!(["ten"]), "/where/0/values"),
        ("in", json!([]), "/where/0/values"),
    ] {
        let metric =
            json!({"kind": "count", "where": [{"attribute": "a", "op": op, "values": values}]});
        let refused = api
            .send(
                "PUT",
                "/v1/metrics/m",
                &[("if-none-match", "*")],
                Some(metric),
            )
            .await;
        assert_eq!(refused.pointers(), [pointer]);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn filters_and_activation_wait_for_the_feature_level() {
    let network = MemoryNetwork::new();
    let options = NodeOptions {
        features: Features::THIS.with_level_max(FLOOR),
        ..options("n1")
    };
    let (node, api) = (start(&network, options, 7).await, Api::new(&network, "n1"));
    api.ready().await;
    api.create(PROD, json!({})).await;
    define(&api).await;
    let change = json!([{"op": "put", "kind": "metric", "key": "shoes", "value": shoes()}]);
    for refused in [
        api.post("/v1/changes", change).await,
        begin(&api, "trial", json!({"activation": "checkout"})).await,
    ] {
        assert!(refused.text.contains("feature level"), "{}", refused.text);
    }
    begin(&api, "trial", json!({})).await.ok();
    node.shutdown().await;
}

/// Of 4,000 subjects, `activated` in each variant reach the checkout. Of those, 20% spend with `off`, and `percent`
/// with `on`. So do `others` of the rest with `off`.
async fn checkout(activated: [usize; 2], percent: usize, others: usize) -> Value {
    let (node, api) = running(json!({"metrics": ["spend"], "activation": "checkout"})).await;
    let mut events = exposures(0..4_000, json!({"at": ago(300)}));
    for n in 0..4_000 {
        let (variant, rank) = (n % 2, n / 2);
        let mut record = |event: &str, seconds_ago| {
            let mut event = outcome(&format!("{n}-{seconds_ago}"), &n.to_string(), event, 2.0);
            event["at"] = ago(seconds_ago).into();
            events.push(event);
        };
        // Neither one before the exposure activates, nor does spending before the activation count.
        record("checkout", 400);
        if rank < activated[variant] {
            record("spend", 250);
            record("checkout", 200);
            if rank % 10 * 10 < [20, percent][variant] {
                record("spend", 100);
            }
        } else if variant == 0 && rank < activated[0] + others {
            record("spend", 100);
        }
    }
    send(&api, &events).await;
    let found = results(&api, "").await;
    act(&api, "stop?late=0s").await;
    assert_eq!(
        final_results(&api).await["activation"]["rates"],
        found["activation"]["rates"]
    );
    node.shutdown().await;
    found
}

#[tokio::test(start_paused = true)]
async fn only_activated_subjects_count_and_only_from_then_on() {
    let found = checkout([500, 500], 40, 0).await;
    assert_eq!(
        column(&found["activation"]["rates"], "rate"),
        json!([0.25, 0.25])
    );
    let means = [0, 1].map(|at| &found["variants"][at]["metrics"][0]["mean"]);
    assert_eq!(json!(means), json!([0.4, 0.8]));
    assert_eq!(found["verdict"]["winner"], "on");
    assert_eq!(found["warning_codes"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_winner_needs_the_same_direction_among_all_exposed_subjects() {
    let verdict = checkout([500, 500], 40, 150).await["verdict"].take();
    assert_eq!(verdict["outcome"], "inconclusive");
    assert!(
        verdict["text"].to_string().contains("same direction"),
        "{verdict}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_variant_that_changes_who_activates_is_named_as_the_cause() {
    let verdict = checkout([500, 700], 40, 0).await["verdict"].take();
    assert_eq!(verdict["outcome"], "invalid");
    assert!(
        verdict["text"].to_string().contains("off 25.0%, on 35.0%"),
        "{verdict}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_activation_cannot_change_and_a_write_that_omits_it_keeps_it() {
    let (node, api) = running(json!({"activation": "checkout"})).await;
    let changed = edit(&api, TRIAL, |value| value["activation"] = "cart".into()).await;
    assert_eq!(changed.pointers(), ["/activation"]);
    let plain = json!({"flag": "f", "control": "off", "metrics": ["buy"]});
    api.replace(TRIAL, plain).await.ok();
    assert_eq!(api.get(TRIAL).await.json["value"]["activation"], "checkout");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_says_how_long_the_test_needs() {
    let (node, api) = defined().await;
    let plan = json!({"until": ahead(14 * 86_400), "target_effect": 0.05, "traffic": 50,
        "baseline": 0.2, "daily_subjects": 5_000});
    let notes = begin(&api, "trial", plan).await.ok().json["warnings"].to_string();
    assert!(
        notes.contains("about 51200 subjects, which takes about 21 days"),
        "{notes}"
    );
    assert!(notes.contains("it ends after 14 days"), "{notes}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_estimate_reads_the_exposures_of_a_tracked_flag() {
    let (node, api) = defined().await;
    let mut events = Vec::new();
    for n in 0..=3_000 {
        let at = ago(700 + n as u64 * 86_400 / 1_000);
        events.extend(exposures(n..n + 1, json!({"experiment": null, "at": at})));
        if n % 4 == 0 {
            let key = n.to_string();
            events.push(json!({"id": key, "subject_key": key, "metric": "buy", "at": at}));
        }
    }
    send(&api, &events).await;
    let plan = json!({"flag": "f", "control": "off", "metrics": ["buy"], "target_effect": 0.1, "until": "auto"});
    let size = api.post(&format!("{TRIAL}:estimate"), plan).await.ok().json;
    let [baseline, daily] = ["baseline", "daily_subjects"].map(|name| size[name].as_f64().unwrap());
    assert!(
        (baseline - 0.25).abs() < 0.001 && (daily - 1_000.0).abs() < 5.0,
        "{size}"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_baseline_must_fit_its_metric() {
    let (node, api) = defined().await;
    for (metric, baseline, pointer) in [
        ("buy", 20, "/baseline"),
        ("spend", 5, "/baseline_deviation"),
    ] {
        let plan = json!({"metrics": [metric], "target_effect": 0.05, "baseline": baseline});
        assert_eq!(begin(&api, "trial", plan).await.pointers(), [pointer]);
    }
    node.shutdown().await;
}
