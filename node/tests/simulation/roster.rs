//! Clients that are gone stay in receipts, whichever node is lost.

use pennon_client::Client;

use super::receipts::client;
use super::*;

const PRODUCTION: &str = "/v1/environments/production";

/// What a receipt of a new version says of those who are gone: `ID STATE`, and how many probably exited.
async fn absent(cluster: &Cluster, at: usize, n: u32) -> (Vec<String>, u64) {
    version_of(
        &cluster
            .core(at)
            .await
            .submit(flag_on(n), WITHIN)
            .await
            .unwrap(),
    );
    pause(1).await;
    absent_now(cluster, at).await
}

async fn absent_now(cluster: &Cluster, at: usize) -> (Vec<String>, u64) {
    let receipt = cluster.get(at, &format!("{PRODUCTION}/receipts")).await;
    let absent = &receipt["absent"];
    let clients = absent["clients"].as_array().into_iter().flatten();
    let named = clients.map(|one| format!("{} {}", one["id"], one["state"]).replace('"', ""));
    (
        named.collect(),
        absent["probably_exited"].as_u64().unwrap_or(0),
    )
}

fn isolate(cluster: &Cluster, host: &str, is_isolated: bool) {
    for at in 0..3 {
        cluster.network.hole(host, &format!("n{at}"), is_isolated);
        cluster.network.hole(&format!("n{at}"), host, is_isolated);
    }
}

async fn restart(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].take().unwrap().shutdown().await;
    cluster.start_node(at).await;
}

pub(crate) async fn restart_all(cluster: &mut Cluster) {
    let nodes = cluster.nodes.iter_mut().map(|node| node.take().unwrap());
    futures_util::future::join_all(nodes.map(|node| node.shutdown())).await;
    for at in 0..3 {
        cluster.start_node(at).await;
    }
}

/// A client that was cut off while its node restarted.
async fn stranded(cluster: &mut Cluster) -> Client {
    let web = client(cluster, "web", 1, 1).await;
    pause(3).await;
    isolate(cluster, "web", true);
    restart(cluster, 1).await;
    pause(15).await;
    web
}

