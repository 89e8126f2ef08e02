//! What one environment's events may take, and how that is given back.

use super::*;

const STAGING: &str = "/v1/environments/staging";

fn exposure(id: u64, flag: &str, subject: &str) -> Value {
    json!({"id": id.to_string(), "flag": flag, "variant": "on", "subject_key": subject})
}

/// Returns how many were accepted.
async fn send(
    cluster: &Cluster,
    at: usize,
    environment: &str,
    events: impl Iterator<Item = Value>,
) -> u64 {
    let mut accepted = 0;
    for events in Vec::from_iter(events).chunks(400) {
        let taken = cluster
            .post(
                at,
                &format!("{environment}/events"),
                json!({"events": events}),
            )
            .await;
        accepted += taken["accepted"].as_u64().unwrap();
    }
    accepted
}

async fn change(cluster: &Cluster, at: usize, kind: &str, value: Option<Value>) {
    let op = if value.is_some() { "put" } else { "delete" };
    cluster
        .post(
            at,
            "/v1/changes?delete_data=true",
            json!([{"op": op, "kind": kind, "key": "staging", "value": value}]),
        )
        .await;
}

/// A cluster whose environment `staging` has 4 MB of events.
async fn filled() -> (Cluster, usize) {
    let (cluster, leader, _) = Cluster::upgraded().await;
    change(&cluster, leader, "environment", Some(json!({}))).await;
    let subject = "s".repeat(1_000);
    send(
        &cluster,
        leader,
        STAGING,
        (0..4_000).map(|id| exposure(id, "f", &subject)),
    )
    .await;
    (cluster, leader)
}

async fn usage(cluster: &Cluster, at: usize) -> (u64, u64) {
    let usage = cluster
        .core(at)
        .await
        .exposures()
        .store()
        .unwrap()
        .usage("staging");
    (usage.retained, usage.evicted)
}

#[tokio::test(start_paused = true)]
async fn a_lower_retention_or_a_deletion_frees_the_disk_at_once_also_when_it_is_full() {
    for (kind, value) in [
        ("retention", Some(json!({"events": 10_000}))),
        ("environment", None),
    ] {
        let (cluster, leader) = filled().await;
        exposures::take(&*cluster.core(leader).await, 0..10)
            .await
            .unwrap();
        let full = (leader + 1) % 3;
        pause(2).await;
        let used = cluster.disks[full].used_bytes();
        cluster.disks[full].set_capacity(Some(
            used + pennon_server::settings::MIN_FREE_DEFAULT * 3 / 2,
        ));
        pause(2).await;
        change(&cluster, leader, kind, value).await;
        pause(3).await;
        assert!(
            cluster.disks[full].used_bytes() < used - 3_500_000,
            "{kind}"
        );
        let store = cluster.core(full).await.exposures().store().unwrap();
        assert_eq!(store.usage("production").retained, 10);
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_environment_inherits_no_events_even_from_a_node_that_was_away() {
    let (mut cluster, leader) = filled().await;
    let away = (leader + 1) % 3;
    cluster.nodes[away].take().unwrap().shutdown().await;
    change(&cluster, leader, "environment", None).await;
    change(&cluster, leader, "environment", Some(json!({}))).await;
    assert_eq!(
        send(
            &cluster,
            leader,
            STAGING,
            (0..3).map(|id| exposure(id, "g", "s"))
        )
        .await,
        3
    );
    cluster.start_node(away).await;
    pause(5).await;
    cluster.nodes[away].take().unwrap().shutdown().await;
    cluster.start_node(away).await;
    pause(5).await;
    for at in 0..3 {
        assert_eq!(usage(&cluster, at).await, (3, 0));
        let store = cluster.core(at).await.exposures().store().unwrap();
        assert_eq!(store.counts("staging", None).len(), 1);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invented_names_do_not_block_a_flag_that_exists() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let production = "/v1/environments/production";
    let invented = (0..10_001).map(|id| exposure(id, &format!("tenant-{id}"), "s"));
    assert_eq!(send(&cluster, leader, production, invented).await, 10_000);
    let real = std::iter::once(exposure(20_000, "checkout", "s"));
    assert_eq!(send(&cluster, leader, production, real).await, 1);
    cluster.stop().await;
}
