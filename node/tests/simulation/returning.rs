//! Members that come back different: at another address, as a copy, or from an older volume.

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
    cluster.disks.push(cluster.disks[original].copy());
    cluster.nodes.push(None);
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        expect: 3,
        ..NodeOptions::single(format!("n{original}"))
    };
    cluster.start_at("rehearsal", 3, options).await;
    let copy = cluster.nodes[3].take().unwrap();
    let why = tokio::time::timeout(WITHIN, copy.failed()).await.unwrap();
    assert!(why.contains("is a copy"), "{why}");
    copy.shutdown().await;
    let mut members = core.status().members.into_iter();
    assert!(members.all(|one| !one.member.peer.starts_with("rehearsal")));
    assert_eq!(core.cluster_view(WITHIN).await.verdict, "healthy");
    cluster.stop().await;
}

async fn kill(cluster: &mut Cluster, at: usize) {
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