fn out_of_contact() -> (Vec<String>, u64) {
    (vec!["web out-of-contact".into()], 0)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_stale_client_is_named_until_it_returns() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _web = stranded(&mut cluster).await;
    for at in 0..3 {
        assert_eq!(absent(&cluster, at, at as u32 + 1).await, out_of_contact());
    }
    let receipt = cluster.get(0, &format!("{PRODUCTION}/receipts")).await;
    assert_eq!(receipt["complete"], true, "nothing waits for it");
    isolate(&cluster, "web", false);
    pause(30).await;
    assert_eq!(absent(&cluster, 2, 4).await, (vec![], 0));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn it_is_remembered_through_a_restart_of_the_whole_cluster() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    let _web = stranded(&mut cluster).await;
    assert_eq!(absent(&cluster, 0, 1).await, out_of_contact());
    restart_all(&mut cluster).await;
    assert_eq!(absent_now(&cluster, 0).await, out_of_contact());
    pause(15).await;
    assert_eq!(absent(&cluster, 0, 2).await, out_of_contact());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_receipt_says_when_it_could_not_read_the_list_of_a_member_that_answered() {
    let (cluster, ..) = Cluster::upgraded().await;
    let path = format!("{PRODUCTION}/receipts?wait=0s");
    assert_eq!(cluster.get(0, &path).await.get("absent"), None);
    // While the receipt waits for one member, the other one answers and is then lost.
    cluster.network.hole("n2", "n0", true);
    let loss = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.network.hole("n1", "n0", true);
    };
    let (receipt, ()) = tokio::join!(cluster.get(0, &path), loss);
    assert_eq!(receipt["nodes"][1]["answers"], true, "{receipt}");
    assert_eq!(receipt["absent"]["incomplete"], true, "{receipt}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_says_that_its_list_is_incomplete() {
    let (cluster, ..) = Cluster::upgraded().await;
    let path = format!("{PRODUCTION}/receipts");
    cluster.network.hole("n1", "n0", true);
    assert_eq!(cluster.get(0, &path).await.get("absent"), None);
    cluster.network.hole("n2", "n0", true);
    assert_eq!(cluster.get(0, &path).await["absent"]["incomplete"], true);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_behind_says_that_its_list_is_incomplete() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let behind = (leader + 1) % 3;
    let (from, to) = (format!("n{leader}"), format!("n{behind}"));
    let core = cluster.core(behind).await;
    let version = core.view().version().get();
    cluster.network.hole(&from, &to, true);
    let path = format!("{PRODUCTION}/receipts?version={}&wait=0s", version + 1);
    let receipt = cluster.get(behind, &path).await;
    assert_eq!(receipt["absent"]["incomplete"], true, "{receipt}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn usage_is_uncertain_if_the_counts_of_a_member_arrive_but_its_list_is_late() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let (late, here) = (format!("n{}", (leader + 1) % 3), format!("n{leader}"));
    for (path, field) in [
        ("usage", "unknown_because"),
        ("flags/checkout/usage", "gaps"),
    ] {
        let path = format!("{PRODUCTION}/{path}");
        let doubts = async || cluster.get(leader, &path).await[field].to_string();
        assert!(!doubts().await.contains("unreachable"));
        cluster.network.hole(&late, &here, true);
        let delay = async {
            tokio::time::sleep(Duration::from_millis(1_200)).await;
            cluster.network.hole(&late, &here, false);
        };
        let (found, ()) = tokio::join!(doubts(), delay);
        assert!(found.contains(&format!("{late} is unreachable")), "{found}");
        pause(5).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_receipt_of_a_rollback_names_a_member_whose_list_is_late() {
    let (cluster, leader, _) = Cluster::upgraded().await;
    let (late, here) = (format!("n{}", (leader + 1) % 3), format!("n{leader}"));
    let flag =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    let changes = json!([{"op": "put", "kind": "flag", "key": "risky", "value": flag}]);
    cluster.post(leader, "/v1/changes", changes).await;
    let path = format!("{PRODUCTION}/flags/risky:rollout");
    let ramp = json!({"steps": [10, 100], "every_seconds": 600});
    let started = cluster.post(leader, &path, ramp).await;
    let key = started["pending"].as_str().unwrap();
    let path = format!("/v1/pending-changes/{key}");
    let _frozen = client(&cluster, "frozen", leader, 1).await;
    pause(3).await;
    isolate(&cluster, "frozen", true);
    let cancel = format!("{path}:cancel");
    cluster.post(leader, &cancel, json!({})).await;
    // The receipt waits ten seconds for that client. The member answers, and is lost just before the end.
    tokio::time::sleep(Duration::from_millis(9_950)).await;
    cluster.network.hole(&late, &here, true);
    pause(5).await;
    let receipt = cluster.get(leader, &path).await["value"]["receipt"].take();
    assert_eq!(receipt["unreachable_nodes"], json!([late]), "{receipt}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_connected_client_is_not_missed_after_the_clocks_were_ahead() {
    let (mut cluster, ..) = Cluster::upgraded().await;
    cluster.set_clocks(48).await;
    pause(5).await;
    cluster.set_clocks(0).await;
    restart(&mut cluster, 1).await;
    pause(5).await;
    let _web = client(&cluster, "web", 1, 1).await;
    pause(5).await;
    assert_eq!(absent(&cluster, 0, 1).await, (vec![], 0));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_clients_of_a_removed_member_are_out_of_contact() {
    let (cluster, leader, core) = Cluster::upgraded().await;
    let lost = (leader + 1) % 3;
    let _web = client(&cluster, "web", lost, 1).await;
    let node = cluster.core(lost).await.node();
    pause(3).await;
    cluster.network.cut(&format!("n{lost}"), true);
    let remove = pennon_raft_store::raft::MemberChange::Remove;
    core.change_member(node, remove, WITHIN).await.unwrap();
    pause(15).await;
    assert_eq!(absent(&cluster, leader, 1).await, out_of_contact());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_goodbye_leaves_the_list_and_a_closed_connection_is_counted_for_ten_minutes() {
    let (cluster, ..) = Cluster::upgraded().await;
    let polite = client(&cluster, "polite", 1, 1).await;
    let _killed = client(&cluster, "killed", 2, 2).await;
    drop(polite);
    cluster.network.cut("killed", true);
    pause(1).await;
    let list = cluster.get(0, &format!("{PRODUCTION}/clients")).await;
    assert_eq!(
        (&list["total"], &list["items"][0]["id"]),
        (&json!(1), &json!("killed"))
    );
    pause(15).await;
    assert_eq!(absent(&cluster, 0, 1).await, (vec![], 1));
    pause(600).await;
    assert_eq!(absent(&cluster, 0, 2).await, (vec![], 0));
    cluster.stop().await;
}
