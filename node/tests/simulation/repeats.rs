//! Two environments get the same events, and one keeps no repeats. Their results must be equal.

use pennon_raft_store::values::Erasure;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

const ENVIRONMENTS: [&str; 2] = ["all", "first"];
/// Each experiment has a flag of its name, and buckets by this attribute.
const EXPERIMENTS: [(&str, Option<&str>); 2] = [("users", None), ("devices", Some("device"))];

struct Twins {
    cluster: Cluster,
    random: SmallRng,
    /// The versions that clients may still have.
    versions: Vec<u64>,
    sent: u64,
}

fn change(kind: &str, key: &str, value: Value) -> Value {
    json!({"op": "put", "kind": kind, "key": key, "value": value})
}

impl Twins {
    async fn start(seed: u64) -> Self {
        let (cluster, leader, core) = Cluster::upgraded().await;
        let mut changes = Vec::from(ENVIRONMENTS.map(|key| change("environment", key, json!({}))));
        changes.extend(EXPERIMENTS.map(|(key, _)| change("flag", key, FLAG.parse().unwrap())));
        changes.push(change("retention", "all", json!({"repeats": true})));
        changes.push(change(
            "metric",
            "spend",
            json!({"kind": "sum", "window_seconds": 3_600}),
        ));
        cluster.post(leader, "/v1/changes", changes.into()).await;
        for environment in ENVIRONMENTS {
            for (key, unit) in EXPERIMENTS {
                let body = json!({"flag": key, "control": "off", "metrics": ["spend"], "bucket_by": unit, "breakdowns": ["plan"]});
                cluster
                    .post(
                        leader,
                        &format!("/v1/environments/{environment}/experiments/{key}:start"),
                        body,
                    )
                    .await;
            }
        }
        Self {
            cluster,
            random: SmallRng::seed_from_u64(seed),
            versions: vec![core.view().version().get()],
            sent: 0,
        }
    }

    fn node(&mut self) -> usize {
        let running = Vec::from_iter((0..3).filter(|at| self.cluster.nodes[*at].is_some()));
        running[self.random.random_range(0..running.len())]
    }

    async fn write(&mut self, changes: Vec<Value>) {
        let at = self.node();
        let written = self
            .cluster
            .post(at, "/v1/changes?ack=committed", changes.into())
            .await;
        self.versions.push(written["version"].as_u64().unwrap());
        pause(1).await;
    }

    async fn begin_phase(&mut self, weight: i64) {
        let at = self.node();
        let mut changes = Vec::new();
        for environment in ENVIRONMENTS {
            for (key, _) in EXPERIMENTS {
                let mut policy = self
                    .cluster
                    .get(
                        at,
                        &format!("/v1/environments/{environment}/policies/{key}"),
                    )
                    .await["value"]
                    .take();
                policy["rules"][0]["serve"]["rollout"]["weights"][0]["weight"] = weight.into();
                let mut put = change("policy", key, policy);
                put["environment"] = environment.into();
                changes.push(put);
            }
        }
        self.write(changes).await;
    }

    fn event(&mut self, now_ms: u64) -> Value {
        let random = &mut self.random;
        let user = random.random_range(0..20_usize);
        let age_max_ms = if random.random_bool(0.1) {
            8_000_000
        } else {
            3_000_000
        };
        let time =
            jiff::Timestamp::from_millisecond((now_ms - random.random_range(0..age_max_ms)) as i64)
                .unwrap();
        let lag = usize::from(random.random_bool(0.1));
        let version = self.versions[self.versions.len().saturating_sub(1 + lag)];
        let (key, unit) = EXPERIMENTS[random.random_range(0..2)];
        // Visitors are their device, and users share several.
        let device = if user < 10 {
            user
        } else {
            random.random_range(0..4)
        };
        let bucket = unit.map_or(user, |_| device) + usize::from(random.random_bool(0.01));
        let variant = ["off", "on"][bucket % 2];
        let mut event = match random.random_bool(0.25) {
            true => json!({"metric": "spend", "value": random.random_range(1..100)}),
            false => json!({
                "flag": key, "experiment": key, "variant": variant, "version": version,
                "unit": unit.map(|_| device.to_string()), "attributes": {"plan": random.random_bool(0.1).to_string()},
            }),
        };
        self.sent += 1;
        event["id"] = self.sent.to_string().into();
        event["subject_key"] = user.to_string().into();
        event["at"] = time.to_string().into();
        event
    }

