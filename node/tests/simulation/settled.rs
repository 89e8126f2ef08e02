//! `ack=settled` ends when every streaming client has the change, has said goodbye or can no longer be `FRESH`.

use pennon_client::admin::{Ack, Admin};
use pennon_client::api::{Expected as Precondition, ObjectName, Operation, WriteDelivery, ops};
use pennon_client::{Client, ClientBuilder, Polling, Subject};
use tokio::time::Instant;

use super::*;

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const PRODUCTION: &str = "/v1/environments/production";
/// Far below the staleness bound.
const PROMPT: Duration = Duration::from_secs(3);

fn admin(cluster: &Cluster, hosts: &[&str]) -> Admin {
    let urls = hosts.iter().map(|host| format!("http://{host}:7400"));
    let network = Arc::new(ClientNetwork(cluster.network.at("operator")));
    Admin::new(urls, None, network).unwrap()
}

fn builder(cluster: &Cluster, id: &str, server: &str) -> ClientBuilder {
    Client::builder([format!("http://{server}:7400")])
        .environment("production")
        .client_id(id)
        .connector(ClientNetwork(cluster.network.at(id)))
        .clock(ClientClock(TokioClock::start()))
        .seed(1)
}

/// A streaming client that all members know of.
async fn client(cluster: &Cluster, server: &str) -> Client {
    let client = builder(cluster, "web", server).connect().await.unwrap();
    pause(3).await;
    client
}

fn is_fresh_and_on(client: &Client) -> bool {
    client.status().is_fresh() && client.is_enabled("checkout", &Subject::new("ada"))
}

async fn disable(admin: Admin) -> WriteDelivery {
    let written = admin.call(ops::DisableFlag::new("production", "checkout"));
    written.await.unwrap().into_inner().delivery.unwrap()
}

/// Disables the flag with the default timeout and all URLs. Returns how long that took to settle.
async fn settle(cluster: &Cluster) -> Duration {
    let began = Instant::now();
    let receipt = disable(admin(cluster, &NODES).with_ack_settled()).await;
    assert!(receipt.complete, "{receipt:?}");
    began.elapsed()
}

async fn assert_awaited(cluster: &Cluster, client: &Client) {
    assert!(is_fresh_and_on(client));
    settle(cluster).await;
    assert!(!is_fresh_and_on(client));
}

fn silence(cluster: &Cluster, host: &str, others: &[&str]) {
    for other in others {
        cluster.network.hole(host, other, true);
        cluster.network.hole(other, host, true);
    }
}

#[tokio::test(start_paused = true)]
async fn delivered_is_incomplete_while_a_reconnecting_client_lacks_the_change() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    let hurried = admin(&cluster, &NODES).with_timeout(PROMPT);
    let receipt = disable(hurried.with_ack(Ack::Delivered)).await;
    assert!(is_fresh_and_on(&web));
    assert!(!receipt.complete, "{receipt:?}");
}

#[tokio::test(start_paused = true)]
async fn delivered_outlasts_a_killed_client_with_one_url_or_several() {
    for hosts in [&NODES[..1], &NODES] {
        let (cluster, ..) = Cluster::upgraded().await;
        let web = client(&cluster, "n1").await;
        cluster.network.cut("web", true);
        let receipt = disable(admin(&cluster, hosts).with_ack(Ack::Delivered)).await;
        assert!(receipt.complete, "{hosts:?}: {receipt:?}");
        assert!(!is_fresh_and_on(&web));
    }
}

/// A caller with several URLs asks again only if the node has used all the time that it was given.
#[tokio::test(start_paused = true)]
async fn delivered_uses_all_its_time_for_a_slow_client_of_a_relay() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    let _web = client(&cluster, "relay").await;
    silence(&cluster, "web", &["relay"]);
    disable(admin(&cluster, &NODES).with_ack(Ack::Applied)).await;

    // The node asks the relay in rounds. These timeouts end at every point of a round.
    let timeouts = (1_000..1_300).step_by(5).map(Duration::from_millis);
    let waits = timeouts.map(|timeout| {
        let admin = admin(&cluster, &["n0"]).with_timeout(timeout);
        async move {
            let began = Instant::now();
            let receipt = disable(admin.with_ack(Ack::Delivered)).await;
            assert!(!receipt.complete, "{receipt:?}");
            let given_ms = timeout.mul_f64(0.9).as_millis();
            let took_ms = began.elapsed().as_millis();
            assert!(took_ms >= given_ms, "{took_ms} of {given_ms} ms");
        }
    });
    futures_util::future::join_all(waits).await;
}

#[tokio::test(start_paused = true)]
async fn it_ends_once_connected_clients_have_the_change() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    assert!(settle(&cluster).await < PROMPT);
    assert!(!is_fresh_and_on(&web));
}

#[tokio::test(start_paused = true)]
async fn it_waits_until_a_reconnecting_client_is_stale() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_ends_when_a_reconnecting_client_returns() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    let heal = async {
        pause(1).await;
        cluster.network.cut("web", false);
    };
    let (took, ()) = tokio::join!(settle(&cluster), heal);
    assert!(took < 2 * PROMPT, "{took:?}");
    assert!(web.status().is_fresh() && !is_fresh_and_on(&web));
}

