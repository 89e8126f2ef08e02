//! Services: their names, on-demand clients, sidecars, dismissals and clean-up.

use super::*;

const PRODUCTION: &str = "/v1/environments/production";

impl Fleet {
    pub(super) async fn json(&self, at: usize, path: &str) -> Value {
        serde_json::from_str(&self.get(at, &format!("{PRODUCTION}/{path}")).await).unwrap()
    }

    async fn post(&self, path: &str, token: &NewToken, body: Value) -> (u16, Value) {
        let request =
            http::Request::post(path).header("Authorization", format!("Bearer {}", token.text()));
        let response = ask(
            &self.cluster.network,
            0,
            request.body(body.to_string().into()).unwrap(),
        )
        .await;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap();
        (status, serde_json::from_slice(&body.to_bytes()).unwrap())
    }

    async fn forget(&self, token: &NewToken, target: Value) -> u16 {
        self.post(&format!("{PRODUCTION}/clients:forget"), token, target)
            .await
            .0
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_service_of_a_token_wins_at_a_node_and_at_a_relay() {
    let fleet = Fleet::start().await;
    let token = fleet.new_token(json!({"service": "billing"})).await;
    let _relay = fleet.relay("relay", &fleet.relay_token).await;
    let clients = [
        fleet.client("a", "n1", &token).await,
        fleet.client("b", "relay", &token).await,
    ];
    assert!(clients.iter().all(serves_flag));
    pause(70).await;
    let readers = &fleet.json(0, "flags/checkout/usage").await["readers"];
    assert_eq!(
        (&readers[0]["service"], &readers[0]["count"]),
        (&json!("billing"), &json!(2))
    );
    let gauge = r#"pennon_service_clients{environment="production",service_name="billing",state="connected"} 2"#;
    assert!(fleet.get(0, "/v1/usage/metrics").await.contains(gauge));
    assert!(!fleet.get(0, "/metrics").await.contains("billing"));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_frozen_on_demand_client_delays_only_the_time_until_all_have_settled() {
    for server in ["n1", "relay"] {
        let fleet = Fleet::start().await;
        let _relay = fleet.relay("relay", &fleet.relay_token).await;
        let builder = fleet.builder("lambda", server, &fleet.client_token);
        let frozen = builder
            .service("resize")
            .on_demand(true)
            .connect()
            .await
            .unwrap();
        pause(4).await;
        fleet.cluster.network.hole(server, "lambda", true);
        fleet.disable().await;
        assert!(serves_flag(&frozen));
        let receipt = fleet.receipt(0).await;
        assert!(
            says_to_all(&receipt) && receipt["connected"] == 1,
            "{receipt}"
        );
        assert!(receipt["settled_in_ms"].as_u64() > Some(5_000), "{receipt}");
        pause(UNTIL_STALE).await;
        let listed = &fleet.json(0, "clients").await["others"][0];
        assert_eq!([&listed["id"], &listed["state"]], ["resize", "on-demand"]);
        assert_eq!(fleet.alerts(0).await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_sidecar_takes_the_goodbye_of_its_application() {
    let fleet = Fleet::start().await;
    let sidecar = fleet.relay("relay", &fleet.relay_token).await;
    let web = fleet.client("web", "relay", &fleet.client_token).await;
    let application = async {
        pause(3).await;
        web.close().await;
    };
    tokio::join!(sidecar.shutdown(), application);
    fleet.disable().await;
    let receipt = fleet.receipt(0).await;
    assert!(says_to_all(&receipt), "{receipt}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_dismissal_needs_an_editor_reaches_every_node_and_survives_a_restart() {
    let mut fleet = Fleet::start().await;
    let _relay = fleet.relay("relay", &fleet.relay_token).await;
    let _web = fleet.client("web", "relay", &fleet.client_token).await;
    let target = || json!({"relay": "eu"});
    assert_eq!(fleet.forget(&fleet.admin, target()).await, 404);
    fleet.cut_off("relay");
    pause(UNTIL_STALE).await;
    assert_eq!(fleet.forget(&fleet.admin, json!({})).await, 400);
    for (rights, expected) in [
        (json!({"roles": {"*": "viewer"}}), 403),
        (json!({"limited_roles": {"*": ["on-call"]}}), 403),
        (json!({}), 200),
    ] {
        let writer = NewToken::writer(["production"]);
        fleet.create(&writer, rights).await;
        assert_eq!(fleet.forget(&writer, target()).await, expected);
    }
    roster::restart_all(&mut fleet.cluster).await;
    pause(UNTIL_STALE).await;
    fleet.disable().await;
    fleet.assert_absent("/forgotten", json!(2)).await;
    for at in 0..3 {
        assert_eq!(fleet.alerts(at).await, [""; 0]);
        assert_eq!(fleet.json(at, "clients").await["others"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_job_that_exits_without_a_report_is_named_in_clean_up_and_in_a_review() {
    let fleet = Fleet::start().await;
    let builder = fleet.builder("job", "n1", &fleet.client_token);
    let job = builder.service("nightly").connect().await.unwrap();
    assert!(serves_flag(&job));
    fleet.cluster.network.cut("job", true);
    pause(80).await;
    let usage = fleet.json(0, "usage?period=70s").await;
    assert_eq!(usage["items"][0]["status"], "unknown");
    assert!(
        usage["unknown_because"]
            .to_string()
            .contains("service nightly"),
        "{usage}"
    );

    let mut flag: Value = serde_json::from_str(&fleet.get(0, "/v1/flags/checkout").await).unwrap();
    flag["value"]["archived"] = json!(true);
    let archive = json!([{"op": "put", "kind": "flag", "key": "checkout", "value": flag["value"]}]);
    let (_, review) = fleet
        .post("/v1/changes?dry_run=true", &fleet.admin, archive)
        .await;
    assert!(review.to_string().contains("service nightly"), "{review}");

    assert_eq!(
        fleet
            .forget(&fleet.admin, json!({"service": "nightly"}))
            .await,
        200
    );
    assert_eq!(
        fleet.json(1, "usage?period=70s").await["items"][0]["status"],
        "unused"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn clean_up_finds_an_unused_flag_once_a_lost_sidecar_is_replaced() {
    let fleet = Fleet::start().await;
    fleet
        .client("earlier", "n1", &fleet.client_token)
        .await
        .close()
        .await;
    let _lost = fleet.relay("relay-1", &fleet.relay_token).await;
    let _web = fleet.client("web", "relay-1", &fleet.client_token).await;
    fleet.cut_off("relay-1");
    pause(80).await;
    let status = async || fleet.json(0, "usage?period=70s").await["items"][0]["status"].take();
    assert_eq!(status().await, "unknown");
    let _new = fleet.relay("relay-2", &fleet.relay_token).await;
    assert_eq!(status().await, "unused");
}
