//! Members that come back different: at another address, as a copy, or from an older volume.

use pennon_raft_store::backup::Source;
use pennon_raft_store::disk::Disk;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_killed_leader_rejoins_from_a_new_address() {
    let (mut cluster, leader, core) = Cluster::written().await;
    drop(core);
    cluster.network.cut(&format!("n{leader}"), true);
    cluster.nodes[leader].take().unwrap().shutdown().await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        expect: 3,
        ..NodeOptions::single(format!("n{leader}"))
    };
    cluster.start_at("elsewhere", leader, options).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(cluster.core(leader).await.confirmed(WITHIN).await.is_ok());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_running_voter_stops_and_does_not_take_its_place() {
    let (mut cluster, leader, core) = Cluster::written().await;
    let original = (leader + 1) % 3;
    tokio::time::sleep(Duration::from_secs(1)).await;
    start_copy(&mut cluster, original).await;
    let copy = cluster.nodes[3].take().unwrap();
    let why = tokio::time::timeout(WITHIN, copy.failed()).await.unwrap();
    assert!(why.contains("is a copy"), "{why}");
    copy.shutdown().await;
    let mut members = core.status().members.into_iter();
    assert!(members.all(|one| !one.member.peer.starts_with("elsewhere")));
    assert_eq!(core.cluster_view(WITHIN).await.verdict, "healthy");
    cluster.stop().await;
}

