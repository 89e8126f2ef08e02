//! What counts toward a verdict, as experiments and metrics change.

mod defaults;
mod missing_data;
mod selections;

use std::time::Duration;

use pennon_cluster::net::MemoryNetwork;
use pennon_server::server::{Node, NodeOptions};
use serde_json::{Value, json};

use crate::experiments::{EVENTS, POLICY, PROD, TRIAL, begin, column, define, results, send};
use crate::support::{Api, PATIENCE, Reply, clock, furnished, options, serving, start};

async fn defined() -> (Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    define(&api).await;
    (node, api)
}

async fn running(more: Value) -> (Node, Api) {
    let (node, api) = defined().await;
    begin(&api, "trial", more).await.ok();
    (node, api)
}

fn ago(seconds: u64) -> String {
    (clock().timestamp() - Duration::from_secs(seconds)).to_string()
}

/// Exposures of these subjects; the even ones see `off`.
fn exposures(subjects: std::ops::Range<usize>, more: Value) -> Vec<Value> {
    let exposure = |n: usize| {
        let variant = ["off", "on"][n % 2];
        let mut event = json!({"id": format!("e{n}"), "subject_key": n.to_string(), "flag": "f", "variant": variant, "experiment": "trial"});
        event
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        event
    };
    subjects.map(exposure).collect()
}

fn outcome(id: &str, subject: &str, metric: &str, value: f64) -> Value {
    json!({"id": id, "subject_key": subject, "metric": metric, "value": value})
}

async fn subjects(api: &Api, query: &str) -> Value {
    column(&results(api, query).await["variants"], "subjects")
}

async fn act(api: &Api, action: &str) -> Reply {
    api.send("POST", &format!("{TRIAL}:{action}"), &[], None)
        .await
        .ok()
}

async fn edit(api: &Api, path: &str, change: impl FnOnce(&mut Value)) -> Reply {
    let mut value = api.get(path).await.json["value"].take();
    change(&mut value);
    api.replace(path, value).await
}

async fn delete(api: &Api, path: &str) -> Reply {
    api.send("DELETE", path, &[("if-match", "*")], None).await
}

