//! Autopilot with one command line on every node.

use pennon_raft_store::command::Kind;
use pennon_server::server::Extensions;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn start(cluster: &mut Cluster, at: usize, learner: bool) {
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        expect: 3,
        learner,
        ..NodeOptions::single(format!("n{at}"))
    };
    let extensions = Extensions {
        autopilot: true,
        ..Extensions::default()
    };
    cluster
        .start_extended(&format!("n{at}"), at, options, extensions)
        .await;
}

async fn stop(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].take().unwrap().shutdown().await;
}

async fn wipe(cluster: &mut Cluster, at: usize) {
    stop(cluster, at).await;
    cluster.disks[at] = MemoryDisk::new();
}

async fn leader(cluster: &Cluster) -> Arc<Core> {
    cluster.core(cluster.leader().await).await
}

pub(super) async fn set(cluster: &Cluster, voters: u32) {
    let object = ObjectId::new(Kind::Autopilot, None, "cluster").unwrap();
    let value = format!(r#"{{"voters":{voters},"remove_after_seconds":20}}"#);
    version_of(
        &leader(cluster)
            .await
            .submit(request(vec![put(object, &value, Expected::Any)]), WITHIN)
            .await
            .unwrap(),
    );
}

/// Waits for these members; a learner is in lowercase. Running members have their current ids.
pub(super) async fn members(cluster: &Cluster, expected: &str) {
    let mut found = String::new();
    for _ in 0..60 {
        tokio::time::sleep(SECOND).await;
        let mut all = leader(cluster).await.cluster_view(SECOND).await.members;
        all.sort_by(|a, b| a.name.cmp(&b.name));
        let names = all
            .iter()
            .map(|one| match (one.said.is_some(), one.vote.counts()) {
                (true, true) => one.name.to_uppercase(),
                (true, false) => one.name.clone(),
                (false, _) => "?".into(),
            });
        found = Vec::from_iter(names).join(" ");
        if found == expected {
            return;
        }
    }
    panic!("members are {found}, not {expected}");
}

pub(super) async fn three() -> Cluster {
    let mut cluster = Cluster::start(0).await;
    cluster.disks = (0..5).map(|_| MemoryDisk::new()).collect();
    cluster.nodes = (0..5).map(|_| None).collect();
    for at in 0..3 {
        start(&mut cluster, at, false).await;
    }
    leader(&cluster)
        .await
        .submit(first_writes(), WITHIN)
        .await
        .unwrap();
    cluster
}

async fn five() -> Cluster {
    let mut cluster = three().await;
    start(&mut cluster, 3, false).await;
    start(&mut cluster, 4, false).await;
    members(&cluster, "N0 N1 N2 n3 n4").await;
    set(&cluster, 5).await;
    members(&cluster, "N0 N1 N2 N3 N4").await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn each_voter_in_turn_loses_its_volume_and_replaces_itself() {
    let mut cluster = three().await;
    for at in 0..3 {
        let old = cluster.core(at).await.node();
        wipe(&mut cluster, at).await;
        start(&mut cluster, at, false).await;
        members(&cluster, "N0 N1 N2").await;
        let core = cluster.core(at).await;
        assert_ne!(core.node(), old);
        assert!(
            core.confirmed(WITHIN)
                .await
                .unwrap()
                .object(&ObjectId::flag("checkout"))
                .is_some()
        );
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_spare_whose_idle_disk_hangs_does_not_stop_writes() {
    let mut cluster = three().await;
    set(&cluster, 3).await;
    start(&mut cluster, 3, false).await;
    members(&cluster, "N0 N1 N2 n3").await;
    pause(15).await;
    cluster.disks[3].set_sync_time(Duration::from_secs(3_600));
    let follower = (cluster.leader().await + 1) % 3;
    stop(&mut cluster, follower).await;
    // Nothing is written until autopilot has acted, so nothing shows the hang before.
    pause(40).await;
    let core = leader(&cluster).await;
    core.submit(flag_on(1), 5 * SECOND).await.unwrap();
    cluster.disks[3].set_sync_time(Duration::ZERO);
}

async fn verdict(cluster: &Cluster) -> String {
    leader(cluster).await.cluster_view(SECOND).await.verdict
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_new_node_gets_no_vote_and_the_cluster_is_not_healthy_before_it_has_the_events() {
    let mut cluster = three().await;
    set(&cluster, 3).await;
    crate::exposures::take(&*leader(&cluster).await, 0..500)
        .await
        .unwrap();
    for at in 0..3 {
        wipe(&mut cluster, at).await;
        // Enough for the log, but events leave twice the minimum free.
        cluster.disks[at].set_capacity(Some(pennon_server::settings::MIN_FREE_DEFAULT / 2 * 3));
        start(&mut cluster, at, false).await;
        tokio::time::sleep(30 * SECOND).await;
        let said = verdict(&cluster).await;
        assert!(
            said.contains(&format!("n{at} is copying events (0%)"))
                && said.contains("2 of 3 voters"),
            "{said}"
        );
        let (core, promote) = (
            cluster.core(at).await,
            pennon_raft_store::raft::MemberChange::Promote,
        );
        let refused = core
            .change_member(core.node(), promote, WITHIN)
            .await
            .unwrap_err();
        assert!(refused.to_string().contains("copying events"), "{refused}");

        cluster.disks[at].set_capacity(None);
        members(&cluster, "N0 N1 N2").await;
        assert_eq!(verdict(&cluster).await, "healthy");
        assert_eq!(
            core.exposures()
                .store()
                .unwrap()
                .usage("production")
                .retained,
            500
        );
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn five_shrink_to_three_and_grow_again_with_their_old_volumes() {
    let mut cluster = five().await;
    leader(&cluster)
        .await
        .change_member(
            cluster.core(4).await.node(),
            pennon_raft_store::raft::MemberChange::Lead,
            WITHIN,
        )
        .await
        .unwrap();
    set(&cluster, 3).await;
    members(&cluster, "N0 N1 N2 n3 n4").await;
    stop(&mut cluster, 3).await;
    stop(&mut cluster, 4).await;
    members(&cluster, "N0 N1 N2").await;
    set(&cluster, 5).await;
    start(&mut cluster, 3, false).await;
    start(&mut cluster, 4, false).await;
    members(&cluster, "N0 N1 N2 N3 N4").await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_node_started_as_a_learner_never_replaces_a_dead_voter_but_a_spare_does() {
    let mut cluster = three().await;
    set(&cluster, 3).await;
    start(&mut cluster, 3, true).await;
    stop(&mut cluster, 2).await;
    tokio::time::sleep(60 * SECOND).await;
    members(&cluster, "N0 N1 ? n3").await;
    start(&mut cluster, 4, false).await;
    members(&cluster, "N0 N1 n3 N4").await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn wiped_nodes_form_no_second_cluster_beside_survivors_outside_the_join_list() {
    let mut cluster = five().await;
    let id = leader(&cluster).await.cluster();
    for at in 0..3 {
        wipe(&mut cluster, at).await;
    }
    for at in 0..3 {
        start(&mut cluster, at, false).await;
    }
    tokio::time::sleep(60 * SECOND).await;
    for at in 0..3 {
        let core = cluster.core(at).await;
        assert_eq!((core.cluster(), core.status().members.len()), (id, 0));
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_and_new_nodes_form_no_cluster_while_the_survivor_is_down() {
    let mut cluster = three().await;
    stop(&mut cluster, 2).await;
    wipe(&mut cluster, 0).await;
    wipe(&mut cluster, 1).await;
    for at in [0, 1, 3, 4] {
        start(&mut cluster, at, false).await;
    }
    tokio::time::sleep(60 * SECOND).await;
    assert!(
        cluster
            .nodes
            .iter()
            .flatten()
            .all(|node| node.app().core().is_none())
    );
    cluster.stop().await;
}
