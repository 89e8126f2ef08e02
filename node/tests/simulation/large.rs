//! Large segments and large fleets.

use pennon_client::Subject;
use pennon_evaluator::{MemberAction, MemberEdit};
use pennon_fleet::streams::delivery::Lag;
use serde_json::json;

use super::receipts::{client, laggards, switch};
use super::*;

#[tokio::test(start_paused = true)]
async fn edits_reach_clients_and_every_version_stays_readable_after_a_snapshot() {
    let mut cluster = Cluster::on((0..3).map(|_| MemoryDisk::new()).collect(), often()).await;
    let at = cluster.leader().await;
    let (core, away) = (cluster.core(at).await, (at + 1) % 3);
    core.submit(first_writes(), WITHIN).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.nodes[away].take().unwrap().shutdown().await;
    let segment = ObjectId::segment(environment(), "s");
    let list = |prefix: &str| {
        json!({"included": Vec::from_iter((0..3_000).map(|n| format!("{prefix}-{n}")))}).to_string()
    };
    let add = |id: String| {
        Operation::Members(Arc::new(MemberEdit {
            action: MemberAction::Add,
            ids: vec![id],
        }))
    };
    let mut operations = vec![
        Operation::Put(list("a").into()),
        add("x".into()),
        Operation::Delete,
        Operation::Put(list("b").into()),
        Operation::Put("{}".into()),
        Operation::Put(list("c").into()),
        Operation::Put(list("d").into()),
    ];
    operations.extend((0..70).map(|n| add(format!("new-{n}"))));
    let (mut expected, mut application) = (Vec::new(), None);
    for (n, operation) in operations.into_iter().enumerate() {
        let write = RequestedWrite {
            object: segment.clone(),
            operation,
            expected: Expected::Any,
        };
        let version = version_of(&core.submit(request(vec![write]), WITHIN).await.unwrap());
        expected.insert(
            0,
            (
                version,
                core.view()
                    .object(&segment)
                    .map(|found| found.value.clone()),
            ),
        );
        if n == 10 {
            let policy = r#"{"enabled":true,"rules":[{"when":[{"op":"in_segment","values":["s"]}],"serve":{"variant":"on"}}],"default":{"variant":"off"}}"#;
            core.submit(
                request(vec![put(
                    ObjectId::policy(environment(), "checkout"),
                    policy,
                    Expected::Any,
                )]),
                WITHIN,
            )
            .await
            .unwrap();
            application = Some(client(&cluster, "web", at, 1).await);
        }
    }
    assert!(
        core.delivery(&[environment()], expected[0].0, WITHIN)
            .await
            .laggards
            .is_empty()
    );
    let application = application.unwrap();
    let is_in = |key: &str| application.is_enabled("checkout", &Subject::new(key));
    assert!(is_in("new-69") && is_in("d-2999") && !is_in("new-70"));
    let status = application.status().counters;
    assert_eq!((status.snapshots, status.digest_failures), (1, 0));

    cluster.start_node(away).await;
    for core in [core, cluster.core(away).await] {
        core.confirmed(WITHIN).await.unwrap();
        let all = core.history(&segment, None, 100).await.unwrap();
        assert!(
            all.into_iter()
                .map(|change| (change.version, change.value))
                .eq(expected.clone())
        );
        for (version, value) in &expected {
            assert_eq!(
                core.history(&segment, version.checked_add(1), 1)
                    .await
                    .unwrap()[0]
                    .value,
                *value
            );
        }
        assert_eq!(core.complaint(), None);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_member_of_a_large_cluster_counts_the_fleet_and_names_the_clients_of_a_dead_node() {
    let (mut cluster, leader, core) = Cluster::written().await;
    for at in 3..8 {
        cluster.disks.push(MemoryDisk::new());
        cluster.nodes.push(None);
        cluster
            .start_with(
                at,
                NodeOptions {
                    join: (0..3).map(peer).collect(),
                    learner: true,
                    ..NodeOptions::single(format!("n{at}"))
                },
            )
            .await;
        cluster.core(at).await.proved(WITHIN).await.unwrap();
    }
    let mut clients = vec![client(&cluster, "lost", 7, 0).await];
    for n in 0..120 {
        clients.push(client(&cluster, &format!("web-{n}"), leader, n).await);
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.network.cut("n7", true);
    cluster.network.cut("web-5", true);
    let (version, _) = switch(&core, 1, Duration::from_secs(1)).await;
    for at in 0..7 {
        let found = cluster
            .core(at)
            .await
            .delivery(&[environment()], version, Duration::ZERO)
            .await;
        assert_eq!(
            laggards(&found),
            [("lost", Lag::NodeUnreachable), ("web-5", Lag::Disconnected)],
            "n{at}"
        );
        assert_eq!((found.connected, found.acknowledged), (119, 119));
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn costly_entries_bring_a_snapshot_forward_and_stay_in_the_log() {
    let cluster = Cluster::start(1).await;
    let core = cluster.core(cluster.leader().await).await;
    core.submit(first_writes(), WITHIN).await.unwrap();
    pause(5).await;
    let add = async |ids: std::ops::Range<u32>| {
        let ids = Vec::from_iter(ids.map(|n| format!("{n:0200}")));
        let write = RequestedWrite {
            object: ObjectId::segment(environment(), "s"),
            operation: Operation::Members(Arc::new(MemberEdit {
                action: MemberAction::Add,
                ids,
            })),
            expected: Expected::Any,
        };
        version_of(&core.submit(request(vec![write]), WITHIN).await.unwrap());
    };
    add(1_000..11_000).await;
    for n in 0..1_000 {
        add(n..n + 1).await;
        if core.status().snapshot.is_some() {
            assert!(n > 20, "a snapshot after {n} edits");
            assert_eq!(core.status().purged, None);
            return cluster.stop().await;
        }
    }
    panic!("no snapshot");
}
