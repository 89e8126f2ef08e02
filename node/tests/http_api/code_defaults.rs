//! The defaults in the code of services, and the order of `doctor`'s mistakes.

use std::time::Duration;

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{Api, flag, furnished, rollout, serving};

const PROD: &str = "/v1/environments/prod";

async fn report(api: &Api, service: &str, counts: Value) {
    let body = Some(json!({"flags": [], "counts": counts}));
    let path = format!("{PROD}/usage");
    let headers = [("pennon-service", service)];
    assert_eq!(api.send("POST", &path, &headers, body).await.status, 204);
}

fn read(variant: &str, default: Option<bool>) -> Value {
    let mut count = json!({"flag": "a", "result": "variant", "name": variant, "count": 7});
    if let Some(default) = default {
        count["default"] = default.into();
    }
    count
}

fn archive() -> Value {
    let mut value = flag();
    value["archived"] = true.into();
    json!([{"op": "put", "kind": "flag", "key": "a", "value": value}])
}

#[tokio::test(start_paused = true)]
async fn usage_doctor_and_reviews_know_the_default_of_each_service() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    report(&api, "web", json!([read("on", Some(false))])).await;
    report(&api, "billing", json!([read("on", Some(true))])).await;
    report(&api, "cron", json!([read("on", None)])).await;

    let traffic = api.get(&format!("{PROD}/flags/a/usage")).await.ok().json;
    let expected = json!([
        {"service": "billing", "values": [true]},
        {"service": "web", "values": [false]}
    ]);
    assert_eq!(traffic["defaults"], expected);
    assert_eq!(traffic["series"].as_array().unwrap().len(), 1);
    assert_eq!(traffic["series"][0]["total"], 21);
    assert!(!api.get("/v1/usage/metrics").await.text.contains("caller"));

    let findings = api.get("/v1/findings").await.ok().text;
    let differing = "the default of a in the code is true in billing, but false in web";
    assert!(findings.contains(differing), "{findings}");

    let deletion = json!([{"op": "delete", "kind": "policy", "environment": "prod", "key": "a"}]);
    for changes in [archive(), deletion] {
        let review = api.post("/v1/changes:review", changes).await.ok().text;
        let expected = "web goes from true to false, billing keeps true, \
                        the default in the code of cron is unknown";
        assert!(review.contains(expected), "{review}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_review_goes_by_what_the_flag_serves_now() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let reads = json!([read("on", Some(true)), read("off", Some(true))]);
    report(&api, "web", reads).await;
    let mut split = serving("on");
    split["default"] = rollout(&[("on", 1), ("off", 1)]);
    let mut disabled = split.clone();
    disabled["enabled"] = false.into();
    for (policy, expected) in [
        (serving("on"), "web keeps true\""),
        (split, "web goes from false to true for some subjects\""),
        (disabled, "web goes from false to true\""),
    ] {
        api.replace(&format!("{PROD}/policies/a"), policy).await;
        let review = api.post("/v1/changes:review", archive()).await.ok().text;
        assert!(review.contains(expected), "{review}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn hiding_a_flag_says_what_pages_get() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    let page = issue(&admin, NewToken::browser("prod"), json!({"service": "web"})).await;
    let body = json!({"context": {}, "events": [], "counts": [read("on", Some(false))]});
    page.post(&format!("{PROD}/page-reports"), body).await.ok();
    let mut value = flag();
    value["server_only"] = true.into();
    let hide = json!([{"op": "put", "kind": "flag", "key": "a", "value": value}]);
    let review = admin.post("/v1/changes:review", hide).await.ok().text;
    let expected = "without a in prod, web goes from true to false";
    assert!(review.contains(expected), "{review}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_optional_attribute_of_many_flags_hides_no_mistyped_key() {
    let (node, api) = furnished().await;
    let mut counts = vec![json!({"flag": "aa", "result": "not_found", "count": 1})];
    for number in 0..30 {
        let key = format!("f{number}");
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        counts
            .push(json!({"flag": key, "result": "missing_attribute", "name": "plan", "count": 9}));
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    report(&api, "web", counts.into()).await;
    let findings = api.get("/v1/findings").await.ok().json;
    let items = findings["items"].as_array().unwrap().iter();
    let mistakes = Vec::from_iter(items.filter(|one| one["check"] == "evaluations"));
    let [typo, missing] = mistakes[..] else {
        panic!("{mistakes:?}");
    };
    assert!(typo["text"].as_str().unwrap().contains("web reads aa"));
    let expected = "and 29 other flags without the attribute plan (270 times";
    assert!(missing["text"].as_str().unwrap().contains(expected));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_remedy_for_an_optional_attribute_changes_no_result_and_ends_the_warning() {
    let (node, api) = furnished().await;
    let compares = json!({"attribute": "plan", "op": "in", "values": ["pro"]});
    let exists = json!({"attribute": "plan", "op": "exists", "values": []});
    for (key, warns) in [("before", true), ("after", false)] {
        let mut policy = serving("off");
        policy["rules"] = json!([{"id": "pro", "when": [compares], "serve": {"variant": "on"}}]);
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        api.create(&format!("{PROD}/policies/{key}"), policy).await;
        if !warns {
            let edits = json!({"edits": [{"op": "change_rule", "rule": "pro", "and": [exists]}]});
            api.post(&format!("{PROD}/flags/{key}:edit"), edits)
                .await
                .ok();
        }
        for (context, value) in [(json!({}), false), (json!({"plan": "pro"}), true)] {
            let path = format!("{PROD}/ofrep/v1/evaluate/flags/{key}");
            let found = api.post(&path, json!({"context": context})).await.ok().json;
            assert_eq!(found["value"], value);
        }
        let usage = api.get(&format!("{PROD}/flags/{key}/usage")).await.text;
        assert_eq!(usage.contains("missing_attribute"), warns);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn doctor_offers_exists_only_for_a_rule_that_compares_the_attribute() {
    let (node, api) = furnished().await;
    let compares = |name: &str| json!({"attribute": name, "op": "in", "values": ["x"]});
    let segment = json!({"rules": [{"when": [compares("risk")]}]});
    api.create(&format!("{PROD}/segments/risky"), segment).await;
    let outside = json!({"op": "in_segment", "values": ["risky"], "negate": true});
    let mut split = rollout(&[("on", 1), ("off", 1)]);
    split["rollout"]["bucket_by"] = "team".into();
    let mut policy = serving("off");
    policy["rules"] = json!([
        {"when": [outside], "serve": split},
        {"id": "pro", "when": [compares("plan")], "serve": {"variant": "on"}}
    ]);
    api.replace(&format!("{PROD}/policies/a"), policy).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let counts = ["plan", "risk", "team"]
        .map(|name| json!({"flag": "a", "result": "missing_attribute", "name": name, "count": 1}));
    report(&api, "web", json!(counts)).await;
    let findings = api.get("/v1/findings").await.ok().text;
    for command in [
        "pennon rule edit a pro --env prod --and 'plan exists'",
        "pennon rule edit --segment risky 1 --env prod --and 'risk exists'",
    ] {
        assert!(findings.contains(command), "{findings}");
    }
    assert!(findings.contains("attribute team") && !findings.contains("team exists"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_gets_only_its_default_neither_loses_a_flag_nor_protects_it() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let count = json!({"flag": "a", "result": "not_found", "default": false, "count": 1});
    report(&api, "web", json!([count])).await;
    let review = api.post("/v1/changes:review", archive()).await.ok();
    assert!(review.text.contains("web keeps false"), "{}", review.text);
    assert_eq!(review.json.get("losses"), None);
    node.shutdown().await;
}
