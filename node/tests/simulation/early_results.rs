//! Results that a wrong clock has made final before their time.

use pennon_cluster::clock::Clock as _;

use super::*;

const TRIAL: &str = "/v1/environments/production/experiments/trial";
const DAY_HOURS: i64 = 24;

/// Starts a test that ends as `plan` says.
async fn start(plan: Value) -> (Cluster, usize) {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let flag: Value = FLAG.parse().unwrap();
    let changes = json!([
        {"op": "put", "kind": "flag", "key": "f", "value": flag},
        {"op": "put", "kind": "metric", "key": "buy", "value": {"kind": "conversion"}},
    ]);
    cluster.post(leader, "/v1/changes", changes).await;
    let mut body = json!({"flag": "f", "control": "off", "metrics": ["buy"], "target_effect": 0.5});
    body["until"] = plan;
    cluster.post(leader, &format!("{TRIAL}:start"), body).await;
    (cluster, leader)
}

/// Of these subjects, 20% buy with `off`, and `percent` with `on`.
async fn record(cluster: &Cluster, at: usize, subjects: std::ops::Range<usize>, percent: usize) {
    let mut events = Vec::new();
    for n in subjects {
        let (key, variant) = (n.to_string(), ["off", "on"][n % 2]);
        events.push(json!({
            "id": key, "subject_key": key, "flag": "f", "variant": variant, "experiment": "trial"
        }));
        if n / 2 % 10 * 10 < [20, percent][n % 2] {
            events.push(json!({"id": key, "subject_key": key, "metric": "buy"}));
        }
    }
    for events in events.chunks(1_000) {
        let path = "/v1/environments/production/events";
        cluster.post(at, path, json!({"events": events})).await;
    }
}

async fn results_at(cluster: &Cluster, hours: i64) -> Value {
    cluster.set_clocks(hours).await;
    pause(15).await;
    let leader = cluster.leader().await;
    cluster.get(leader, &format!("{TRIAL}/results")).await
}

fn in_days(days: u64) -> Value {
    let time_ms = TokioClock::start().unix_ms() + days * 86_400_000;
    let time = jiff::Timestamp::from_millisecond(time_ms as i64);
    time.unwrap().to_string().into()
}

#[tokio::test(start_paused = true)]
async fn final_results_cover_the_whole_test_after_a_jump_ahead() {
    for until in [in_days(14), json!("auto")] {
        let (cluster, leader) = start(until.clone()).await;
        record(&cluster, leader, 0..1_200, 20).await;
        let early = results_at(&cluster, 30 * DAY_HOURS).await;
        assert_eq!(early["backend"], "final", "{until}");

        let corrected = results_at(&cluster, 0).await;
        assert_eq!(corrected["backend"], "local", "{until}");
        assert_eq!(corrected["fixed_interval"], Value::Null);
        record(&cluster, leader, 1_200..4_000, 40).await;

        let last = results_at(&cluster, 17 * DAY_HOURS).await;
        assert_eq!(last["backend"], "final");
        assert_eq!(last["variants"][0]["subjects"], 2_000);
        assert_eq!(last["verdict"]["winner"], "on");
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_jump_back_loses_no_subject_of_final_results() {
    let (cluster, leader) = start(in_days(14)).await;
    record(&cluster, leader, 0..1_000, 40).await;
    let stored = results_at(&cluster, 17 * DAY_HOURS).await;
    let erasure = pennon_raft_store::values::Erasure::key("0");
    let erase =
        json!([{"op": "put", "kind": "erasure", "key": erasure, "value": {"requested_ms": 1}}]);
    cluster.post(leader, "/v1/changes", erase).await;

    results_at(&cluster, DAY_HOURS).await;
    let again = results_at(&cluster, 18 * DAY_HOURS).await;
    assert_eq!(again["backend"], "final");
    assert_eq!(again["variants"], stored["variants"]);
    cluster.stop().await;
}