#[tokio::test(start_paused = true)]
async fn it_waits_until_a_frozen_client_is_stale() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    silence(&cluster, "web", &NODES);
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_clients_of_an_unreachable_node() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let lost = NODES[if leader == 2 { 1 } else { 2 }];
    let web = client(&cluster, lost).await;
    let others = Vec::from_iter(NODES.into_iter().filter(|node| *node != lost));
    silence(&cluster, lost, &others);
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_clients_that_restarted_nodes_have_forgotten() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    roster::restart_all(&mut cluster).await;
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_clients_of_a_silent_relay() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    let web = client(&cluster, "relay").await;
    silence(&cluster, "relay", &NODES);
    pause(4).await;
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_client_that_is_reconnecting_to_a_relay() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    let web = client(&cluster, "relay").await;
    cluster.network.cut("web", true);
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_clients_of_a_relay_that_has_stopped() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    let web = client(&cluster, "relay").await;
    relay.shutdown().await;
    assert_awaited(&cluster, &web).await;
}

#[tokio::test(start_paused = true)]
async fn a_process_that_said_goodbye_is_no_laggard_although_one_with_its_id_was_killed() {
    let (cluster, ..) = Cluster::upgraded().await;
    let _killed = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    pause(15).await;
    let successor = builder(&cluster, "other-host", "n1").client_id("web");
    successor.seed(2).connect().await.unwrap().close().await;
    let receipt = disable(admin(&cluster, &NODES).with_ack_settled()).await;
    assert!(receipt.complete);
    assert_eq!(receipt.delivery.laggards.unwrap_or_default(), []);
    assert_eq!(receipt.delivery.absent.unwrap().probably_exited, 1);
}

#[tokio::test(start_paused = true)]
async fn it_does_not_wait_for_clients_that_said_goodbye_or_only_poll() {
    for server in ["n1", "relay"] {
        let (mut cluster, ..) = Cluster::upgraded().await;
        let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
        client(&cluster, server).await.close().await;
        let poller = builder(&cluster, "job", server).polling(Polling::Only);
        let poller = poller.connect().await.unwrap();
        cluster.network.cut("job", true);
        let unnamed_poll = format!("{PRODUCTION}/snapshot");
        let unnamed = admin(&cluster, &[server]);
        let polled = unnamed.request(Method::GET, &unnamed_poll, http::HeaderMap::new(), None);
        polled.await.unwrap();
        assert!(settle(&cluster).await < PROMPT, "{server}");
        assert!(is_fresh_and_on(&poller));
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_does_not_exempt_a_client_that_had_a_stream() {
    let (cluster, ..) = Cluster::upgraded().await;
    let read = async |at, route: &str| {
        let request = http::Request::get(format!("{PRODUCTION}/{route}?client=web"));
        let request = request.header("pennon-client-instance", "1");
        let response = ask(&cluster.network, at, request.body(Full::default()).unwrap()).await;
        assert!(response.status().is_success(), "{response:?}");
    };
    read(0, "stream").await;
    pause(3).await;
    read(1, "snapshot").await;
    assert!(settle(&cluster).await > 3 * PROMPT);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_leaves_the_write_committed_and_the_wait_incomplete() {
    let (cluster, _, core) = Cluster::upgraded().await;
    let (_web, before) = (client(&cluster, "n1").await, core.view().version());
    cluster.network.cut("web", true);
    let receipt = disable(
        admin(&cluster, &NODES)
            .with_ack_settled()
            .with_timeout(PROMPT),
    )
    .await;
    assert!(!receipt.complete && core.view().version() > before);
    assert_eq!(receipt.delivery.laggards.unwrap()[0].id, "web");
}

#[tokio::test(start_paused = true)]
async fn the_wait_moves_on_when_its_node_hangs() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    let hang = async {
        pause(1).await;
        silence(&cluster, "operator", &["n0"]);
    };
    tokio::join!(assert_awaited(&cluster, &web), hang);
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_clients_of_a_deleted_environment() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "n1").await;
    cluster.network.cut("web", true);
    let policy = ObjectName::policy("production", "checkout");
    let delete = |object| ops::DeleteObject::new(object).expecting(Precondition::Exists);
    admin(&cluster, &NODES).call(delete(&policy)).await.unwrap();
    let environment = ObjectName::new("environment", None, "production");
    let waiting = admin(&cluster, &NODES).with_ack_settled();
    let written = waiting.call(delete(&environment)).await.unwrap();
    assert!(written.into_inner().delivery.unwrap().complete);
    assert!(!web.status().is_fresh());
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn each_route_waits_long_enough_by_default() {
    for (method, path, pointer) in [
        (
            Method::POST,
            format!("{PRODUCTION}/flags/checkout:disable"),
            "/delivery/complete",
        ),
        (Method::GET, format!("{PRODUCTION}/receipts"), "/complete"),
        (Method::GET, "/v1/receipts".into(), "/complete"),
    ] {
        let (cluster, _, core) = Cluster::upgraded().await;
        let web = client(&cluster, "n1").await;
        silence(&cluster, "web", &NODES);
        if method == Method::GET {
            version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
        }
        let target = format!("{path}?ack=settled");
        let response = cluster.call(0, method, &target, None).await;
        assert_eq!(response.pointer(pointer), Some(&json!(true)), "{response}");
        assert!(!is_fresh_and_on(&web), "{path}");
    }
}
