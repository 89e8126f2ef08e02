//! What `/metrics` shows of a member that is cut off.

use http_body_util::BodyExt;

use super::*;

pub(crate) async fn shows(cluster: &Cluster, at: usize, lines: &[&str]) {
    let response = ask(
        &cluster.network,
        at,
        http::Request::get("/metrics")
            .body(Full::default())
            .unwrap(),
    )
    .await;
    let text = String::from_utf8(
        response
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes()
            .into(),
    )
    .unwrap();
    for line in lines {
        assert!(
            text.lines().any(|one| one.trim_end_matches(".0") == *line),
            "{line} is not in {text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_voter_and_a_lost_quorum_show_on_the_survivors() {
    let (mut cluster, leader, core) = Cluster::written().await;
    let (dead, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let _client = receipts::client(&cluster, "web", last, 1).await;
    let pause = || tokio::time::sleep(Duration::from_secs(7));
    pause().await;
    core.submit(flag_on(1), WITHIN).await.unwrap();
    pause().await;
    let member = format!(r#"{{member="n{dead}",role="voter"}}"#);
    shows(
        &cluster,
        last,
        &[
            "pennon_failure_tolerance 1",
            "pennon_propagation_seconds_count 1",
            &format!("pennon_member_lag_versions{member} 0"),
        ],
    )
    .await;
    cluster.nodes[dead].take().unwrap().shutdown().await;
    pause().await;
    shows(
        &cluster,
        last,
        &[
            "pennon_failure_tolerance 0",
            "pennon_has_leader 1",
            &format!("pennon_member_reachable{member} 0"),
        ],
    )
    .await;
    cluster.network.cut(&format!("n{leader}"), true);
    pause().await;
    shows(
        &cluster,
        last,
        &["pennon_failure_tolerance -1", "pennon_has_leader 0"],
    )
    .await;
    cluster.stop().await;
}
