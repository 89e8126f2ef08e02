//! A node whose disk is slow.

use tokio::time::Instant;

use super::*;

const SYNC: Duration = Duration::from_millis(500);

/// A change counts when a majority has it. The clients of every node hear of it then, also those of one that still
/// writes it down.
#[tokio::test(start_paused = true)]
async fn a_node_with_a_slow_disk_has_a_change_as_soon_as_others() {
    let (cluster, leader, core) = Cluster::written().await;
    let slow = (leader + 1) % 3;
    let there = cluster.core(slow).await;
    cluster.disks[slow].set_sync_time(SYNC);
    for n in 0..3 {
        let began = Instant::now();
        let flag = put(ObjectId::flag(format!("f{n}")), FLAG, Expected::Absent);
        let written = core.write(request(vec![flag]), WITHIN).await.unwrap();
        there.at_least(version_of(&written), WITHIN).await.unwrap();
        // A heartbeat would tell it as well, but later.
        let took = began.elapsed();
        assert!(took < RaftOptions::default().heartbeat / 10, "{took:?}");
        // Until it is on that disk, too.
        tokio::time::sleep(4 * SYNC).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_forms_with_syncs_of_400_ms() {
    let disks = Vec::from_iter((0..3).map(|_| MemoryDisk::new()));
    disks
        .iter()
        .for_each(|disk| disk.set_sync_time(Duration::from_millis(400)));
    let cluster = Cluster::on(disks, RaftOptions::default()).await;
    let written = cluster
        .core(0)
        .await
        .write(first_writes(), 3 * WITHIN)
        .await;
    version_of(&written.unwrap());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_log_write_hangs_is_a_shortfall_until_it_finishes() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let hung = (leader + 1) % 3;
    cluster.disks[hung].set_sync_time(Duration::from_secs(20));
    version_of(&core.write(flag_on(1), WITHIN).await.unwrap());
    pause(8).await;
    for at in 0..3 {
        let status = cluster.core(at).await.cluster_view(WITHIN).await;
        assert_eq!(status.failure_tolerance, 0, "{}", status.verdict);
        assert!(
            status.verdict.contains(&format!("n{hung} has waited")),
            "{}",
            status.verdict
        );
    }
    cluster.disks[hung].set_sync_time(Duration::ZERO);
    pause(20).await;
    assert_eq!(core.cluster_view(WITHIN).await.verdict, "healthy");
}
