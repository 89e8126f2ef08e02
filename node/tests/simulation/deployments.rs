//! An enable that waits for `shop >= 2.4` never runs while an older process does, whatever fails.

use pennon_client::Client;
use pennon_server::relay::Relay;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::relays::start_relay;
use super::*;

const PRODUCTION: &str = "/v1/environments/production";
const OLD: &str = "2.3.9";
const NEW: &str = "2.4.0";
const PODS: usize = 3;

struct Pod {
    client: Client,
    is_old: bool,
}

struct Deploy {
    cluster: Cluster,
    pods: Vec<Pod>,
    starts: u64,
    /// Seconds for which no old process has run.
    quiet: u64,
    is_on: bool,
}

impl Deploy {
    /// The first pod of the list is behind the relay.
    async fn start(&mut self, slot: usize, version: &str) -> Pod {
        self.starts += 1;
        let id = format!("shop-{}", self.starts);
        let urls = match slot {
            0 => vec!["http://relay:7400".to_owned()],
            _ => Vec::from_iter((0..3).map(|at| format!("http://{}", api(at)))),
        };
        let client = Client::builder(urls)
            .environment("production")
            .service("shop")
            .service_version(version)
            .client_id(&id)
            .connector(ClientNetwork(self.cluster.network.at(&id)))
            .clock(ClientClock(TokioClock::start()))
            .seed(self.starts);
        if version == OLD {
            self.quiet = 0;
        }
        Pod {
            client: client.connect().await.unwrap(),
            is_old: version == OLD,
        }
    }

    async fn replace(&mut self, slot: usize, version: &str, says_goodbye: bool) {
        if says_goodbye {
            self.pods[slot].client.close().await;
        }
        drop(self.pods.remove(slot));
        pause(1).await;
        let pod = self.start(slot, version).await;
        self.pods.insert(slot, pod);
    }

    /// Lets time pass, and checks the moment at which the flag turns on.
    async fn watch(&mut self, seconds: u64) {
        for _ in 0..seconds {
            pause(1).await;
            let has_old = self.pods.iter().any(|pod| pod.is_old);
            self.quiet = if has_old { 0 } else { self.quiet + 1 };
            let policy = ObjectId::policy(environment(), "checkout");
            for at in 0..3 {
                let view = self.cluster.core(at).await.view();
                let is_on = view
                    .object(&policy)
                    .unwrap()
                    .value
                    .contains(r#""enabled":true"#);
                // Starting a pod takes a second or two that are not counted.
                assert!(self.is_on || !is_on || self.quiet >= 50, "{}", self.quiet);
                self.is_on |= is_on;
            }
        }
    }

    async fn cut_off(&mut self, host: &str, seconds: u64) {
        for is_cut in [true, false] {
            let nodes = (0..3).map(|at| format!("n{at}"));
            for node in nodes.filter(|node| node != host) {
                self.cluster.network.hole(host, &node, is_cut);
                self.cluster.network.hole(&node, host, is_cut);
            }
            self.watch(if is_cut { seconds } else { 20 }).await;
        }
    }

    async fn disturb(&mut self, random: &mut SmallRng) {
        let slot = random.random_range(0..PODS);
        let node = random.random_range(0..3);
        let seconds = random.random_range(5..100);
        match random.random_range(0..10) {
            0 => self.cut_off("relay", seconds).await,
            1 => self.cut_off(&format!("n{node}"), seconds).await,
            2 => {
                let leader = self.cluster.leader().await;
                self.cluster.nodes[leader].take().unwrap().shutdown().await;
                self.cluster.start_node(leader).await;
                self.watch(15).await;
            }
            // A crash loop, whose processes end between two looks of the leader.
            3 => {
                for _ in 0..3 {
                    self.start(slot, OLD).await.client.close().await;
                    self.watch(40).await;
                }
            }
            4 => self.replace(slot, OLD, true).await,
            _ => self.replace(slot, NEW, random.random_bool(0.8)).await,
        }
        self.watch(random.random_range(1..40)).await;
    }
}

/// Old pods run, and the enable waits.
async fn before_deploy(seed: u64) -> (Deploy, Relay) {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    let relay = start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    let flag = format!("{PRODUCTION}/flags/checkout");
    let disable = format!("{flag}:disable");
    cluster.call(leader, Method::POST, &disable, None).await;
    let mut deploy = Deploy {
        cluster,
        pods: Vec::new(),
        starts: 1_000 * seed,
        quiet: 0,
        is_on: false,
    };
    for slot in 0..PODS {
        let pod = deploy.start(slot, OLD).await;
        deploy.pods.push(pod);
    }
    let enable = format!("{flag}:enable?once=shop%3E%3D2.4");
    let cluster = &deploy.cluster;
    cluster.call(leader, Method::POST, &enable, None).await;
    (deploy, relay)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_wait_of_hours_is_not_late_and_a_clock_jump_does_not_shorten_the_minute() {
    let (mut deploy, relay) = before_deploy(0).await;
    let mistyped = format!("{PRODUCTION}/flags/checkout:enable?once=shopp%3E%3D2.4");
    let cluster = &deploy.cluster;
    cluster.call(0, Method::POST, &mistyped, None).await;
    for slot in 0..PODS {
        deploy.replace(slot, NEW, true).await;
    }
    deploy.watch(5).await;
    deploy.cluster.set_clocks(3).await;
    deploy.watch(5).await;
    let findings = deploy.cluster.get(0, "/v1/findings").await.to_string();
    assert!(findings.contains("did you mean shop?"), "{findings}");
    assert!(!findings.contains("for shop >= 2.4"), "{findings}");
    assert!(!findings.contains("none stuck"), "{findings}");
    deploy.watch(70).await;
    assert!(deploy.is_on);
    drop(deploy.pods);
    relay.shutdown().await;
    deploy.cluster.stop().await;
}

async fn deploy(seed: u64) {
    let (mut deploy, relay) = before_deploy(seed).await;
    let mut random = SmallRng::seed_from_u64(seed);
    // The straggler is behind the relay, so the other pods alone would complete the deployment.
    for slot in 1..PODS {
        deploy.replace(slot, NEW, true).await;
    }
    for _ in 0..8 {
        deploy.disturb(&mut random).await;
    }
    for slot in 0..PODS {
        if deploy.pods[slot].is_old {
            deploy.replace(slot, NEW, true).await;
        }
    }
    // A process that was replaced without a goodbye holds it for ten minutes, and then it takes one more.
    for _ in 0..12 {
        if !deploy.is_on {
            deploy.watch(60).await;
        }
    }
    assert!(deploy.is_on, "seed {seed}");
    drop(deploy.pods);
    relay.shutdown().await;
    deploy.cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_flag_turns_on_only_after_the_last_old_process() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let first = number("PENNON_SEED").unwrap_or(1);
    for seed in first..first + number("PENNON_RUNS").unwrap_or(1) {
        println!("seed {seed}");
        deploy(seed).await;
    }
}