async fn final_results(api: &Api) -> Value {
    let stored = async {
        loop {
            match results(api, "").await {
                found if found["backend"] == "final" && found["final_at"].is_null() => {
                    return found;
                }
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::time::timeout(3 * PATIENCE, stored).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_id_feeds_two_metrics() {
    let (node, api) = running(json!({})).await;
    send(&api, &exposures(0..1, json!({}))).await;
    send(
        &api,
        &[
            outcome("order", "0", "buy", 1.0),
            outcome("order", "0", "spend", 7.0),
        ],
    )
    .await;
    let found = results(&api, "").await;
    assert_eq!(
        column(&found["variants"][0]["metrics"], "sum"),
        json!([1.0, 7.0, 0.0])
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_reused_id_is_rejected_and_a_copy_is_a_duplicate() {
    let (node, api) = running(json!({})).await;
    let [exposure] = &exposures(0..1, json!({}))[..] else {
        unreachable!()
    };
    send(&api, &[outcome("1", "a", "spend", 7.0), exposure.clone()]).await;
    // The retry of an exposure gets a later default version.
    api.create("/v1/metrics/more", json!({"kind": "count"}))
        .await;
    let events = [
        outcome("1", "a", "spend", 7.0),
        exposure.clone(),
        outcome("1", "b", "spend", 7.0),
        outcome("1", "a", "spend", 8.0),
        // An exposure is known by its contents, and a second variant must reach the analysis.
        exposures(0..1, json!({"variant": "on"})).remove(0),
    ];
    let taken = api.post(EVENTS, json!({"events": events})).await.ok().json;
    assert_eq!(
        column(&taken["results"], "outcome"),
        json!(["duplicate", "duplicate", "rejected", "rejected", "accepted"])
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn rules_with_different_weights_are_not_pooled() {
    let (node, api) = running(json!({})).await;
    edit(&api, POLICY, |policy| {
        let mut rule = policy["rules"][0].clone();
        rule["when"] = json!([{"attribute": "country", "op": "in", "values": ["DE"]}]);
        rule["serve"]["rollout"]["weights"][0]["weight"] = json!(4);
        policy["rules"].as_array_mut().unwrap().insert(0, rule);
    })
    .await
    .ok();
    let verdict = results(&api, "").await["verdict"].take();
    assert_eq!(verdict["outcome"], "invalid");
    assert!(
        verdict["text"]
            .as_str()
            .unwrap()
            .contains("different weights")
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn exposures_belong_to_the_phase_of_their_time() {
    let (node, api) = running(json!({})).await;
    let before = ago(1);
    let weight = |policy: &mut Value| {
        policy["rules"][0]["serve"]["rollout"]["weights"][0]["weight"] = json!(9)
    };
    let version = edit(&api, POLICY, weight).await.ok().version();
    send(&api, &exposures(0..2, json!({"at": before}))).await;
    send(
        &api,
        &exposures(2..4, json!({"at": ago(3_600), "version": version})),
    )
    .await;
    // A slow clock does not move an exposure that names its version.
    send(
        &api,
        &exposures(4..6, json!({"at": ago(2), "version": version})),
    )
    .await;
    assert_eq!(subjects(&api, "?phase=1").await, json!([2, 2]));
    assert_eq!(subjects(&api, "").await, json!([1, 1]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_key_inherits_nothing() {
    let (node, api) = running(json!({})).await;
    send(&api, &exposures(0..10, json!({}))).await;
    act(&api, "stop").await;
    delete(&api, TRIAL).await.ok();
    begin(&api, "trial", json!({"salt": "new"})).await.ok();
    send(&api, &exposures(10..12, json!({}))).await;
    assert_eq!(subjects(&api, "").await, json!([1, 1]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_key_takes_imported_history() {
    let (node, api) = running(json!({})).await;
    send(
        &api,
        &exposures(0..2, json!({"at": ago(86_400), "version": 1})),
    )
    .await;
    assert_eq!(subjects(&api, "").await, json!([1, 1]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn changing_a_served_value_begins_a_phase() {
    let (node, api) = defined().await;
    let flag = json!({"type": "number", "variants": {"off": 0, "on": 10, "idle": 1}, "off_variant": "off"});
    api.create("/v1/flags/discount", flag).await;
    let weights = json!([{"variant": "off", "weight": 1}, {"variant": "on", "weight": 1}]);
    begin(
        &api,
        "trial",
        json!({"flag": "discount", "weights": weights}),
    )
    .await
    .ok();
    for (variant, phase) in [("idle", 1), ("on", 2)] {
        edit(&api, "/v1/flags/discount", |flag| {
            flag["variants"][variant] = json!(50)
        })
        .await
        .ok();
        assert_eq!(results(&api, "").await["phase"], phase);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn outcomes_count_after_the_stop_of_a_one_time_treatment() {
    let (node, api) = running(json!({"metrics": ["buy"], "one_time": true})).await;
    send(&api, &exposures(0..2, json!({}))).await;
    act(&api, "stop").await;
    // The experiment keeps the definition that it was stopped with.
    edit(&api, "/v1/metrics/buy", |metric| {
        metric["kind"] = json!("sum")
    })
    .await
    .ok();
    send(&api, &[outcome("late", "1", "buy", 5.0)]).await;
    let found = results(&api, "").await;
    assert_eq!(found["variants"][1]["metrics"][0]["sum"], 1.0);
    assert_eq!(
        (&found["state"], found["final_at"].is_string()),
        (&json!("stopped"), true)
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_stop_sums_when_it_runs() {
    let (node, api) = running(json!({"metrics": ["spend"]})).await;
    send(&api, &exposures(0..10, json!({}))).await;
    let at = clock().timestamp() + Duration::from_secs(3);
    let path = format!("{TRIAL}:stop?late=5s&at={at}");
    assert_eq!(api.send("POST", &path, &[], None).await.status, 202);
    send(&api, &exposures(10..310, json!({"at": ago(0)}))).await;
    assert_eq!(
        column(&final_results(&api).await["variants"], "subjects"),
        json!([155, 155])
    );
    send(&api, &exposures(310..312, json!({"at": ago(60)}))).await;
    assert_eq!(subjects(&api, "").await, json!([155, 155]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unmatched_outcomes_show_their_keys() {
    let (node, api) = running(json!({})).await;
    send(&api, &exposures(1_001..1_021, json!({}))).await;
    let outcomes = (1_001..1_021).map(|n| outcome(&n.to_string(), &format!("{n}.0"), "buy", 1.0));
    send(&api, &Vec::from_iter(outcomes)).await;
    let warnings = results(&api, "").await["warnings"].take();
    let keys =
        r#"outcomes have "1001.0", "1002.0", "1003.0", and exposures have "1001", "1002", "1003""#;
    assert!(warnings[0].as_str().unwrap().ends_with(keys), "{warnings}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_experiment_records_its_unit_and_breakdowns() {
    let (node, api) = running(json!({"bucket_by": "org", "breakdowns": ["plan"]})).await;
    let more = json!({"unit": "acme", "attributes": {"plan": "pro"}});
    send(&api, &exposures(0..6, more)).await;
    for _ in ["running", "stopped"] {
        let found = results(&api, "").await;
        assert_eq!(column(&found["variants"], "units"), json!([1, 1]));
        assert_eq!(
            column(&found["breakdowns"][0]["groups"], "value"),
            json!(["pro"])
        );
        act(&api, "stop").await;
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn several_metrics_read_one_event() {
    let (node, api) = defined().await;
    api.create(
        "/v1/metrics/orders",
        json!({"kind": "count", "event": "order"}),
    )
    .await;
    let per_order = json!({"kind": "sum", "event": "order", "denominator": "orders"});
    api.create("/v1/metrics/basket", per_order).await;
    begin(&api, "trial", json!({"metrics": ["basket", "orders"]}))
        .await
        .ok();
    send(&api, &exposures(0..1, json!({}))).await;
    send(
        &api,
        &[
            outcome("1", "0", "order", 10.0),
            outcome("2", "0", "order", 30.0),
        ],
    )
    .await;
    let found = results(&api, "").await;
    assert_eq!(
        column(&found["variants"][0]["metrics"], "matured_mean"),
        json!([20.0, 2.0])
    );
    let taken = api
        .post(
            EVENTS,
            json!({"events": [outcome("3", "0", "basket", 1.0)]}),
        )
        .await
        .json;
    assert!(
        taken["results"][0]["detail"]
            .as_str()
            .unwrap()
            .contains("reads the event order")
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_denominator_exists_and_is_no_ratio() {
    let (node, api) = defined().await;
    let over = |key: &'static str| move |metric: &mut Value| metric["denominator"] = json!(key);
    edit(&api, "/v1/metrics/spend", over("buy")).await.ok();
    for (metric, denominator) in [
        ("errors", "typo"),
        ("errors", "errors"),
        ("errors", "spend"),
        ("buy", "errors"),
    ] {
        let refused = edit(&api, &format!("/v1/metrics/{metric}"), over(denominator)).await;
        assert_eq!(
            refused.problem(400, "validation").pointers(),
            ["/denominator"]
        );
    }
    delete(&api, "/v1/metrics/buy")
        .await
        .problem(409, "reference-in-use");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn start_warns_when_the_rate_outruns_retention() {
    let (node, api) = defined().await;
    api.create("/v1/retentions/prod", json!({"events": 50_000}))
        .await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let is_warned = |reply: Reply| reply.ok().text.contains("short-retention");
    assert!(!is_warned(begin(&api, "other", json!({"flag": "a"})).await));
    send(&api, &exposures(0..5_000, json!({}))).await;
    assert!(is_warned(begin(&api, "trial", json!({})).await));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_experiment_keeps_counting_a_deleted_metric() {
    let (node, api) = running(json!({"metrics": ["buy"]})).await;
    send(&api, &exposures(0..1, json!({}))).await;
    let mut late = outcome("late", "0", "buy", 1.0);
    late["at"] = json!(ago(0));
    act(&api, "stop").await;
    delete(&api, "/v1/metrics/buy").await.ok();
    send(&api, &[late]).await;
    assert_eq!(
        results(&api, "").await["variants"][0]["metrics"][0]["sum"],
        1.0
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn final_sums_in_the_request_of_a_stop_are_computed_again() {
    let (node, api) = running(json!({"metrics": ["spend"]})).await;
    // As 0.2.0 requests it.
    let mut config = api.get(TRIAL).await.json["value"].take();
    config["phases"][0]["sums"] = json!({"metrics": ["spend"], "definitions": [{"kind": "sum"}], "cohorts": [],
        "multiple_variants": 0, "unknown_variant": 0, "incomplete": []});
    let writes = json!([
        {"op": "put", "kind": "experiment", "environment": "prod", "key": "trial", "value": config},
        {"op": "put", "kind": "policy", "environment": "prod", "key": "f", "value": serving("off")},
    ]);
    send(&api, &exposures(0..4, json!({}))).await;
    let at = clock().timestamp() + Duration::from_secs(3);
    assert_eq!(
        api.post(&format!("/v1/changes?at={at}"), writes)
            .await
            .status,
        202
    );
    let stored = async {
        while api.get(TRIAL).await.json["value"]["phases"][0]["sums"]["cohorts"][1]["subjects"] != 2
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(3 * PATIENCE, stored).await.unwrap();
    assert!(results(&api, "").await["final_at"].is_string());
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_ship_notes_only_a_real_edit_since_the_stop() {
    for is_edited in [false, true] {
        let (node, api) = running(json!({"metrics": ["spend"]})).await;
        act(&api, "stop").await;
        if is_edited {
            edit(&api, POLICY, |policy| {
                policy["default"]["variant"] = json!("on")
            })
            .await
            .ok();
        }
        act(&api, "stop?late=0s").await;
        final_results(&api).await;
        let shipped = api
            .post(&format!("{TRIAL}:ship"), json!({"variant": "on"}))
            .await
            .ok();
        assert_eq!(shipped.text.contains("changed after the stop"), is_edited);
        node.shutdown().await;
    }
}

/// A running experiment on a node that retains 1,600 events.
async fn with_short_retention(more: Value) -> (Node, Api) {
    let network = MemoryNetwork::new();
    let options = NodeOptions {
        exposures_held: 1_600,
        ..options("n1")
    };
    let (node, api) = (start(&network, options, 7).await, Api::new(&network, "n1"));
    api.ready().await;
    api.upgraded().await;
    api.create(PROD, json!({})).await;
    define(&api).await;
    begin(&api, "trial", more).await.ok();
    (node, api)
}

async fn evict_all(api: &Api) {
    send(api, &exposures(10_000..12_000, json!({"experiment": null}))).await;
}

#[tokio::test(start_paused = true)]
async fn final_results_outlive_their_events() {
    let (node, api) = with_short_retention(json!({"metrics": ["spend"]})).await;
    send(&api, &exposures(0..10, json!({}))).await;
    act(&api, "stop?late=0s").await;
    let before = final_results(&api).await;
    assert_eq!(column(&before["variants"], "subjects"), json!([5, 5]));
    evict_all(&api).await;
    assert_eq!(subjects(&api, "?backend=local").await, json!([0, 0]));
    let after = results(&api, "").await;
    assert_eq!((&after, &after["incomplete"]), (&before, &json!(false)));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn cuped_says_when_its_earlier_outcomes_were_evicted() {
    let (node, api) = with_short_retention(json!({"cuped_seconds": 86_400})).await;
    let mut earlier = outcome("earlier", "0", "buy", 1.0);
    earlier["at"] = ago(3_600).into();
    send(&api, &[earlier]).await;
    evict_all(&api).await;
    send(&api, &exposures(0..2, json!({}))).await;
    let warnings = results(&api, "").await["warnings"].to_string();
    assert!(warnings.contains("CUPED is weaker"), "{warnings}");
    node.shutdown().await;
}

fn ahead(seconds: u64) -> String {
    (clock().timestamp() + Duration::from_secs(seconds)).to_string()
}

/// 400 subjects, of which those with `on` spend more.
async fn send_winner(api: &Api) {
    send(api, &exposures(0..400, json!({}))).await;
    let spend = |n: usize| {
        outcome(
            &format!("o{n}"),
            &n.to_string(),
            "spend",
            (1 + n % 2 + n % 3) as f64,
        )
    };
    send(api, &Vec::from_iter((0..400).map(spend))).await;
}

#[tokio::test(start_paused = true)]
async fn an_end_must_leave_time_for_a_window() {
    let (node, api) = defined().await;
    for (plan, why) in [
        (json!({"until": ahead(590)}), "no subject would count"),
        (json!({"until": "auto"}), "determines the sample"),
        (json!({"stop_early": true}), "needs an end"),
    ] {
        let refused = begin(&api, "trial", plan).await.json.to_string();
        assert!(refused.contains(why), "{refused}");
    }
    let started = begin(
        &api,
        "trial",
        json!({"until": ahead(590), "one_time": true}),
    )
    .await
    .ok();
    assert!(started.json.to_string().contains("if they enroll by"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_verdict_at_the_end_is_provisional_and_then_stored() {
    let (node, api) = defined().await;
    begin(
        &api,
        "trial",
        json!({"metrics": ["spend"], "until": ahead(5), "late_seconds": 5}),
    )
    .await
    .ok();
    send_winner(&api).await;
    let mut late = outcome("late", "0", "spend", 9.0);
    late["at"] = ago(0).into();
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!(results(&api, "").await["verdict"]["provisional"], true);
    let stored = final_results(&api).await;
    assert_eq!(stored["state"], "running");
    assert_eq!(stored["verdict"]["winner"], "on");
    send(&api, &[late]).await;
    let after = results(&api, "").await;
    assert_eq!(after["variants"], stored["variants"]);
    assert_eq!(after["warning_codes"], json!(["late-outcomes"]));
    api.post(&format!("{TRIAL}:ship"), json!({"variant": "on"}))
        .await
        .ok();
    assert_eq!(results(&api, "").await["verdict"], after["verdict"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_leader_ends_a_test_in_the_week_of_its_sample_and_keeps_a_scheduled_stop() {
    const WEEK: Duration = Duration::from_secs(7 * 86_400);
    let (node, api) =
        running(json!({"metrics": ["spend"], "until": "auto", "target_effect": 0.2})).await;
    let stop = format!("{TRIAL}:stop?at={}", ahead(3 * WEEK.as_secs()));
    assert_eq!(api.send("POST", &stop, &[], None).await.status, 202);
    let after_a_week = async || {
        tokio::time::advance(WEEK).await;
        tokio::time::sleep(Duration::from_secs(40)).await;
        results(&api, "").await
    };
    assert!(after_a_week().await["decides_by"].is_string());
    send_winner(&api).await;
    let decided = after_a_week().await;
    assert_eq!(decided["fixed_interval"], true);
    let stopped = after_a_week().await;
    assert_eq!(stopped["state"], "stopped");
    assert_eq!(stopped["comparisons"], decided["comparisons"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn ramping_a_winner_keeps_its_verdict_in_view() {
    let (node, api) = running(json!({"metrics": ["spend"]})).await;
    send_winner(&api).await;
    edit(&api, POLICY, |policy| {
        policy["rules"][0]["serve"]["rollout"]["weights"][1]["weight"] = 9.into()
    })
    .await;
    act(&api, "stop?late=0s").await;
    assert_eq!(
        final_results(&api).await["earlier_phases"][0]["verdict"]["winner"],
        "on"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn ramping_a_planned_test_stores_the_phase_that_decided() {
    let plan =
        json!({"metrics": ["spend"], "until": "auto", "target_effect": 0.01, "late_seconds": 0});
    let (node, api) = running(plan).await;
    send_winner(&api).await;
    edit(&api, POLICY, |policy| {
        policy["rules"][0]["serve"]["rollout"]["weights"][1]["weight"] = 9.into()
    })
    .await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    edit(&api, "/v1/metrics/spend", |metric| metric["cap"] = 1.into()).await;
    assert_eq!(
        results(&api, "").await["earlier_phases"][0]["verdict"]["winner"],
        "on"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_metric_that_is_added_after_the_end_is_exploratory() {
    let (node, api) = running(json!({"metrics": ["errors"]})).await;
    send_winner(&api).await;
    act(&api, "stop?late=0s").await;
    let verdict = final_results(&api).await["verdict"].take();
    let asked = results(&api, "?metric=spend,errors").await;
    assert_eq!(asked["verdict"], verdict);
    assert_eq!(
        column(&asked["variants"][0]["metrics"], "exploratory"),
        json!([null, true])
    );
    assert_eq!(asked["comparisons"][1]["outcome"], "better");
    edit(&api, TRIAL, |config| {
        config["metrics"] = json!(["errors", "spend"])
    })
    .await;
    assert_eq!(results(&api, "").await, asked);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rule_for_everyone_above_the_experiment_pauses_it() {
    let (node, api) = running(json!({})).await;
    let rule = json!({"when": [], "serve": {"variant": "off"}});
    edit(&api, POLICY, |policy| {
        policy["rules"] = json!([rule, policy["rules"][0]])
    })
    .await;
    assert_eq!(results(&api, "").await["paused"], true);
    edit(&api, POLICY, |policy| {
        policy["rules"] = json!([policy["rules"][1], rule])
    })
    .await;
    assert!(results(&api, "").await["paused"].is_null());
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn max_age_reuses_results_until_their_settings_change() {
    let (node, api) = running(json!({})).await;
    assert_eq!(subjects(&api, "").await, json!([0, 0]));
    send_winner(&api).await;
    assert_eq!(subjects(&api, "?max_age=1h").await, json!([0, 0]));
    edit(&api, "/v1/metrics/spend", |metric| metric["cap"] = 2.into()).await;
    assert_eq!(subjects(&api, "?max_age=1h").await, json!([200, 200]));
    node.shutdown().await;
}
