//! Evaluation counts, and what they answer.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{Api, PATIENCE, Reply, clock, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";

/// A node whose flag `pay` serves `on` if the subject's `email` matches.
async fn with_pay() -> (pennon_server::server::Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/flags/pay", flag()).await;
    let mut policy = serving("off");
    let when = json!([{"attribute": "email", "op": "ends_with", "values": ["@example.com"]}]);
    policy["rules"] = json!([{"id": "staff", "when": when, "serve": {"variant": "on"}}]);
    api.create(&format!("{PROD}/policies/pay"), policy).await;
    (node, api)
}

async fn report(api: &Api, service: &str, flag: &str, result: &str, name: &str) {
    let counts = json!([{"flag": flag, "result": result, "name": name, "count": 7}]);
    let body = Some(json!({"flags": [], "counts": counts}));
    let headers = [("pennon-service", service)];
    let reply = api
        .send("POST", &format!("{PROD}/usage"), &headers, body)
        .await;
    assert_eq!(reply.status, 204);
}

/// The chosen fields of each item of a list, separated by spaces.
fn rows(list: &Value, pointers: &[&str]) -> Vec<String> {
    let row = |item: &Value| {
        let cells = pointers.iter().filter_map(|pointer| item.pointer(pointer));
        Vec::from_iter(cells.map(Value::to_string))
            .join(" ")
            .replace('"', "")
    };
    list.as_array().unwrap().iter().map(row).collect()
}

async fn write_pay(api: &Api, query: &str, change: impl FnOnce(&mut Value)) -> Reply {
    let mut value = flag();
    change(&mut value);
    let path = format!("/v1/flags/pay{query}");
    api.send("PUT", &path, &[("if-match", "*")], Some(value))
        .await
}

fn archived(flag: &mut Value) {
    flag["archived"] = true.into();
}

fn retyped(flag: &mut Value) {
    flag["type"] = "string".into();
    flag["variants"] = json!({"on": "yes", "off": "no"});
}

