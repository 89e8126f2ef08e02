//! A cluster whose nodes are upgraded one after the other: from this release to a simulated next one, and from one that does
//! not support the floor.

use pennon_raft_store::level::{FLOOR, Features};

use super::*;

const UNSUPPORTED: Features = Features::of_level(FLOOR - 1);
const OLDER: Features = Features::of_level(FLOOR);
const NEWER: Features = Features::of_level(FLOOR + 1);

const VOTERS: usize = 3;
/// A learner.
const EDGE: usize = 3;

async fn start(cluster: &mut Cluster, at: usize, features: Features) {
    while cluster.disks.len() <= at {
        cluster.disks.push(MemoryDisk::new());
        cluster.nodes.push(None);
    }
    let learner = at >= VOTERS;
    let options = NodeOptions {
        join: (0..VOTERS).map(peer).collect(),
        expect: if learner { 1 } else { VOTERS as u32 },
        learner,
        features,
        ..NodeOptions::single(format!("n{at}"))
    };
    cluster.start_with(at, options).await;
}

async fn restart(cluster: &mut Cluster, at: usize, features: Features) {
    cluster.nodes[at].take().unwrap().shutdown().await;
    start(cluster, at, features).await;
}

/// Three voters and a learner of the older release.
async fn older_cluster() -> Cluster {
    let mut cluster = Cluster::on(Vec::new(), RaftOptions::default()).await;
    for at in 0..VOTERS {
        start(&mut cluster, at, OLDER).await;
    }
    cluster.leader().await;
    start(&mut cluster, EDGE, OLDER).await;
    let edge = cluster.core(EDGE).await;
    edge.proved(WITHIN).await.unwrap();
    cluster
}

fn application(key: &str) -> Request {
    let value = r#"{"tags":["checkout"]}"#;
    request(vec![put(ObjectId::application(key), value, Expected::Any)])
}

/// Every node that runs comes to the same state.
async fn agree(cluster: &Cluster, version: Version) {
    let mut digests = Vec::new();
    for at in 0..cluster.nodes.len() {
        let view = cluster.core(at).await.at_least(version, WITHIN).await;
        let view = view.unwrap();
        digests.push((view.digest(), view.level()));
    }
    digests.dedup();
    assert_eq!(digests.len(), 1, "{digests:?}"); // I4
}

/// Every node takes writes, and the cluster stays at the floor.
async fn writes_at_the_floor(cluster: &Cluster, flag: &str) {
    let mut version = Version::ZERO;
    for at in 0..cluster.nodes.len() {
        let core = cluster.core(at).await;
        let known = put(ObjectId::flag(format!("{flag}-{at}")), FLAG, Expected::Any);
        version = version_of(&core.submit(request(vec![known]), WITHIN).await.unwrap());
    }
    agree(cluster, version).await;
    assert_eq!(cluster.core(0).await.view().level(), FLOOR);
}

/// Waits until the leader has raised the level.
async fn raised(cluster: &Cluster) {
    let mut views = Vec::new();
    for at in 0..cluster.nodes.len() {
        let core = cluster.core(at).await;
        let mut changed = core.views();
        let raised = changed.wait_for(|view| view.level() == FLOOR + 1);
        let raised = tokio::time::timeout(WITHIN, raised).await;
        views.push(raised.expect("it is raised").unwrap().digest());
    }
    assert_eq!(views.len(), cluster.nodes.len());
}

