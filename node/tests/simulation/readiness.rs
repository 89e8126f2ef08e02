//! `/readyz?for=ofrep` fails on a stale node or relay only while another node is fresh.

use pennon_client::admin::Admin;
use tokio::time::Instant;

use super::*;

/// Seconds until a process that is cut off is stale and has asked the others.
const UNTIL_STALE: u64 = 20;

async fn is_ready(cluster: &Cluster, host: &str, purpose: &str) -> bool {
    let network = Arc::new(ClientNetwork(cluster.network.at("kubelet")));
    let admin = Admin::new([format!("http://{host}:7400")], None, network).unwrap();
    let (admin, path) = (admin.with_attempts_max(1), format!("/readyz{purpose}"));
    let began = Instant::now();
    let response = admin.request(Method::GET, &path, http::HeaderMap::new(), None);
    let response = response.await;
    assert_eq!(began.elapsed(), Duration::ZERO, "a probe never waits");
    match response {
        Ok(_) => true,
        Err(error) if error.status() == Some(503) => false,
        Err(error) => panic!("{error}"),
    }
}

async fn serves_ofrep(cluster: &Cluster, host: &str) -> bool {
    is_ready(cluster, host, "?for=ofrep").await
}

/// A network on which one host cannot open connections to peer ports.
struct WithoutPeers(MemoryNetwork);

impl pennon_cluster::net::Connect for WithoutPeers {
    fn connect(
        &self,
        address: &str,
    ) -> pennon_cluster::net::BoxFuture<'static, std::io::Result<pennon_cluster::net::BoxedIo>>
    {
        self.0.connect(&address.replace(":7500", ":1"))
    }
}

/// Restarts a follower without peer connections in either direction, and returns its index.
async fn restart_without_peers(cluster: &mut Cluster, leader: usize) -> usize {
    let at = (leader + 1) % 3;
    let host = format!("n{at}");
    cluster.nodes[at].take().unwrap().shutdown().await;
    cluster.network.cut(&peer(at), true);
    let surroundings = Surroundings {
        storage: Storage::Memory(Arc::new(cluster.disks[at].clone())),
        clock: Arc::new(cluster.clock),
        connect: Arc::new(WithoutPeers(cluster.network.at(&host))),
        seed: 77,
        api: Box::new(cluster.network.listen(&api(at))),
        peer: Box::new(cluster.network.listen(&peer(at))),
    };
    let node = Node::start(NodeOptions::single(host), surroundings).await;
    cluster.nodes[at] = Some(node.unwrap());
    at
}

#[tokio::test(start_paused = true)]
async fn a_node_without_peer_connections_is_not_ready_while_another_is_fresh() {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    let cut = restart_without_peers(&mut cluster, leader).await;
    pause(2 * UNTIL_STALE).await;
    for at in 0..3 {
        assert_eq!(serves_ofrep(&cluster, &format!("n{at}")).await, at != cut);
    }
    assert!(!is_ready(&cluster, &format!("n{cut}"), "?for=startup").await);
}

// I16
#[tokio::test(start_paused = true)]
async fn a_node_that_loses_its_peers_leaves_the_balancer_within_two_seconds() {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    let cut = format!("n{}", restart_without_peers(&mut cluster, leader).await);
    pause(2).await;
    assert!(!serves_ofrep(&cluster, &cut).await);
}

#[tokio::test(start_paused = true)]
async fn an_election_takes_no_survivor_out_of_the_balancer() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let survivors = [1, 2].map(|next| format!("n{}", (leader + next) % 3));
    for survivor in &survivors {
        cluster.network.hole(&format!("n{leader}"), survivor, true);
        cluster.network.hole(survivor, &format!("n{leader}"), true);
    }
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        for survivor in &survivors {
            assert!(serves_ofrep(&cluster, survivor).await, "{survivor}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn such_a_node_is_ready_again_when_the_others_lose_their_quorum() {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    let cut = format!("n{}", restart_without_peers(&mut cluster, leader).await);
    pause(UNTIL_STALE).await;
    assert!(!serves_ofrep(&cluster, &cut).await);
    cluster.nodes[leader].take().unwrap().shutdown().await;
    pause(UNTIL_STALE + 5).await;
    assert!(serves_ofrep(&cluster, &cut).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reaches_nobody_stays_ready() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let cut = format!("n{}", (leader + 1) % 3);
    for other in [leader, (leader + 2) % 3].map(|at| format!("n{at}")) {
        cluster.network.hole(&cut, &other, true);
        cluster.network.hole(&other, &cut, true);
    }
    pause(UNTIL_STALE).await;
    assert!(!is_ready(&cluster, &cut, "?for=stream").await);
    assert!(serves_ofrep(&cluster, &cut).await);
}

#[tokio::test(start_paused = true)]
async fn all_stay_ready_throughout_an_outage() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    (0..3).for_each(|at| cluster.network.cut(&peer(at), true));
    for _ in 0..4 * UNTIL_STALE {
        tokio::time::sleep(Duration::from_millis(250)).await;
        for host in ["n0", "n1", "n2", "relay"] {
            assert!(serves_ofrep(&cluster, host).await, "{host}");
        }
    }
    assert!(!is_ready(&cluster, "n0", "?for=stream").await);
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_a_fresh_cluster_refuses_is_ready_only_as_a_sidecar() {
    let (mut cluster, _, core) = Cluster::upgraded().await;
    let _relay = relays::start_relay(&mut cluster, &MemoryDisk::new(), None).await;
    // The first token turns on authentication, and the relay has none.
    let token = pennon_client::admin::NewToken::admin();
    let value = token.value().to_string();
    let close = put(ObjectId::token(token.id()), &value, Expected::Absent);
    version_of(&core.submit(request(vec![close]), WITHIN).await.unwrap());
    pause(UNTIL_STALE).await;
    assert!(!serves_ofrep(&cluster, "relay").await);
    assert!(is_ready(&cluster, "relay", "").await);
}