#[tokio::test(start_paused = true)]
async fn a_node_counts_its_own_evaluations_by_result_and_a_bulk_read_once() {
    let (node, api) = with_pay().await;
    let headers = [
        ("pennon-environment", "prod"),
        ("pennon-service", "caf%C3%A9"),
    ];
    for (path, context) in [
        ("/pay", json!({"email": "a@example.com"})),
        ("/pay", json!({"email": "b@example.com"})),
        ("/pay", json!({"mail": "a@example.com"})),
        ("/pay", json!({"email": true})),
        ("", json!({})),
    ] {
        let path = format!("/ofrep/v1/evaluate/flags{path}");
        let body = Some(json!({"context": context}));
        api.send("POST", &path, &headers, body).await.ok();
    }
    let traffic = api.get(&format!("{PROD}/flags/pay/usage")).await.ok().json;
    let expected = [
        "variant off 2",
        "variant on 2",
        "missing_attribute email 1",
        "wrong_attribute_type email 1",
    ];
    assert_eq!(
        rows(&traffic["series"], &["/result", "/name", "/total"]),
        expected
    );
    let readers = rows(&traffic["readers"], &["/service", "/result", "/count"]);
    assert_eq!(readers[..2], ["café bulk 1", "café variant 2"]);
    assert_eq!(
        traffic["series"][0]["counts"].as_array().unwrap().len(),
        180
    );
    assert_eq!(traffic["changes"].as_array().unwrap().len(), 2);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_listed_by_service_until_the_flag_is_edited() {
    let (node, api) = with_pay().await;
    report(&api, "shop", "pya", "not_found", "").await;
    report(&api, "cron", "pay", "wrong_type", "").await;
    report(&api, "shop", "pay", "variant", "on").await;
    let mistakes = async || {
        let list = api.get(&format!("{PROD}/usage")).await.ok().json;
        rows(
            &list["mistakes"],
            &["/reads/service", "/flag", "/reads/result", "/nearest"],
        )
    };
    assert_eq!(
        mistakes().await,
        ["cron pay wrong_type", "shop pya not_found pay"]
    );
    write_pay(&api, "?remove_in_use=true", retyped).await.ok();
    // The next report still has reads from before the edit.
    report(&api, "cron", "pay", "wrong_type", "").await;
    assert_eq!(mistakes().await, ["shop pya not_found pay"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_browser_adds_no_key_and_no_service() {
    let (node, api) = with_pay().await;
    let admin = admin(&api).await;
    let browser = issue(&admin, NewToken::browser("prod"), json!({"name": "page"})).await;
    for key in ["pay", "random"] {
        let path = format!("{PROD}/ofrep/v1/evaluate/flags/{key}");
        let body = Some(json!({"context": {"email": "a"}}));
        browser
            .send("POST", &path, &[("pennon-service", "forged")], body)
            .await;
    }
    let text = admin.get("/v1/usage/metrics").await.ok().text;
    let samples = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
    let labels =
        r#"environment="prod",flag="pay",result="variant",name="off",service_name="token page""#;
    assert_eq!(
        samples,
        [
            &format!("pennon_flag_evaluations_total{{{labels}}} 1"),
            r#"pennon_service_clients{environment="prod",service_name="token page",state="remote"} 1"#
        ]
    );
    admin.create("/v1/environments/test", json!({})).await;
    let other = issue(&admin, NewToken::writer(["test"]), json!({})).await;
    assert!(
        !other
            .get("/v1/usage/metrics")
            .await
            .ok()
            .text
            .contains("pay")
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_bulk_read_makes_usage_unknown_and_names_its_service() {
    let (node, api) = with_pay().await;
    report(&api, "renderer", "", "bulk", "").await;
    let list = api.get(&format!("{PROD}/usage")).await.ok().json;
    let why = list["unknown_because"].to_string();
    assert!(why.contains("in bulk by renderer"), "{why}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn every_review_of_a_retirement_names_the_readers() {
    let (node, api) = with_pay().await;
    report(&api, "shop", "pay", "variant", "on").await;
    let mut value = flag();
    archived(&mut value);
    let draft = json!({"object": {"kind": "flag", "key": "pay"}, "base": flag(), "value": value});
    let deletion = json!([{"op": "delete", "kind": "policy", "environment": "prod", "key": "pay"}]);
    let replies = [
        write_pay(&api, "?dry_run=true&remove_in_use=true", archived).await,
        write_pay(&api, "?dry_run=true&remove_in_use=true", retyped).await,
        api.post("/v1/changes:preview", json!({"draft": draft}))
            .await,
        api.post("/v1/changes:review", deletion).await,
        write_pay(&api, "?remove_in_use=true", archived).await,
    ];
    for reply in replies {
        assert!(reply.status.is_success(), "{}", reply.text);
        assert!(
            reply
                .text
                .contains("pay was read in prod by shop (last at 20"),
            "{}",
            reply.text
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_flag_in_use_can_be_disabled_but_not_retired() {
    let (node, api) = with_pay().await;
    report(&api, "shop", "pay", "variant", "on").await;
    let policy = format!("{PROD}/policies/pay");
    let refused = [
        write_pay(&api, "", archived).await,
        write_pay(&api, "", retyped).await,
        write_pay(&api, "?dry_run=true", archived).await,
        write_pay(&api, "?at=2099-01-01T00:00:00Z", archived).await,
        api.send("DELETE", &policy, &[("if-match", "*")], None)
            .await,
    ];
    for reply in refused {
        assert_eq!(
            reply.problem(409, "wrong-state").json["code"],
            "flag-in-use"
        );
    }
    write_pay(&api, "", |flag| flag["description"] = "new".into())
        .await
        .ok();
    api.send("POST", &format!("{PROD}/flags/pay:disable"), &[], None)
        .await
        .ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_bulk_read_only_warns() {
    let (node, api) = with_pay().await;
    report(&api, "renderer", "", "bulk", "").await;
    let written = write_pay(&api, "", archived).await.ok();
    assert!(
        written.text.contains("in bulk by renderer"),
        "{}",
        written.text
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_archive_is_held_if_the_flag_was_read_meanwhile() {
    let (node, api) = with_pay().await;
    let at = clock().timestamp() + jiff::SignedDuration::from_secs(3);
    let key = write_pay(&api, &format!("?at={at}"), archived).await.json["pending"].take();
    report(&api, "shop", "pay", "variant", "on").await;
    let pending = format!("/v1/pending-changes/{}", key.as_str().unwrap());
    let until = async |path: &str, wanted: &str| {
        let found = async {
            while !api.get(path).await.ok().text.contains(wanted) {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(PATIENCE, found).await.unwrap();
    };
    until(&pending, "it would take a flag from a service").await;
    assert!(
        !api.get("/v1/flags/pay")
            .await
            .text
            .contains(r#""archived":true"#)
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_prerequisite_of_a_flag_in_use_cannot_be_archived() {
    let (node, api) = with_pay().await;
    api.create("/v1/flags/tip", flag()).await;
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "pay", "variants": ["on"]}]);
    api.create(&format!("{PROD}/policies/tip"), policy).await;
    report(&api, "shop", "tip", "variant", "on").await;
    let reply = write_pay(&api, "", archived).await;
    let detail = reply.problem(409, "wrong-state").json["detail"].to_string();
    assert!(
        detail.contains("tip") && detail.contains("shop"),
        "{detail}"
    );
    // Its dependents name only its variants.
    write_pay(&api, "", retyped).await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_type_that_breaks_every_reader_can_be_undone() {
    let (node, api) = with_pay().await;
    for service in ["shop", "mail"] {
        report(&api, service, "pay", "variant", "on").await;
    }
    write_pay(&api, "?remove_in_use=true", retyped).await.ok();
    report(&api, "shop", "pay", "wrong_type", "").await;
    write_pay(&api, "", |_| ())
        .await
        .problem(409, "wrong-state");
    report(&api, "mail", "pay", "wrong_type", "").await;
    write_pay(&api, "", |_| ()).await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn descriptions_have_recent_reads_on_request() {
    let (node, api) = with_pay().await;
    api.create("/v1/flags/idle", flag()).await;
    for (result, name) in [
        ("variant", "on"),
        ("variant", "off"),
        ("missing_attribute", "email"),
    ] {
        report(&api, "shop", "pay", result, name).await;
    }
    let body = json!({"flags": ["pay", "idle"], "with_reads": true});
    let reply = api
        .send("POST", &format!("{PROD}/describe"), &[], Some(body))
        .await;
    let reads = |at: usize| {
        let minutes: Vec<u64> =
            serde_json::from_value(reply.json["items"][at]["reads"].clone()).unwrap();
        (minutes.len(), minutes.iter().sum::<u64>())
    };
    assert_eq!([reads(0), reads(1)], [(30, 14), (30, 0)]);
    node.shutdown().await;
}
