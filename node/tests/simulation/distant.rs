//! Voters in distant regions.

use pennon_client::admin::Admin;
use pennon_client::api::ops;
use pennon_cluster::net::{BoxFuture, BoxedIo, Connect};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, sleep_until};

use super::*;

/// A node's way to its peers. A new connection takes two round trips, as TCP and TLS 1.3 do.
pub(super) struct Distant {
    pub(super) network: MemoryNetwork,
    pub(super) round_trip: Duration,
}

impl Connect for Distant {
    fn connect(&self, address: &str) -> BoxFuture<'static, std::io::Result<BoxedIo>> {
        let (connecting, round_trip) = (self.network.connect(address), self.round_trip);
        if round_trip.is_zero() {
            return connecting;
        }
        Box::pin(async move {
            sleep(round_trip).await;
            let (from_peer, to_peer) = tokio::io::split(connecting.await?);
            sleep(round_trip).await;
            let (near, far) = tokio::io::duplex(1 << 16);
            let (from_node, to_node) = tokio::io::split(far);
            tokio::spawn(carry(from_node, to_peer, round_trip / 2));
            tokio::spawn(carry(from_peer, to_node, round_trip / 2));
            Ok(Box::new(near) as BoxedIo)
        })
    }
}

/// Delays bytes without limiting their rate.
async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (sender, mut under_way) = tokio::sync::mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + delay, buffer[..len].to_vec()));
        }
    };
    let write = async move {
        while let Some((arrival, bytes)) = under_way.recv().await {
            sleep_until(arrival).await;
            to.write_all(&bytes).await?;
            to.flush().await?;
        }
        to.shutdown().await
    };
    let _ = tokio::join!(read, write);
}

/// The time until every sound node has a kill switch, and the elections that it took.
async fn replace_silent_leader(size: usize, seed: u64) -> (Duration, u64) {
    let mut cluster = Cluster::start(0).await;
    pennon_raft_store::dice::load(seed);
    cluster.round_trip = Duration::from_millis(200);
    cluster.disks = (0..size).map(|_| MemoryDisk::new()).collect();
    cluster.nodes = (0..size).map(|_| None).collect();
    for at in 0..size {
        cluster.start_node(at).await;
    }
    let core = cluster.core(cluster.leader().await).await;
    core.submit(first_writes(), WITHIN).await.unwrap();
    // The fault meets the heartbeats and the reads at another moment with each seed.
    sleep(Duration::from_millis(6_000 + 70 * seed)).await;
    let leader = cluster.leader().await;
    let term = cluster.core(leader).await.status().term;
    let (silent, sound) = (format!("n{leader}"), (0..size).filter(|at| *at != leader));
    for other in sound.clone().map(|at| format!("n{at}")) {
        cluster.network.hole(&silent, &other, true);
        cluster.network.hole(&other, &silent, true);
    }

    let began = Instant::now();
    let urls = Vec::from_iter((0..size).map(|at| format!("http://{}", api(at))));
    let network = Arc::new(ClientNetwork(cluster.network.at("operator")));
    let admin = Admin::new(&urls, None, network).unwrap();
    let disable = ops::DisableFlag::new("production", "checkout");
    let version = admin.call(disable).await.unwrap().version;
    let mut elections = 0;
    for at in sound {
        let core = cluster.core(at).await;
        while core.view().version() < version {
            sleep(Duration::from_millis(10)).await;
        }
        elections = core.status().term - term;
    }
    let took = began.elapsed();
    cluster.stop().await;
    (took, elections)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_kill_switch_passes_a_silent_leader_within_five_seconds() {
    for (size, seed) in [(3, 0), (3, 1), (3, 2), (3, 4), (5, 0)] {
        let (took, elections) = replace_silent_leader(size, seed).await;
        assert!(
            took < Duration::from_secs(5) && elections <= 2,
            "{size} voters, seed {seed}: {elections} elections in {took:?}"
        );
    }
}
