//! What nodes report and serve when the cluster makes no progress.

use pennon_client::Subject;
use pennon_raft_store::command::Kind;
use pennon_server::server::Extensions;
use pennon_server::settings::MIN_FREE_DEFAULT;

use super::*;
use crate::recover::{backup_of, client_of};

async fn verdict(core: &Core) -> String {
    core.cluster_view(Duration::from_secs(1)).await.verdict
}

async fn text(cluster: &Cluster, at: usize, path: &str) -> (u16, String) {
    let request = http::Request::get(path).body(Full::default()).unwrap();
    let response = ask(&cluster.network, at, request).await;
    let status = response.status().as_u16();
    let body = http_body_util::BodyExt::collect(response.into_body()).await;
    (
        status,
        String::from_utf8(body.unwrap().to_bytes().into()).unwrap(),
    )
}

async fn stop(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].take().unwrap().shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_stale_learner_is_reported_and_another_replaces_a_voter() {
    let mut cluster = autopilot::three().await;
    autopilot::set(&cluster, 3).await;
    // Its own calls leave from another host, so that they can fail while it still responds.
    let surroundings = Surroundings {
        storage: Storage::Memory(Arc::new(cluster.disks[3].clone())),
        clock: Arc::new(cluster.clock),
        connect: Arc::new(cluster.network.at("outbound")),
        seed: 3,
        api: Box::new(cluster.network.listen(&api(3))),
        peer: Box::new(cluster.network.listen(&peer(3))),
    };
    let options = NodeOptions {
        join: (0..3).map(peer).collect(),
        ..NodeOptions::single("n3")
    };
    let extensions = Extensions {
        autopilot: true,
        ..Extensions::default()
    };
    cluster.nodes[3] = Node::start_with(options, surroundings, extensions)
        .await
        .ok();
    autopilot::start(&mut cluster, 4, false).await;
    autopilot::members(&cluster, "N0 N1 N2 n3 n4").await;
    pause(5).await;
    cluster.network.cut("outbound", true);
    pause(13).await;
    let leader = cluster.leader().await;
    let found = verdict(&*cluster.core(leader).await).await;
    assert!(
        found.starts_with("degraded: n3 has been stale for 1"),
        "{found}"
    );
    assert!(found.ends_with("1 more may fail"), "{found}");
    let (_, metrics) = text(&cluster, leader, "/metrics").await;
    assert!(metrics.contains(r#"pennon_member_stale{member="n3",role="learner"} 1"#));
    assert!(metrics.contains(r#"pennon_member_stale{member="n4",role="learner"} 0"#));

    stop(&mut cluster, 2).await;
    autopilot::members(&cluster, "N0 N1 n3 N4").await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn refused_events_are_reported_until_one_is_accepted() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let at = (leader + 1) % 3;
    let (disk, follower) = (&cluster.disks[at], cluster.core(at).await);
    disk.set_capacity(Some(disk.used_bytes() + MIN_FREE_DEFAULT * 3 / 2));
    for n in 0..6 {
        pause(1).await;
        exposures::take(&follower, n..n + 1).await.unwrap_err();
    }
    let found = verdict(&core).await;
    assert!(
        found.contains(&format!("n{at} has refused events for 5 s")),
        "{found}"
    );
    assert!(
        text(&cluster, at, "/metrics")
            .await
            .1
            .contains("pennon_events_refused_seconds 5")
    );
    disk.set_capacity(None);
    pause(2).await;
    exposures::take(&follower, 0..1).await.unwrap();
    assert_eq!(verdict(&core).await, "healthy");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_event_limit_can_be_lowered_while_disks_are_short() {
    let (cluster, _, core) = Cluster::upgraded().await;
    for disk in &cluster.disks {
        disk.set_capacity(Some(disk.used_bytes() + MIN_FREE_DEFAULT * 3 / 4));
    }
    pause(5).await;
    core.submit(flag_on(1), WITHIN).await.unwrap_err();
    let limit = ObjectId::new(Kind::Retention, None, "production").unwrap();
    let lower = request(vec![put(limit, r#"{"days":2}"#, Expected::Any)]);
    version_of(&core.submit(lower, WITHIN).await.unwrap());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_without_a_quorum_serves_clients_and_passes_its_startup_probe() {
    let (mut cluster, _, _) = Cluster::upgraded().await;
    for at in 0..3 {
        stop(&mut cluster, at).await;
    }
    cluster.start_node(0).await;
    let client = client_of(&cluster).await;
    assert!(client.is_enabled("checkout", &Subject::new("alice")));
    assert!(!client.status().is_fresh()); // I5
    let probe = async |purpose| text(&cluster, 0, &format!("/readyz?for={purpose}")).await.0;
    assert_eq!(probe("startup").await, 503);
    pause(30).await;
    assert_eq!([probe("startup").await, probe("stream").await], [200, 503]);

    cluster.start_node(1).await;
    cluster.core(0).await.proved(WITHIN).await.unwrap();
    pause(1).await;
    assert!(client.status().is_fresh());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_only_the_leader_cannot_reach_does_not_pass_its_startup_probe() {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    let at = (leader + 1) % 3;
    stop(&mut cluster, at).await;
    cluster
        .network
        .hole(&format!("n{leader}"), &format!("n{at}"), true);
    cluster.start_node(at).await;
    pause(40).await;
    assert_eq!(text(&cluster, at, "/readyz?for=startup").await.0, 503);
    cluster.stop().await;
}

// I6
#[tokio::test(start_paused = true)]
async fn a_client_follows_a_rebuilt_cluster_once_that_names_its_predecessor() {
    let (mut cluster, _, old) = Cluster::upgraded().await;
    write_flags(&old, 0..30).await;
    let (backup, client) = (backup_of(&old).await, client_of(&cluster).await);
    for at in 0..3 {
        stop(&mut cluster, at).await;
        cluster.disks[at] = MemoryDisk::new();
    }
    for at in 0..3 {
        cluster.start_node(at).await;
    }
    let core = cluster.core(cluster.leader().await).await;
    core.submit(first_writes(), WITHIN).await.unwrap();
    core.submit(flag_on(1), WITHIN).await.unwrap();
    pause(10).await;
    let alice = Subject::new("alice");
    assert!(
        client.is_enabled("checkout", &alice),
        "it rejects the lower versions"
    );

    let version = backup.machine().version();
    let put = json!([{"op": "put", "kind": "predecessor", "key": old.cluster().to_string(), "value": {"version": version}}]);
    cluster.post(0, "/v1/changes", put).await;
    let raised = core.confirmed(WITHIN).await.unwrap().version();
    assert!(raised.get() >= version.get() + pennon_raft_store::backup::VERSIONS_SKIPPED);
    client.wait_for(raised, 3 * WITHIN).await.unwrap();
    assert!(!client.is_enabled("checkout", &alice));

    // Every node skips alike, also when it replays its log or loads a snapshot. (I4)
    let next = version_of(&core.submit(flag_on(2), WITHIN).await.unwrap());
    assert_eq!(next.get(), raised.get() + 1);
    cluster.core(1).await.raft.take_snapshot().await.unwrap();
    pause(1).await;
    for at in 0..3 {
        stop(&mut cluster, at).await;
        cluster.start_node(at).await;
        let view = cluster.core(at).await.confirmed(WITHIN).await.unwrap();
        assert_eq!(
            view.object(&ObjectId::policy(environment(), "checkout"))
                .unwrap()
                .version,
            next
        );
        assert!(view.version() >= next);
    }
    cluster.stop().await;
}
