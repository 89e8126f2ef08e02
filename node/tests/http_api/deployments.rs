//! Changes that wait for a version of a service's program.

use std::time::Duration;

use pennon_client::admin::NewToken;
use pennon_server::server::Node;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{Api, furnished};

const PROD: &str = "/v1/environments/prod";
const ONCE: &str = "once=shop%20%3E%3D%202.4";

async fn with_a_off() -> (Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    act(&api, &format!("{PROD}/flags/a:disable")).await;
    (node, api)
}

async fn act(api: &Api, path: &str) -> Value {
    let reply = api.send("POST", path, &[], None).await;
    assert!(reply.status.is_success(), "{}", reply.text);
    reply.json
}

async fn enable_once(api: &Api, more: &str) -> String {
    let written = act(api, &format!("{PROD}/flags/a:enable?{ONCE}{more}")).await;
    let key = written["pending"].as_str().unwrap();
    format!("/v1/pending-changes/{key}")
}

/// Lets a process of `shop` poll for so many seconds.
async fn run(api: &Api, version: &str, seconds: u64) {
    let headers = [
        ("pennon-service", "shop"),
        ("pennon-service-version", version),
        ("pennon-client-instance", version),
        ("pennon-usage", "2"),
    ];
    for _ in 0..seconds.div_ceil(5) {
        let path = format!("{PROD}/snapshot?client=shop-{version}");
        api.send("GET", &path, &headers, None).await.ok();
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

async fn state(api: &Api, path: &str) -> Value {
    api.get(path).await.ok().json["value"]["state"].take()
}

#[tokio::test(start_paused = true)]
async fn it_runs_after_a_minute_and_doctor_names_an_older_client_that_returns() {
    let (node, api) = with_a_off().await;
    let change = enable_once(&api, "").await;
    let guards = api.get(&format!("{change}/guards")).await.ok().json;
    assert_eq!(guards["deployment"], "no client of shop is connected");
    run(&api, "2.4.1", 55).await;
    assert_eq!(state(&api, &change).await, "active");
    let clients = api.get(&format!("{PROD}/clients")).await.ok().json;
    assert_eq!(clients["items"][0]["service_version"], "2.4.1");
    run(&api, "2.4.1", 10).await;
    assert_eq!(state(&api, &change).await, "applied");

    let warning = "a was enabled for shop >= 2.4, but is now served to shop-2.3.9 (2.3.9)";
    let findings = async || api.get("/v1/findings").await.ok().text;
    assert!(!findings().await.contains("was enabled for"));
    run(&api, "2.3.9", 5).await;
    assert!(findings().await.contains(warning));
    act(&api, &format!("{PROD}/flags/a:disable")).await;
    assert!(!findings().await.contains("was enabled for"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn any_later_disable_suspends_it() {
    for is_scheduled in [false, true] {
        let (node, api) = with_a_off().await;
        let change = enable_once(&api, "").await;
        let at = match is_scheduled {
            true => format!("?at={}", crate::support::clock().timestamp()),
            false => String::new(),
        };
        act(&api, &format!("{PROD}/flags/a:disable{at}")).await;
        run(&api, "2.4.0", 70).await;
        assert_eq!(state(&api, &change).await, "suspended");
        let policy = api.get(&format!("{PROD}/policies/a")).await.ok().json;
        assert_eq!(policy["value"]["enabled"], false);
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn it_needs_its_approval_and_its_deployment() {
    let (node, api) = with_a_off().await;
    let change = enable_once(&api, "&approval=request").await;
    run(&api, "2.4.0", 70).await;
    assert_eq!(state(&api, &change).await, "awaiting_approval");
    run(&api, "2.3.9", 5).await;
    act(
        &api,
        &format!("{change}:approve?approval=override&reason=test"),
    )
    .await;
    run(&api, "2.4.0", 70).await;
    assert_eq!(state(&api, &change).await, "active");
    let forget = format!("{PROD}/clients:forget");
    api.post(&forget, json!({"service": "shop"})).await.ok();
    run(&api, "2.4.0", 70).await;
    assert_eq!(state(&api, &change).await, "applied");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rollout_waits_only_with_its_first_step() {
    let (node, api) = with_a_off().await;
    let ramp = json!({"steps": [10, 100], "every_seconds": 30});
    let path = format!("{PROD}/flags/a:rollout?{ONCE}");
    let written = api.post(&path, ramp).await.ok().json;
    let change = format!(
        "/v1/pending-changes/{}",
        written["pending"].as_str().unwrap()
    );
    let step = async || api.get(&change).await.ok().json["value"]["step"].take();
    let advance = format!("{PROD}/flags/a:advance");
    assert!(
        !api.send("POST", &advance, &[], None)
            .await
            .status
            .is_success()
    );
    run(&api, "2.4.0", 55).await;
    assert_eq!(step().await, 0);
    run(&api, "2.4.0", 10).await;
    assert_eq!(step().await, 1);
    run(&api, "2.3.9", 35).await;
    assert_eq!(state(&api, &change).await, "applied");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn it_is_refused_if_it_could_never_be_due() {
    let (node, api) = with_a_off().await;
    let admin = admin(&api).await;
    let remote = issue(&admin, NewToken::server("prod"), json!({"service": "shop"})).await;
    let evaluate = format!("{PROD}/ofrep/v1/evaluate/flags/a");
    remote.post(&evaluate, json!({})).await.ok();
    for (query, reason) in [
        (ONCE, "shop has remote clients"),
        ("once=shop", "must be one service"),
        ("once=web%3E%3D1&at=2999-01-01T00:00:00Z", "choose one"),
    ] {
        let path = format!("{PROD}/flags/a:enable?{query}");
        let refused = admin.send("POST", &path, &[], None).await;
        assert_eq!(refused.status, 400);
        assert!(refused.text.contains(reason), "{}", refused.text);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn doctor_does_not_advise_serving_a_flag_that_waits() {
    let (node, api) = with_a_off().await;
    api.create("/v1/flags/new", crate::support::flag()).await;
    let counts = json!([{"flag": "new", "result": "not_found", "count": 7}]);
    let report = json!({"flags": [], "counts": counts});
    tokio::time::sleep(Duration::from_secs(1)).await;
    api.post(&format!("{PROD}/usage"), report).await;
    let advises = async || {
        api.get("/v1/findings")
            .await
            .text
            .contains("Serve the flag")
    };
    assert!(advises().await);
    act(&api, &format!("{PROD}/flags/new:enable?{ONCE}")).await;
    assert!(!advises().await);
    // A default of true has launched it already.
    let counts = json!([{"flag": "new", "result": "not_found", "default": true, "count": 7}]);
    let report = json!({"flags": [], "counts": counts});
    api.post(&format!("{PROD}/usage"), report).await;
    assert!(advises().await);
    node.shutdown().await;
}
