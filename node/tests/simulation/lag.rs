//! A client that comes to a node which has lagged for long leaves it as soon as the first clients did (I16).

use std::sync::atomic::AtomicUsize;

use pennon_client::{Client, Connecting, Connector, Endpoint};
use tokio::time::Instant;

use super::*;

/// Seconds after which a node that finds no fresher one has just sent its clients away, and does so next in half a minute.
const LONG_LAG: u64 = 37;

/// A load balancer that leads to the node that the test chooses.
#[derive(Clone)]
struct Balancer {
    network: MemoryNetwork,
    node: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
}

impl Connector for Balancer {
    fn connect<'a>(&'a self, _: &'a Endpoint) -> Connecting<'a> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        let address = api(self.node.load(Ordering::Relaxed));
        let connecting = self.network.connect(&address);
        Box::pin(async { Ok(Box::new(connecting.await?) as Box<dyn pennon_client::Io>) })
    }
}

/// A cluster whose staleness bound is too long to move a client.
async fn cluster_with_long_bound() -> (Cluster, usize, Arc<Core>) {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let production = ObjectId::environment_object("production");
    let bound = put(
        production,
        r#"{"staleness_bound_ms":600000}"#,
        Expected::Any,
    );
    version_of(&core.submit(request(vec![bound]), WITHIN).await.unwrap());
    pause(1).await;
    (cluster, leader, core)
}

fn cut_off(cluster: &Cluster, at: usize) {
    for next in 1..3 {
        let [node, other] = [at, (at + next) % 3].map(|at| format!("n{at}"));
        cluster.network.hole(&node, &other, true);
        cluster.network.hole(&other, &node, true);
    }
}

async fn client_at(cluster: &Cluster, at: usize) -> (Client, Balancer) {
    let balancer = Balancer {
        network: cluster.network.at("shop"),
        node: Arc::new(at.into()),
        connections: Arc::default(),
    };
    let builder = Client::builder(["http://balancer:7400"])
        .environment("production")
        .connector(balancer.clone())
        .clock(ClientClock(TokioClock::start()))
        .seed(7);
    (builder.connect().await.unwrap(), balancer)
}

#[tokio::test(start_paused = true)]
async fn a_new_client_leaves_a_node_that_has_lagged_for_long_within_two_seconds() {
    let (cluster, leader, core) = cluster_with_long_bound().await;
    let cut = (leader + 1) % 3;
    cut_off(&cluster, cut);
    pause(LONG_LAG).await;
    let (client, balancer) = client_at(&cluster, cut).await;
    balancer.node.store(leader, Ordering::Relaxed);
    let version = version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    let delivered = client.wait_for(version, Duration::from_secs(2)).await;
    delivered.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_the_balancer_sends_back_six_times_has_a_kill_switch_within_five_seconds() {
    let (cluster, leader, core) = cluster_with_long_bound().await;
    let cut = (leader + 1) % 3;
    let (client, balancer) = client_at(&cluster, cut).await;
    cut_off(&cluster, cut);
    let version = version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    balancer.connections.store(0, Ordering::Relaxed);
    tokio::spawn(async move {
        while balancer.connections.load(Ordering::Relaxed) < 6 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        balancer.node.store(leader, Ordering::Relaxed);
    });
    let delivered = client.wait_for(version, Duration::from_secs(5)).await;
    delivered.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_refuses_a_receipt_that_it_would_lose() {
    let (cluster, leader, core) = cluster_with_long_bound().await;
    let cut = (leader + 1) % 3;
    cut_off(&cluster, cut);
    let version = version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    for (at, status) in [(cut, 503), (leader, 204)] {
        let receipt = json!({"client": "shop", "version": version}).to_string();
        let post = http::Request::post("/v1/environments/production/receipts");
        let post = post.header("content-type", "application/json");
        let response = ask(&cluster.network, at, post.body(receipt.into()).unwrap()).await;
        assert_eq!(response.status(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lags_refuses_a_client_with_a_later_version_at_once() {
    let (cluster, leader, core) = cluster_with_long_bound().await;
    let cut = (leader + 1) % 3;
    cut_off(&cluster, cut);
    let version = version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    pause(2).await;
    for (path, accept) in [
        ("stream", "text/event-stream"),
        ("snapshot", "application/json"),
    ] {
        let path = format!("/v1/environments/production/{path}?since={version}");
        let get = http::Request::get(&path).header("accept", accept);
        let began = Instant::now();
        let response = ask(&cluster.network, cut, get.body(Full::default()).unwrap()).await;
        assert_eq!(response.status(), 503, "{path}");
        assert_eq!(began.elapsed(), Duration::ZERO, "{path}");
        assert_eq!(response.headers()["retry-after"], "0", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_a_client_reconnects_less_and_less_often() {
    let (cluster, leader, _) = cluster_with_long_bound().await;
    let (_client, balancer) = client_at(&cluster, leader).await;
    (0..3).for_each(|at| cluster.network.cut(&peer(at), true));
    let mut counts = Vec::new();
    for _ in 0..2 {
        pause(60).await;
        counts.push(balancer.connections.swap(0, Ordering::Relaxed));
    }
    assert!((5..=20).contains(&counts[0]), "{counts:?}");
    assert!((1..=3).contains(&counts[1]), "{counts:?}");
}
