//! Events are kept, or the results say that they are not.

use pennon_raft_store::backup::Source;
use pennon_raft_store::disk::Disk;

use super::*;

const EXPERIMENT: &str = "/v1/environments/production/experiments/trial";
const FILE: &str = "exposures/0000000000000001.log";

async fn start_experiment(cluster: &Cluster, at: usize) {
    let metric =
        json!([{"op": "put", "kind": "metric", "key": "m", "value": {"kind": "conversion"}}]);
    cluster.post(at, "/v1/changes", metric).await;
    let start = json!({"flag": "checkout", "control": "off", "metrics": ["m"]});
    cluster
        .post(at, &format!("{EXPERIMENT}:start"), start)
        .await;
    for batch in 0..3 {
        let event = |n| json!({"id": format!("{batch}-{n}"), "subject_key": format!("{batch}-{n}"), "flag": "checkout", "variant": "on", "experiment": "trial"});
        let events = json!({"events": Value::from_iter((0..100).map(event))});
        cluster
            .post(at, "/v1/environments/production/events", events)
            .await;
    }
    pause(2).await;
}

/// The number of subjects, and whether the results are marked as incomplete.
async fn results(cluster: &Cluster, at: usize) -> (u64, bool) {
    let results = cluster.get(at, &format!("{EXPERIMENT}/results")).await;
    let variants = results["variants"].as_array().unwrap().iter();
    (
        variants.map(|one| one["subjects"].as_u64().unwrap()).sum(),
        results["incomplete"] == true,
    )
}

fn objects_of(core: &Core) -> Vec<Value> {
    let view = core.view();
    Vec::from_iter(view.all_objects().map(|(id, object)| {
        let value: Value = serde_json::from_str(&object.value).unwrap();
        let mut named = json!({"kind": id.kind().as_str(), "key": id.key(), "value": value});
        id.environment()
            .inspect(|key| named["environment"] = key.as_str().into());
        named
    }))
}

/// Damages a byte of the first events, and has the node read them.
async fn damage(cluster: &Cluster, at: usize) {
    let mut bytes = cluster.disks[at].contents(FILE).unwrap();
    let place = bytes.windows(5).position(|text| text == b"trial").unwrap();
    bytes[place] ^= 1;
    cluster.disks[at]
        .open(FILE, pennon_raft_store::disk::Open::Existing)
        .unwrap()
        .write_at(&bytes, 0)
        .unwrap();
    let request = http::Request::get(format!("{EXPERIMENT}/results")).body(Full::default());
    assert_eq!(
        ask(&cluster.network, at, request.unwrap()).await.status(),
        500
    );
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_running_node_finds_is_mended_from_its_peers() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    damage(&cluster, leader).await;
    assert!(core.complaint().is_some());
    pause(10).await;
    assert_eq!(results(&cluster, leader).await, (300, false));
    assert_eq!(core.cluster_view(WITHIN).await.verdict, "healthy");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_reports_damage_and_marks_what_its_restart_drops() {
    let mut cluster = Cluster::start(1).await;
    let core = cluster.core(0).await;
    core.write(first_writes(), WITHIN).await.unwrap();
    pause(5).await;
    start_experiment(&cluster, 0).await;
    damage(&cluster, 0).await;
    pause(10).await;
    assert!(core.complaint().is_some());
    cluster.nodes[0].take().unwrap().shutdown().await;
    cluster.start_node(0).await;
    pause(5).await;
    assert_eq!(results(&cluster, 0).await, (0, true));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn results_that_span_a_recovery_are_incomplete() {
    for (is_backup, subjects) in [(true, 0), (false, 300)] {
        let (mut cluster, leader, core) = Cluster::upgraded().await;
        start_experiment(&cluster, leader).await;
        assert_eq!(results(&cluster, leader).await, (300, false));
        let backup = recover::backup_of(&core).await;
        for node in &mut cluster.nodes {
            node.take().unwrap().shutdown().await;
        }
        let survivor: Arc<dyn Disk> = Arc::new(cluster.disks[leader].copy());
        let source = if is_backup {
            Source::Backup(&backup)
        } else {
            Source::Node(&survivor)
        };
        let mut first = recover::first();
        first.unix_ms = pennon_node::clock::Clock::unix_ms(&cluster.clock);
        recover::replace(&mut cluster, recover::recovered_as(&source, &first).0).await;
        pause(5).await;
        assert_eq!(results(&cluster, 0).await, (subjects, true));
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_experiment_that_is_restored_into_an_empty_cluster_is_incomplete() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    let objects = objects_of(&core);
    cluster.stop().await;
    let empty = Cluster::start(3).await;
    pause(20).await;
    empty
        .post(0, "/v1/cluster:restore", json!({"objects": objects}))
        .await;
    pause(3).await;
    assert_eq!(results(&empty, 1).await, (0, true));
    empty.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_experiment_that_is_restored_right_after_its_environment_was_deleted_is_incomplete() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    let objects = objects_of(&core);
    let is_global = |one: &&Value| one["environment"].is_null() && one["kind"] != "environment";
    let global = Vec::from_iter(objects.iter().filter(is_global));
    for body in [json!({"objects": global}), json!({"objects": objects})] {
        cluster.post(leader, "/v1/cluster:restore", body).await;
    }
    pause(3).await;
    assert_eq!(results(&cluster, leader).await, (0, true));
    cluster.stop().await;
}