pub(super) async fn kill(cluster: &mut Cluster, at: usize) {
    cluster.network.cut(&format!("n{at}"), true);
    cluster.nodes[at].take().unwrap().shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_from_an_older_volume_is_repaired_and_reported() {
    let (mut cluster, leader, core) = Cluster::written().await;
    let restored = (leader + 1) % 3;
    pause(1).await;
    let old = cluster.disks[restored].copy();
    let last = write_flags(&core, 0..30).await[29].1;
    pause(1).await;
    kill(&mut cluster, restored).await;
    cluster.disks[restored] = old;
    cluster.start_node(restored).await;
    assert!(
        cluster
            .core(restored)
            .await
            .at_least(last, WITHIN)
            .await
            .is_ok()
    );
    metrics::shows(&cluster, leader, &["pennon_log_reversions_total 1"]).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_applied_entries_are_contradicted_stops() {
    let (mut cluster, leader, core) = Cluster::written().await;
    let (restored, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    pause(1).await;
    let old = cluster.disks[restored].copy();
    kill(&mut cluster, lagging).await;
    write_flags(&core, 0..10).await;
    drop(core);
    kill(&mut cluster, leader).await;
    kill(&mut cluster, restored).await;
    cluster.disks[restored] = old;
    cluster.start_node(restored).await;
    cluster.start_node(lagging).await;
    cluster.leader().await;
    cluster.start_node(leader).await;
    let contradicted = cluster.nodes[leader].take().unwrap();
    let why = tokio::time::timeout(WITHIN, contradicted.failed())
        .await
        .unwrap();
    assert!(why.contains("pennon recover"), "{why}");
    assert_eq!(contradicted.core().await.fresh_at(), None);
    contradicted.shutdown().await;
    cluster.stop().await;
}

async fn transfer(cluster: &Cluster, to: usize) {
    let path = format!("/v1/cluster:transfer-leader?to=n{to}");
    cluster.call(to, Method::POST, &path, None).await;
    assert_eq!(cluster.leader().await, to);
}

/// A restored voter elects a second leader in one term, and both write entries with the same ids. Returns the first
/// of the two, which is down.
async fn two_leaders_in_one_term() -> (Cluster, usize) {
    two_leaders_in_one_term_after(3).await
}

/// The same, where the first leader makes so many writes and the second one three.
async fn two_leaders_in_one_term_after(writes: u32) -> (Cluster, usize) {
    let (mut cluster, restored, _) = Cluster::upgraded().await;
    let (first, lagging) = ((restored + 1) % 3, (restored + 2) % 3);
    let old = cluster.disks[restored].copy();
    kill(&mut cluster, lagging).await;
    transfer(&cluster, first).await;
    let core = cluster.core(first).await;
    let last = write_flags(&core, 0..writes).await[2].1;
    let term = core.status().term;
    kill(&mut cluster, first).await;
    kill(&mut cluster, restored).await;
    cluster.disks[restored] = old;
    cluster.start_node(restored).await;
    // With equal timeouts both could stand at once, and the split vote would skip the first leader's term.
    cluster.raft.election_min = Duration::from_secs(3);
    cluster.raft.election_max = Duration::from_secs(4);
    cluster.start_node(lagging).await;
    cluster.raft = RaftOptions::default();
    let second = cluster.core(cluster.leader().await).await;
    assert_eq!(write_flags(&second, 10..13).await[2].1, last);
    assert_eq!(second.status().term, term);
    (cluster, first)
}

/// Starts a node, and returns why it stops.
async fn failure_of(cluster: &mut Cluster, at: usize) -> String {
    cluster.start_node(at).await;
    let node = cluster.nodes[at].take().unwrap();
    let why = tokio::time::timeout(WITHIN, node.failed()).await.unwrap();
    node.shutdown().await;
    why
}

#[tokio::test(start_paused = true)]
async fn a_node_that_meets_a_second_leader_of_its_term_stops() {
    let (mut cluster, first) = two_leaders_in_one_term().await;
    let why = failure_of(&mut cluster, first).await;
    assert!(why.contains("two leaders"), "{why}");
    assert!(why.contains("pennon recover"), "{why}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_state_differs_from_a_majority_stops_and_the_majority_goes_on() {
    let (mut cluster, first) = two_leaders_in_one_term().await;
    // In a later term, the ids of the entries all match.
    let follower = 3 - first - cluster.leader().await;
    transfer(&cluster, follower).await;
    let why = failure_of(&mut cluster, first).await;
    assert!(why.contains("majority of the voters"), "{why}");
    pause(5).await;
    write_flags(&*cluster.core(follower).await, 20..21).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_writes_that_its_fresh_peers_lack_stops() {
    let (mut cluster, first) = two_leaders_in_one_term_after(9).await;
    let follower = 3 - first - cluster.leader().await;
    transfer(&cluster, follower).await;
    cluster.start_node(first).await;
    let node = cluster.nodes[first].take().unwrap();
    let why = tokio::time::timeout(Duration::from_secs(30), node.failed()).await;
    assert!(why.unwrap().contains("has diverged"));
    node.shutdown().await;
    cluster.stop().await;
}

/// Starts a copy of a voter's directory at another address.
async fn start_copy(cluster: &mut Cluster, original: usize) {
    cluster.disks.push(cluster.disks[original].copy());
    cluster.nodes.push(None);
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        expect: 3,
        ..NodeOptions::single(format!("n{original}"))
    };
    cluster.start_at("elsewhere", 3, options).await;
}

#[tokio::test(start_paused = true)]
async fn an_original_whose_copy_has_taken_its_place_stops() {
    let (mut cluster, leader, _) = Cluster::written().await;
    let original = (leader + 1) % 3;
    cluster.network.cut(&format!("n{original}"), true);
    start_copy(&mut cluster, original).await;
    pause(10).await;
    cluster.network.cut(&format!("n{original}"), false);
    let node = cluster.nodes[original].take().unwrap();
    let why = tokio::time::timeout(WITHIN, node.failed()).await.unwrap();
    assert!(why.contains("another process with a copy"), "{why}");
    node.shutdown().await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_from_before_its_move_rejoins_at_its_old_address() {
    let (mut cluster, leader, _) = Cluster::written().await;
    let original = (leader + 1) % 3;
    kill(&mut cluster, original).await;
    start_copy(&mut cluster, original).await;
    pause(10).await;
    cluster.nodes[3].take().unwrap().shutdown().await;
    cluster.start_node(original).await;
    pause(10).await;
    assert!(cluster.core(original).await.confirmed(WITHIN).await.is_ok());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_diverged_node_does_not_start_again_but_can_be_recovered() {
    let (mut cluster, first) = two_leaders_in_one_term().await;
    let why = failure_of(&mut cluster, first).await;
    for other in (0..3).filter(|at| *at != first) {
        kill(&mut cluster, other).await;
    }
    assert_eq!(failure_of(&mut cluster, first).await, why);
    let survivor: Arc<dyn Disk> = Arc::new(cluster.disks[first].copy());
    let recovered = recover::recovered_as(&Source::Node(&survivor), &recover::first());
    recover::replace(&mut cluster, recovered.0).await;
    let view = cluster.core(0).await.confirmed(WITHIN).await.unwrap();
    assert!(view.object(&ObjectId::flag("flag-0")).is_some());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changes_of_members_are_in_the_audit_log() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let name = format!("n{}", (leader + 1) % 3);
    for verb in ["demote", "promote"] {
        let path = format!("/v1/cluster/members/{name}:{verb}");
        cluster.call(leader, Method::POST, &path, None).await;
    }
    let audit = cluster.get(leader, "/v1/audit?kind=autopilot").await;
    let reasons = audit["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| line["reason"].clone());
    assert_eq!(
        Vec::from_iter(reasons),
        [format!("promoted {name}"), format!("demoted {name}")]
    );
    cluster.stop().await;
}
