//! Evaluation counts through restarts, crashes and the replacement of nodes.

use pennon_client::Subject;

use super::receipts::client;
use super::*;

const PRODUCTION: &str = "/v1/environments/production";

async fn report(cluster: &Cluster, at: usize, count: u64) {
    let counts = json!([{"flag": "checkout", "result": "variant", "name": "on", "count": count}]);
    let body = json!({"flags": [], "counts": counts});
    cluster.post(at, &format!("{PRODUCTION}/usage"), body).await;
}

/// The reads of the flag by the minute and by the hour, which must agree, and the gaps.
async fn total(cluster: &Cluster, at: usize) -> (u64, Vec<Value>) {
    let mut found = Vec::new();
    for period in ["3h", "30d"] {
        let path = format!("{PRODUCTION}/flags/checkout/usage?period={period}");
        let traffic = cluster.get(at, &path).await;
        let series = traffic["series"].as_array().unwrap().iter();
        let total: u64 = series.map(|one| one["total"].as_u64().unwrap()).sum();
        found.push((total, traffic["gaps"].as_array().unwrap().clone()));
    }
    assert_eq!(found[0], found[1]);
    found.remove(0)
}

#[tokio::test(start_paused = true)]
async fn every_node_has_the_exact_sum_of_what_clients_evaluated() {
    let (cluster, ..) = Cluster::upgraded().await;
    let alice = Subject::new("alice");
    for at in 0..3 {
        let web = client(&cluster, &format!("web-{at}"), at, at as u64).await;
        for _ in 0..100 {
            web.is_enabled("checkout", &alice);
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
    pause(1).await;
    for at in 0..3 {
        assert_eq!(total(&cluster, at).await, (300, vec![]));
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_client_that_fails_over_counts_each_read_once() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let web = crate::recover::client_of(&cluster).await;
    let alice = Subject::new("alice");
    for at in 0..3 {
        for _ in 0..100 {
            web.is_enabled("checkout", &alice);
            tokio::time::sleep(Duration::from_millis(450)).await;
        }
        cluster.nodes[at].take().unwrap().shutdown().await;
        pause(5).await;
        cluster.start_node(at).await;
    }
    pause(5).await;
    drop(web);
    pause(1).await;
    assert_eq!(total(&cluster, 0).await, (300, vec![]));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn counts_survive_the_replacement_of_every_node() {
    let mut cluster = autopilot::three().await;
    autopilot::set(&cluster, 3).await;
    pause(1).await;
    let recorded_since =
        cluster.get(0, &format!("{PRODUCTION}/usage")).await["unknown_because"].take();
    for at in 0..3 {
        report(&cluster, at, 1).await;
        pause(1).await;
        report(&cluster, at, 10).await;
        cluster.nodes[at].take().unwrap().shutdown().await;
        cluster.disks[at] = MemoryDisk::new();
        autopilot::start(&mut cluster, at, false).await;
        autopilot::members(&cluster, "N0 N1 N2").await;
    }
    assert_eq!(total(&cluster, 0).await, (33, vec![]));
    let usage = cluster.get(0, &format!("{PRODUCTION}/usage")).await;
    assert_eq!(usage["items"][0]["status"], "used");
    assert_eq!(usage["unknown_because"], recorded_since);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn counts_that_are_lost_with_a_node_are_a_stated_gap() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let lost = (leader + 1) % 3;
    let node = cluster.core(lost).await.node();
    report(&cluster, lost, 5).await;
    pause(35).await;
    report(&cluster, lost, 100).await;
    cluster.network.cut(&format!("n{lost}"), true);
    let remove = pennon_raft_store::raft::MemberChange::Remove;
    core.change_member(node, remove, WITHIN).await.unwrap();
    let (count, gaps) = total(&cluster, leader).await;
    assert_eq!((count, gaps.len()), (5, 1));
    let expected = format!("counts that node n{lost} received after");
    assert!(gaps[0].as_str().unwrap().starts_with(&expected), "{gaps:?}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_period_between_two_reports_does_not_make_a_flag_unused() {
    let (cluster, ..) = Cluster::upgraded().await;
    let web = client(&cluster, "web", 0, 1).await;
    for _ in 0..200 {
        web.is_enabled("checkout", &Subject::new("alice"));
        pause(1).await;
        let usage = cluster
            .get(0, &format!("{PRODUCTION}/usage?period=20s"))
            .await;
        assert_ne!(usage["items"][0]["status"], "unused");
    }
    cluster.stop().await;
}