/// Has a voter lead.
async fn lead(cluster: &Cluster, at: usize) {
    let core = cluster.core(at).await;
    let members = core.status().members;
    let here = members.into_iter().find(|one| one.id == core.node());
    core.transfer_leader(here, WITHIN).await.unwrap();
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_next_level_waits_for_the_last_member() {
    let mut cluster = older_cluster().await;
    writes_at_the_floor(&cluster, "before").await;
    for at in 0..VOTERS {
        restart(&mut cluster, at, NEWER).await;
        cluster.leader().await;
        writes_at_the_floor(&cluster, &format!("with-{at}")).await;
        // A newer leader, and older followers as long as there are some.
        lead(&cluster, at).await;
        writes_at_the_floor(&cluster, &format!("led-by-{at}")).await;
    }
    let core = cluster.core(0).await;
    let shown = core.cluster_view(WITHIN).await;
    let said = shown
        .members
        .iter()
        .filter_map(|member| member.said.as_ref());
    let mut known: Vec<u32> = said.map(|said| said.feature_level).collect();
    known.sort_unstable();
    assert_eq!(
        (shown.level, known),
        (FLOOR, vec![FLOOR, FLOOR + 1, FLOOR + 1, FLOOR + 1])
    );

    // The last one has no vote, and is away: nobody knows which release it comes back with.
    cluster.nodes[EDGE].take().unwrap().shutdown().await;
    let mut views = core.views();
    let raised_without = views.wait_for(|view| view.level() > FLOOR);
    let long = Duration::from_secs(10);
    assert!(tokio::time::timeout(long, raised_without).await.is_err());
    start(&mut cluster, EDGE, NEWER).await;
    raised(&cluster).await;
    let core = cluster.core(EDGE).await;
    let outcome = core.submit(application("shop"), WITHIN).await.unwrap();
    agree(&cluster, version_of(&outcome)).await;
    cluster.stop().await;
}

/// Waits until a node stops by itself; what it says.
async fn stops(cluster: &mut Cluster, at: usize) -> String {
    let node = cluster.nodes[at].take().unwrap();
    let why = tokio::time::timeout(WITHIN, node.failed()).await;
    let why = why.expect("it stops");
    node.shutdown().await;
    why
}

#[tokio::test(start_paused = true)]
async fn an_older_release_does_not_come_back_and_does_not_join() {
    let mut cluster = older_cluster().await;
    for at in 0..=EDGE {
        restart(&mut cluster, at, NEWER).await;
        cluster.leader().await;
    }
    raised(&cluster).await;
    // A voter and the learner, with what they have on their disks; and a node that is new.
    for at in [2, EDGE, EDGE + 1] {
        if let Some(Some(node)) = cluster.nodes.get_mut(at).map(Option::take) {
            node.shutdown().await;
        }
        start(&mut cluster, at, OLDER).await;
        let why = stops(&mut cluster, at).await;
        assert!(
            why.contains(&format!("feature level {}", FLOOR + 1))
                && why.contains("the other members run"),
            "{why}"
        );
    }
    // The rest goes on, and who is upgraded again is welcome.
    let core = cluster.core(0).await;
    let outcome = core.submit(application("shop"), WITHIN).await.unwrap();
    cluster.nodes.pop();
    cluster.disks.pop();
    start(&mut cluster, 2, NEWER).await;
    start(&mut cluster, EDGE, NEWER).await;
    agree(&cluster, version_of(&outcome)).await;
    cluster.stop().await;
}

/// The level is raised while a member is away; it comes back with the older release, and nobody who
/// knows more can be asked: what it then hears from the leader stops it.
#[tokio::test(start_paused = true)]
async fn a_member_that_was_downgraded_stops_where_the_level_is_raised() {
    let mut cluster = Cluster::on(Vec::new(), RaftOptions::default()).await;
    for at in 0..VOTERS {
        start(&mut cluster, at, NEWER).await;
    }
    cluster.leader().await;
    raised(&cluster).await;
    cluster
        .core(0)
        .await
        .submit(first_writes(), WITHIN)
        .await
        .unwrap();
    // Without --join it asks nobody.
    cluster.nodes[2].take().unwrap().shutdown().await;
    let options = NodeOptions {
        features: OLDER,
        ..NodeOptions::single("n2")
    };
    cluster.start_with(2, options).await;
    let why = stops(&mut cluster, 2).await;
    assert!(why.contains("the other members run"), "{why}");
    let outcome = cluster
        .core(0)
        .await
        .submit(application("shop"), WITHIN)
        .await;
    version_of(&outcome.unwrap());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_raises_a_new_cluster_to_the_floor_despite_a_hold() {
    let mut cluster = Cluster::on(Vec::new(), RaftOptions::default()).await;
    for at in 0..VOTERS {
        start(&mut cluster, at, OLDER.with_level_max(FLOOR - 1)).await;
    }
    cluster.leader().await;
    writes_at_the_floor(&cluster, "held").await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_exits_beside_a_member_that_does_not_support_the_floor() {
    let mut cluster = Cluster::on(Vec::new(), RaftOptions::default()).await;
    start(&mut cluster, 0, UNSUPPORTED).await;
    // It finds nobody, and waits for the others.
    pause(5).await;
    start(&mut cluster, 1, OLDER).await;
    let why = stops(&mut cluster, 1).await;
    assert!(why.starts_with("n0 runs a release before 0.7.0"), "{why}");
    cluster.stop().await;
}

/// The member was away during the upgrade. After an outage it starts first, so nobody tells it of the raise.
#[tokio::test(start_paused = true)]
async fn a_member_that_missed_the_floor_does_not_keep_the_others_from_starting() {
    let mut cluster = Cluster::on(Vec::new(), RaftOptions::default()).await;
    for at in 0..VOTERS {
        start(&mut cluster, at, OLDER).await;
    }
    // The third node gets the cluster's id, and stops before it has a log entry.
    cluster.core(2).await;
    cluster.nodes[2].take().unwrap().shutdown().await;
    let before_the_raise = cluster.disks[2].copy();
    start(&mut cluster, 2, OLDER).await;
    cluster.leader().await;
    writes_at_the_floor(&cluster, "before").await;
    for at in 0..VOTERS {
        cluster.nodes[at].take().unwrap().shutdown().await;
    }
    cluster.disks[2] = before_the_raise;
    start(&mut cluster, 2, UNSUPPORTED).await;
    assert!(cluster.core(2).await.view().level() < FLOOR);
    start(&mut cluster, 0, OLDER).await;
    start(&mut cluster, 1, OLDER).await;
    let core = cluster.core(0).await;
    version_of(&core.submit(application("shop"), WITHIN).await.unwrap());
    let why = stops(&mut cluster, 2).await;
    assert!(why.contains("the other members run"), "{why}");
    cluster.stop().await;
}
