//! Events are kept, or the results say that they are not.

use pennon_raft_store::backup::{Source, recover};
use pennon_raft_store::disk::{Disk, Open};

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
        expose(cluster, at, batch).await;
    }
    pause(2).await;
}

/// Sends the exposures of 100 new subjects.
async fn expose(cluster: &Cluster, at: usize, batch: u32) {
    let event = |n| json!({"id": format!("{batch}-{n}"), "subject_key": format!("{batch}-{n}"), "flag": "checkout", "variant": "on", "experiment": "trial"});
    let events = json!({"events": Value::from_iter((0..100).map(event))});
    cluster
        .post(at, "/v1/environments/production/events", events)
        .await;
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

/// Damages the first place with this text in the event file.
fn flip_a_bit(cluster: &Cluster, at: usize, text: &str) {
    let mut bytes = cluster.disks[at].contents(FILE).unwrap();
    let mut parts = bytes.windows(text.len());
    let place = parts.position(|part| part == text.as_bytes()).unwrap();
    bytes[place] ^= 1;
    cluster.disks[at]
        .open(FILE, Open::Existing)
        .unwrap()
        .write_at(&bytes, 0)
        .unwrap();
}

/// Damages a byte of the first events, and has the node read them.
async fn damage(cluster: &Cluster, at: usize) {
    flip_a_bit(cluster, at, "trial");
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
#[ignore = "slow"]
async fn damage_that_nobody_reads_is_found_and_mended() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    flip_a_bit(&cluster, leader, "trial");
    pause(75).await;
    assert_eq!(results(&cluster, leader).await, (300, false));
    assert_eq!(core.cluster_view(WITHIN).await.verdict, "healthy");
    cluster.stop().await;
}

/// The number of events in an export, whether the node is behind, and the losses.
async fn export(cluster: &Cluster, at: usize) -> (usize, bool, Value) {
    let path = "/v1/environments/production/events?limit=1000";
    let page = cluster.get(at, path).await;
    let count = page["items"].as_array().unwrap().len();
    (count, page["behind"] == true, page["losses"].clone())
}

#[tokio::test(start_paused = true)]
async fn an_export_through_a_load_balancer_has_each_event_once() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    for batch in 0..3 {
        expose(&cluster, (leader + batch) % 3, batch as u32).await;
    }
    pause(2).await;
    let mut subjects = Vec::new();
    let mut after = String::new();
    for at in (0..3).cycle() {
        let path = format!("/v1/environments/production/events?limit=40{after}");
        let page = cluster.get(at, &path).await;
        let items = page["items"].as_array().unwrap().iter();
        subjects.extend(items.map(|event| event["subject_key"].to_string()));
        after = format!("&after={}", page["next"].as_str().unwrap());
        if page["more"] == false {
            break;
        }
    }
    assert_eq!(subjects.len(), 300);
    assert_eq!(std::collections::BTreeSet::from_iter(subjects).len(), 300);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_export_says_that_the_node_has_yet_to_copy_events() {
    let mut cluster = reset_while_a_voter_is_down().await;
    assert_eq!(export(&cluster, 0).await, (300, true, Value::Null));
    cluster.start_node(1).await;
    pause(5).await;
    assert_eq!(export(&cluster, 0).await, (400, false, Value::Null));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_export_names_a_loss() {
    let mut cluster = single_node_with_events().await;
    restart(&mut cluster, 0, truncate_events).await;
    let (count, is_behind, losses) = export(&cluster, 0).await;
    assert_eq!((count, is_behind), (100, false));
    let loss = losses[0].as_str().unwrap();
    assert!(loss.ends_with("the event store was damaged"), "{loss}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_says_that_the_survivor_has_lost_events() {
    for is_truncated in [false, true] {
        let mut cluster = single_node_with_events().await;
        stop(&mut cluster, 0).await;
        if is_truncated {
            truncate_events(&cluster.disks[0]);
        }
        let from: Arc<dyn Disk> = Arc::new(cluster.disks[0].copy());
        let to: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (_, damage) = recover(&Source::Node(&from), &to, &recover::first()).unwrap();
        assert_eq!(damage.is_some(), is_truncated, "{damage:?}");
    }
}

async fn single_node_with_events() -> Cluster {
    let cluster = Cluster::start(1).await;
    let core = cluster.core(0).await;
    core.submit(first_writes(), WITHIN).await.unwrap();
    pause(5).await;
    start_experiment(&cluster, 0).await;
    cluster
}

pub(crate) fn delete_events(disk: &MemoryDisk) {
    disk.remove(FILE).unwrap();
}

/// Cuts the file in the middle of the second batch of events.
fn truncate_events(disk: &MemoryDisk) {
    let bytes = disk.contents(FILE).unwrap();
    let place = bytes.windows(4).position(|text| text == b"1-50").unwrap();
    let file = disk.open(FILE, Open::Existing).unwrap();
    file.set_len(place as u64).unwrap();
}

pub(crate) async fn stop(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].take().unwrap().shutdown().await;
}

/// Stops a node, changes its disk, and starts it again.
async fn restart(cluster: &mut Cluster, at: usize, change: fn(&MemoryDisk)) {
    stop(cluster, at).await;
    change(&cluster.disks[at]);
    cluster.start_node(at).await;
    pause(5).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_marks_results_after_its_events_were_deleted_or_truncated() {
    let cases: [(fn(&MemoryDisk), _); 3] = [
        (|_| {}, (300, false)),
        (delete_events, (0, true)),
        (truncate_events, (100, true)),
    ];
    for (change, expected) in cases {
        let mut cluster = single_node_with_events().await;
        restart(&mut cluster, 0, change).await;
        assert_eq!(results(&cluster, 0).await, expected);
        restart(&mut cluster, 0, |_| {}).await;
        assert_eq!(results(&cluster, 0).await, expected);
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deletion_is_noticed_after_a_power_cut() {
    let mut cluster = single_node_with_events().await;
    let synced = cluster.disks[0].crash_synced();
    stop(&mut cluster, 0).await;
    cluster.disks[0] = synced;
    delete_events(&cluster.disks[0]);
    cluster.start_node(0).await;
    pause(5).await;
    assert_eq!(results(&cluster, 0).await, (0, true));
    cluster.stop().await;
}

/// Node 0 has lost its events, 100 of which only node 1 has too. That one is down.
async fn reset_while_a_voter_is_down() -> Cluster {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    stop(&mut cluster, 2).await;
    expose(&cluster, 0, 3).await;
    stop(&mut cluster, 1).await;
    restart(&mut cluster, 0, delete_events).await;
    cluster.start_node(2).await;
    pause(10).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_lost_its_events_waits_for_the_voter_that_may_have_the_only_copy() {
    let mut cluster = reset_while_a_voter_is_down().await;
    // The node has copied some events by now, and must still know that it lacks others.
    restart(&mut cluster, 0, |_| {}).await;
    for at in [0, 2] {
        assert_eq!(results(&cluster, at).await, (300, true));
    }
    let verdict = cluster.core(2).await.cluster_view(WITHIN).await.verdict;
    assert!(verdict.contains("n0 is copying events"), "{verdict}");
    cluster.start_node(1).await;
    pause(5).await;
    assert_eq!(results(&cluster, 0).await, (400, false));
    let view = cluster.core(0).await.cluster_view(WITHIN).await;
    assert_eq!(view.verdict, "healthy");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_loss_is_recorded_when_autopilot_replaces_the_voter_with_the_only_copy() {
    let mut cluster = reset_while_a_voter_is_down().await;
    for at in [0, 2] {
        stop(&mut cluster, at).await;
        autopilot::start(&mut cluster, at, false).await;
    }
    autopilot::set(&cluster, 3).await;
    cluster.disks.push(MemoryDisk::new());
    cluster.nodes.push(None);
    autopilot::start(&mut cluster, 3, false).await;
    autopilot::members(&cluster, "N0 N2 N3").await;
    pause(5).await;
    assert_eq!(results(&cluster, 3).await, (300, true));
    let view = cluster.core(0).await.cluster_view(WITHIN).await;
    assert_eq!(view.verdict, "healthy");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn events_that_are_deleted_on_every_voter_are_recorded_as_lost() {
    let (mut cluster, leader, _) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    for at in 0..3 {
        stop(&mut cluster, at).await;
        delete_events(&cluster.disks[at]);
    }
    for at in 0..3 {
        cluster.start_node(at).await;
    }
    pause(10).await;
    assert_eq!(results(&cluster, 0).await, (0, true));
    let view = cluster.core(0).await.cluster_view(WITHIN).await;
    assert_eq!(view.verdict, "healthy");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deleting_an_environment_with_events_warns() {
    let cluster = single_node_with_events().await;
    let response = cluster
        .post(0, "/v1/changes", deletion_of_production())
        .await;
    let warning = json!({
        "code": "deletes-events",
        "pointer": "",
        "message": "deleting production also deletes its events (300 stored) and their counts; no backup restores them",
    });
    assert_eq!(response["warnings"], json!([warning]));
    cluster.stop().await;
}

fn deletion_of_production() -> Value {
    json!([
        {"op": "delete", "kind": "experiment", "environment": "production", "key": "trial"},
        {"op": "delete", "kind": "policy", "environment": "production", "key": "checkout"},
        {"op": "delete", "kind": "environment", "key": "production"},
    ])
}

#[tokio::test(start_paused = true)]
async fn a_single_node_reports_damage_and_marks_what_its_restart_drops() {
    let mut cluster = single_node_with_events().await;
    damage(&cluster, 0).await;
    pause(10).await;
    assert!(cluster.core(0).await.complaint().is_some());
    cluster.nodes[0].take().unwrap().shutdown().await;
    cluster.start_node(0).await;
    pause(5).await;
    assert_eq!(results(&cluster, 0).await, (200, true));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn voters_that_are_damaged_in_different_batches_keep_every_event() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    start_experiment(&cluster, leader).await;
    for at in 0..3 {
        flip_a_bit(&cluster, at, &format!("{at}-50"));
    }
    pause(75).await;
    for at in 0..3 {
        assert_eq!(results(&cluster, at).await.0, 300);
    }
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
        first.unix_ms = pennon_cluster::clock::Clock::unix_ms(&cluster.clock);
        recover::replace(&mut cluster, recover::recovered_as(&source, &first).0).await;
        pause(5).await;
        assert_eq!(results(&cluster, 0).await, (subjects, true));
        // A survivor that was still copying lacks events from before its last change too.
        let (_, _, losses) = export(&cluster, 0).await;
        assert!(losses[0].as_str().unwrap().starts_with("events before"));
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
    cluster
        .post(leader, "/v1/changes", deletion_of_production())
        .await;
    cluster
        .post(leader, "/v1/cluster:restore", json!({"objects": objects}))
        .await;
    pause(3).await;
    assert_eq!(results(&cluster, leader).await, (0, true));
    cluster.stop().await;
}