    /// Two nodes take events at once.
    async fn send(&mut self) {
        let nodes = [self.node(), self.node()];
        let now_ms = self.cluster.core(nodes[0]).await.sharing.time_ms();
        let batches = nodes.map(|at| (at, Value::from_iter((0..100).map(|_| self.event(now_ms)))));
        for environment in ENVIRONMENTS {
            let path = format!("/v1/environments/{environment}/events");
            let [one, other] = batches
                .each_ref()
                .map(|(at, events)| self.cluster.post(*at, &path, json!({"events": events})));
            let (one, other) = tokio::join!(one, other);
            assert_eq!([&one["rejected"], &other["rejected"]], [0; 2]);
        }
    }

    async fn read(&mut self, path: &str) -> [Value; 2] {
        let at = self.node();
        let [all, first] = ENVIRONMENTS.map(|name| format!("/v1/environments/{name}/{path}"));
        [
            self.cluster.get(at, &all).await,
            self.cluster.get(at, &first).await,
        ]
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn results_are_equal_through_late_events_shared_devices_erasures_phases_and_a_failover() {
    for seed in 0..3 {
        let mut twins = Twins::start(seed).await;
        let fails_at = twins.random.random_range(1..8);
        for hour in 1..=8 {
            twins.cluster.set_clocks(hour).await;
            twins.send().await;
            let subject = Erasure::key(&twins.random.random_range(0..20).to_string());
            twins
                .write(vec![change(
                    "erasure",
                    &subject,
                    json!({"requested_ms": hour}),
                )])
                .await;
            if hour == 4 {
                twins.begin_phase(3).await;
            }
            if hour == fails_at {
                let leader = twins.cluster.leader().await;
                twins.cluster.nodes[leader].take().unwrap().shutdown().await;
                twins.cluster.leader().await;
            }
        }
        for (key, _) in EXPERIMENTS {
            for phase in [1, 2] {
                let [all, first] = twins
                    .read(&format!("experiments/{key}/results?phase={phase}"))
                    .await;
                assert!(all["outcomes"][0]["used"].as_u64() > Some(0), "{all}");
                assert_eq!(all, first, "seed {seed}");
            }
        }
        let [all, first] = twins
            .read("events/status")
            .await
            .map(|status| status["retained"].as_u64().unwrap());
        assert!(first < all * 3 / 4, "{first} of {all}");
        twins.cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_stores_a_subject_once_per_step_and_day() {
    const PRODUCTION: &str = "/v1/environments/production";
    let (cluster, leader, _) = Cluster::upgraded().await;
    let changes = json!([
        change("flag", "tax", FLAG.parse().unwrap()),
        change("metric", "signup", json!({"kind": "conversion"})),
    ]);
    cluster.post(leader, "/v1/changes", changes).await;
    let ramp = json!({"steps": [1, 50, 100], "every_seconds": 3_600, "metric": "signup"});
    let path = format!("{PRODUCTION}/flags/tax:rollout");
    let started = cluster.post(leader, &path, ramp).await;
    pause(1).await;
    let experiment = format!("rollout-{}", started["version"]);
    let mut sent = 0;
    let mut post_twice = async || {
        let mut accepted = Vec::new();
        for _ in 0..2 {
            sent += 1;
            let events = Value::from_iter((0..50).map(|subject| {
                json!({"id": format!("{sent}-{subject}"), "subject_key": subject.to_string(),
                    "flag": "tax", "variant": "off", "experiment": experiment})
            }));
            let path = format!("{PRODUCTION}/events");
            let taken = cluster.post(leader, &path, json!({"events": events})).await;
            accepted.push(taken["accepted"].as_u64().unwrap());
        }
        accepted
    };
    assert_eq!(post_twice().await, [50, 0]);
    cluster.set_clocks(24).await;
    assert_eq!(post_twice().await, [50, 0], "another day");
    let path = format!("{PRODUCTION}/flags/tax:advance");
    cluster.call(leader, Method::POST, &path, None).await;
    pause(1).await;
    assert_eq!(post_twice().await, [50, 0], "another step");
    cluster.stop().await;
}
