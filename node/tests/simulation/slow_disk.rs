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
        let written = core.submit(request(vec![flag]), WITHIN).await.unwrap();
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
    for disk in &disks {
        disk.charge_each_sync();
        disk.set_sync_time(Duration::from_millis(400));
    }
    let cluster = Cluster::on(disks, RaftOptions::default()).await;
    let written = cluster
        .core(0)
        .await
        .submit(first_writes(), 3 * WITHIN)
        .await;
    version_of(&written.unwrap());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_log_write_hangs_is_a_shortfall_until_it_finishes() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let hung = (leader + 1) % 3;
    cluster.disks[hung].set_sync_time(Duration::from_secs(20));
    version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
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

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_whose_disk_hangs_sends_callers_to_the_next_node() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let hung = cluster.core(leader).await;
    cluster.disks[leader].set_sync_time(Duration::from_secs(100));
    version_of(&hung.submit(flag_on(2), WITHIN).await.unwrap());
    let _ = hung.transfer_leader(None, WITHIN).await;
    pause(8).await;
    let network = Arc::new(ClientNetwork(cluster.network.at("caller")));
    let urls = [leader, (leader + 1) % 3].map(|at| format!("http://{}", api(at)));
    let admin = || pennon_client::admin::Admin::new(&urls, None, network.clone()).unwrap();
    let began = Instant::now();
    admin().disable("production", "checkout").await.unwrap();
    admin()
        .list(&pennon_client::admin::Collection::Environments)
        .await
        .unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
    let members = hung.cluster_view(WITHIN).await.members;
    assert_eq!(
        members
            .iter()
            .filter(|one| one.role == Role::Leader)
            .count(),
        1
    );
}

/// Three nodes whose syncs have taken two seconds for one write, and which of them leads.
async fn all_slow() -> (Cluster, usize) {
    let (cluster, leader, core) = Cluster::upgraded().await;
    for disk in &cluster.disks {
        disk.charge_each_sync();
        disk.set_sync_time(Duration::from_secs(2));
    }
    version_of(&core.submit(flag_on(1), WITHIN).await.unwrap());
    (cluster, leader)
}

#[tokio::test(start_paused = true)]
async fn a_dead_leader_is_followed_with_syncs_of_two_seconds() {
    let (mut cluster, leader) = all_slow().await;
    let survivor = cluster.core((leader + 1) % 3).await;
    let term = survivor.status().term;
    returning::kill(&mut cluster, leader).await;
    version_of(&survivor.submit(flag_on(2), 2 * WITHIN).await.unwrap());
    assert_eq!(survivor.status().term, term + 1);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_for_the_vote_of_one_slow_survivor() {
    // Whether a pre-vote overtakes the vote depends on the time of a sync.
    for sync_ms in [1_000, 1_300, 1_700, 2_000] {
        let (mut cluster, leader, _) = Cluster::upgraded().await;
        let slow = &cluster.disks[(leader + 1) % 3];
        slow.charge_each_sync();
        slow.set_sync_time(Duration::from_millis(sync_ms));
        let fast = cluster.core((leader + 2) % 3).await;
        let term = fast.status().term;
        returning::kill(&mut cluster, leader).await;
        version_of(&fast.submit(flag_on(2), 2 * WITHIN).await.unwrap());
        assert_eq!(fast.status().term, term + 1, "{sync_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_to_a_voter_that_is_still_syncing_for_two_seconds() {
    let (cluster, leader) = all_slow().await;
    let (old, new) = (
        cluster.core(leader).await,
        cluster.core((leader + 1) % 3).await,
    );
    let writing = old.submit(flag_on(2), 2 * WITHIN);
    let moving = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        new.transfer_leader(None, 2 * WITHIN).await.unwrap()
    };
    let (_, moved) = tokio::join!(writing, moving);
    assert_eq!(moved.id, new.node());
    version_of(&old.submit(flag_on(3), WITHIN).await.unwrap());
    assert_eq!(new.status().role, Role::Leader);
}

#[tokio::test(start_paused = true)]
async fn a_kill_switch_during_a_slow_election_is_not_told_that_the_quorum_is_lost() {
    let (mut cluster, leader) = all_slow().await;
    returning::kill(&mut cluster, leader).await;
    let path = "/v1/environments/production/flags/checkout:disable?timeout=8s";
    let request = http::Request::post(path).body(Full::default()).unwrap();
    let response = ask(&cluster.network, (leader + 1) % 3, request).await;
    let body = http_body_util::BodyExt::collect(response)
        .await
        .unwrap()
        .to_bytes();
    let problem = String::from_utf8_lossy(&body);
    assert!(
        problem.contains("a majority of the voters answers"),
        "{problem}"
    );
    assert!(!problem.contains("recover"), "{problem}");
}
