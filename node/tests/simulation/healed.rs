//! After a partition: whoever was cut off has what is new and calls it FRESH within one heartbeat interval,
//! however long it lasted and whatever it looked like to those who were in it.
//!
//! Left out: TCP, which waits before it sends again what was lost (`scripts/bench partition`).

use futures_util::future::join_all;
use pennon_client::Client;

use super::receipts::client;
use super::*;

/// How often streams have heartbeats when the environment says nothing of its staleness bound.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(2);

/// Clients, spread over the nodes.
const CLIENTS: usize = 15;

/// How long partitions last, in milliseconds: around every time after which something else is tried.
const CUTS_MS: [u64; 6] = [300, 1_500, 4_500, 6_100, 11_000, 25_000];

/// What is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    /// The connections of all clients end, and new ones are refused.
    Refused,
    /// What clients and nodes send each other vanishes.
    Silent,
    /// The others do not reach this node. Its clients do, all the time.
    NodeAlone(usize),
    /// Nobody reaches this node.
    NodeGone(usize),
    /// What this node and the others send each other vanishes. Its clients reach it.
    NodeSilent(usize),
}

impl Lost {
    fn set(self, network: &MemoryNetwork, lost: bool) {
        match self {
            Lost::Refused => (0..CLIENTS).for_each(|n| network.cut(&name(n), lost)),
            Lost::Silent => (0..CLIENTS).for_each(|n| {
                let node = format!("n{}", n % 3);
                network.hole(&name(n), &node, lost);
                network.hole(&node, &name(n), lost);
            }),
            Lost::NodeAlone(node) => network.cut(&peer(node), lost),
            Lost::NodeGone(node) => network.cut(&format!("n{node}"), lost),
            Lost::NodeSilent(node) => (1..3).for_each(|n| {
                let [node, other] = [node, (node + n) % 3].map(|at| format!("n{at}"));
                network.hole(&node, &other, lost);
                network.hole(&other, &node, lost);
            }),
        }
    }
}

fn name(client: usize) -> String {
    format!("client-{client}")
}

/// A flag that no environment has: no news for any client, but each has all there is only once it knows that.
/// Nodes look for such news four times in a heartbeat interval, so these partitions last longer than that.
fn elsewhere(n: u32) -> Request {
    let flag = ObjectId::flag(format!("elsewhere-{n}"));
    request(vec![put(flag, FLAG, Expected::Absent)])
}

/// Waits until a client has a version and calls it FRESH: before that it may still answer with defaults.
async fn converged(client: &Client, version: Version) {
    client.wait_for(version, WITHIN).await.unwrap();
    let mut news = client.status_watch();
    while !client.status().is_fresh() {
        news.next().await;
    }
}

/// Lets something change in a partition, for each time it can last, and waits for all clients behind it.
/// `lost` is told who leads.
async fn heals(lost: impl Fn(usize) -> Lost, change: impl Fn(u32) -> Request, cuts_ms: &[u64]) {
    let (cluster, ..) = Cluster::written().await;
    let clients = (0..CLIENTS).map(async |n| client(&cluster, &name(n), n % 3, n as u64).await);
    let clients: Vec<Client> = join_all(clients).await;
    for (n, cut_ms) in (0..).zip(cuts_ms.iter().copied()) {
        let lost = lost(cluster.leader().await);
        lost.set(&cluster.network, true);
        let core = cluster.core(cluster.leader().await).await;
        let version = version_of(&core.submit(change(n), WITHIN).await.unwrap());
        tokio::time::sleep(Duration::from_millis(cut_ms)).await;
        lost.set(&cluster.network, false);
        let all = join_all(clients.iter().map(|client| converged(client, version)));
        let in_time = tokio::time::timeout(HEARTBEAT, all).await;
        assert!(in_time.is_ok(), "{lost:?} for {cut_ms} ms");
        tokio::time::sleep(HEARTBEAT / 3).await;
    }
    drop(clients);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn clients_that_were_refused_converge_within_a_heartbeat() {
    heals(|_| Lost::Refused, flag_on, &CUTS_MS).await;
    heals(|_| Lost::Refused, elsewhere, &CUTS_MS[1..]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn clients_that_heard_nothing_converge_within_a_heartbeat() {
    heals(|_| Lost::Silent, flag_on, &CUTS_MS).await;
    heals(|_| Lost::Silent, elsewhere, &CUTS_MS[1..]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn clients_of_a_node_that_was_cut_off_converge_within_a_heartbeat() {
    for lost in [Lost::NodeAlone, Lost::NodeGone, Lost::NodeSilent] {
        heals(|leader| lost((leader + 1) % 3), flag_on, &CUTS_MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn clients_of_a_leader_that_was_cut_off_converge_within_a_heartbeat() {
    heals(Lost::NodeSilent, flag_on, &CUTS_MS).await;
}

/// Over TCP a connection that was asked for just before the end takes a second to fail, and the leader's
/// pause comes on top of that.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_back_is_sent_what_it_missed_within_half_a_second() {
    let (cluster, leader, core) = Cluster::written().await;
    let at = (leader + 1) % 3;
    let away = cluster.core(at).await;
    for n in 0..5 {
        Lost::NodeGone(at).set(&cluster.network, true);
        let version = version_of(&core.submit(flag_on(n), WITHIN).await.unwrap());
        tokio::time::sleep(Duration::from_millis(200) * (20 + n)).await;
        Lost::NodeGone(at).set(&cluster.network, false);
        away.at_least(version, HEARTBEAT / 4).await.unwrap();
    }
    drop((core, away));
    cluster.stop().await;
}
