//! Rollouts with a canary, with real clients that crash on the variant or do not.

use pennon_client::{Client, Subject};

use super::*;

const HOSTS: [&str; 4] = ["web-1", "web-2", "web-3", "web-4"];
const PRODUCTION: &str = "/v1/environments/production";

/// Four processes that read the flag `risky` every second, and are restarted if they crash.
struct Service {
    cluster: Cluster,
    clients: Vec<Client>,
    starts: u64,
    urls: Vec<String>,
    rollout: String,
    /// The hosts that got the variant, in order.
    exposed: Vec<&'static str>,
}

impl Service {
    async fn with_rollout() -> Self {
        let urls = (0..3).map(|at| format!("http://{}", api(at)));
        Self::at(Cluster::upgraded().await.0, urls.collect()).await
    }

    async fn at(cluster: Cluster, urls: Vec<String>) -> Self {
        let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
        let changes = json!([{"op": "put", "kind": "flag", "key": "risky", "value": flag}]);
        cluster.post(0, "/v1/changes", changes).await;
        let ramp = json!({"steps": [100], "every_seconds": 70, "canary": 1});
        let started = cluster
            .post(0, &format!("{PRODUCTION}/flags/risky:rollout"), ramp)
            .await;
        let rollout = format!(
            "/v1/pending-changes/{}",
            started["pending"].as_str().unwrap()
        );
        let mut service = Self {
            cluster,
            clients: Vec::new(),
            starts: 0,
            urls,
            rollout,
            exposed: Vec::new(),
        };
        for host in HOSTS {
            let client = service.start(host).await;
            service.clients.push(client);
        }
        service
    }

    async fn start(&mut self, host: &str) -> Client {
        self.starts += 1;
        let builder = Client::builder(&self.urls)
            .environment("production")
            .service("shop")
            .host(host)
            .connector(ClientNetwork(self.cluster.network.at(host)))
            .clock(ClientClock(TokioClock::start()))
            .seed(self.starts);
        builder.connect().await.unwrap()
    }

    async fn read_flags(&mut self, crashes: bool) {
        for (at, host) in HOSTS.into_iter().enumerate().take(self.clients.len()) {
            let subject = Subject::new("ada");
            let [_, has_variant] =
                ["healthy", "risky"].map(|flag| self.clients[at].is_enabled(flag, &subject));
            if !has_variant {
                continue;
            }
            if !self.exposed.contains(&host) {
                self.exposed.push(host);
            }
            if crashes {
                self.clients[at] = self.start(host).await;
            }
        }
    }

    /// Runs until the timeline has this event, and returns its events so far.
    async fn run_until(&mut self, event: &str, crashes: bool) -> String {
        let mut events = String::new();
        for _ in 0..600 {
            self.read_flags(crashes).await;
            pause(2).await;
            let leader = self.cluster.leader().await;
            let change = self.cluster.get(leader, &self.rollout).await;
            let timeline = change["value"]["timeline"].as_array().unwrap().iter();
            events = Vec::from_iter(timeline.map(|one| one["event"].as_str().unwrap())).join(" ");
            if events.contains(event) {
                return events;
            }
        }
        panic!("no {event} in {events}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_variant_that_crashes_its_canary_twice_is_rolled_back() {
    let mut service = Service::with_rollout().await;
    let events = service.run_until("rolled_back", true).await;
    assert_eq!(events.matches("served").count(), 2, "{events}");
    assert_eq!(service.exposed.len(), 1);
    service.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_healthy_variant_passes_through_a_failover_and_a_crash_loop_then_rolls_back() {
    let mut service = Service::with_rollout().await;
    service.run_until("confirmed", false).await;
    assert_eq!(service.exposed.len(), 1);
    let leader = service.cluster.leader().await;
    service.cluster.nodes[leader]
        .take()
        .unwrap()
        .shutdown()
        .await;
    service.cluster.start_node(leader).await;
    let events = service.run_until("confirmed step", false).await;
    assert!(!events.contains("withdrawn"), "{events}");
    let events = service.run_until("rolled_back", true).await;
    assert!(events.contains("step held rolled_back"), "{events}");
    service.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_canary_works_behind_a_relay() {
    for (crashes, event) in [(true, "rolled_back"), (false, "confirmed")] {
        let (mut cluster, ..) = Cluster::upgraded().await;
        let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
        let mut service = Service::at(cluster, vec!["http://relay:7400".into()]).await;
        service.run_until(event, crashes).await;
        assert_eq!(service.exposed.len(), 1);
        service.cluster.stop().await;
    }
}

/// Starts a second rollout, of a flag that the same processes read and that harms none of them.
async fn start_healthy_rollout(service: &Service) -> String {
    let flag = FLAG.parse::<Value>().unwrap();
    let changes = json!([{"op": "put", "kind": "flag", "key": "healthy", "value": flag}]);
    service.cluster.post(0, "/v1/changes", changes).await;
    let ramp = json!({"steps": [100], "every_seconds": 70, "canary": 1});
    let path = format!("{PRODUCTION}/flags/healthy:rollout");
    let started = service.cluster.post(0, &path, ramp).await;
    let key = started["pending"].as_str().unwrap();
    format!("/v1/pending-changes/{key}")
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_crashing_canary_does_not_fail_another_rollout() {
    let mut service = Service::with_rollout().await;
    let healthy = start_healthy_rollout(&service).await;
    service.run_until("rolled_back", true).await;
    service.rollout = healthy;
    let events = service.run_until("confirmed step", false).await;
    assert!(!events.contains("withdrawn"), "{events}");
    service.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn on_two_hosts_the_second_canary_waits_for_the_first() {
    let mut service = Service::with_rollout().await;
    for client in service.clients.split_off(2) {
        client.close().await;
    }
    let both = [
        start_healthy_rollout(&service).await,
        service.rollout.clone(),
    ];
    let mut reasons = String::new();
    for _ in 0..600 {
        service.read_flags(false).await;
        pause(2).await;
        let mut changes = Vec::new();
        for path in &both {
            changes.push(service.cluster.get(0, path).await["value"].take());
        }
        let serving = changes
            .iter()
            .filter(|one| one["canary"]["is_serving"] == true);
        assert!(serving.count() <= 1, "{changes:?}");
        reasons.extend(changes.iter().filter_map(|one| one["held"].as_str()));
        if changes.iter().all(|one| one["step"] == 2) {
            assert!(
                reasons.contains("the canary of rollout production-"),
                "{reasons}"
            );
            return service.cluster.stop().await;
        }
    }
    panic!("they did not both pass: {reasons}");
}
