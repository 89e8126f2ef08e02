//! What web pages read and track.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::{admin, issue};
use crate::support::{Api, flag, furnished, rollout, serving};

const PROD: &str = "/v1/environments/prod";

/// An admin and a browser. The flag `page` needs the server-only flag `secret`, and each has an experiment that serves `on`.
async fn holders(api: &Api) -> (Holder<'_>, Holder<'_>) {
    holders_by(api, "subject_key").await
}

async fn holders_by<'a>(api: &'a Api, bucket_by: &str) -> (Holder<'a>, Holder<'a>) {
    let admin = admin(api).await;
    admin
        .create("/v1/metrics/purchase", json!({"kind": "conversion"}))
        .await;
    for (key, prerequisites) in [
        ("secret", json!([])),
        ("page", json!([{"flag": "secret", "variants": ["on"]}])),
    ] {
        let mut definition = flag();
        definition["server_only"] = (key == "secret").into();
        admin.create(&format!("/v1/flags/{key}"), definition).await;
        let mut split = rollout(&[("on", 1), ("off", 0)]);
        split["rollout"]["bucket_by"] = bucket_by.into();
        split["rollout"]["experiment"] =
            json!({"key": format!("{key}-test"), "breakdowns": ["country"]});
        let mut policy = serving("off");
        policy["rules"] = json!([{"when": [], "serve": split}]);
        policy["prerequisites"] = prerequisites;
        admin
            .create(&format!("{PROD}/policies/{key}"), policy)
            .await;
    }
    let browser = issue(&admin, NewToken::browser("prod"), json!({})).await;
    (admin, browser)
}

async fn report(browser: &Holder<'_>, events: Value, counts: Value) -> Value {
    let body = json!({"context": {"targetingKey": "u", "country": "DE"}, "events": events, "counts": counts});
    browser
        .post(&format!("{PROD}/page-reports"), body)
        .await
        .ok()
        .json
}

fn read(id: &str, flag: &str, variant: &str) -> Value {
    json!({"id": id, "ago_ms": 60_000, "flag": flag, "variant": variant})
}

#[tokio::test(start_paused = true)]
async fn a_read_records_its_exposures_once_and_at_its_time() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let purchase = json!({"id": "p", "ago_ms": 30_000, "metric": "purchase"});
    let events = json!([
        read("r", "page", "on"),
        read("untracked", "a", "on"),
        purchase
    ]);
    for _ in 0..2 {
        assert_eq!(
            report(&browser, events.clone(), json!([])).await,
            json!({"rejected": [], "outcome_attributes": []})
        );
    }
    let stored = admin.get(&format!("{PROD}/events")).await.json;
    let [page, secret, purchase] = stored["items"].as_array().unwrap().as_slice() else {
        panic!("{stored}");
    };
    assert_eq!(
        [&page["experiment"], &secret["experiment"]],
        ["page-test", "secret-test"]
    );
    assert_eq!(page["attributes"], json!({"country": "DE"}));
    let ms = |event: &Value| {
        event["at"]
            .as_str()
            .unwrap()
            .parse::<jiff::Timestamp>()
            .unwrap()
            .as_millisecond()
    };
    assert_eq!(ms(purchase) - ms(page), 30_000);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_event_needs_no_age() {
    let (node, api) = furnished().await;
    let (_, browser) = holders(&api).await;
    let events = json!([{"id": "p", "metric": "purchase"}]);
    let result = report(&browser, events, json!([])).await;
    assert_eq!(result["rejected"], json!([]));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_earlier_read_counts_for_a_new_key_only_in_a_unit_that_saw_the_experiment() {
    let cases = [
        ("device", json!({}), vec!["page-test", "secret-test"]),
        ("subject_key", json!({}), vec![]),
        ("device", json!({"context": {"device": "other"}}), vec![]),
        ("device", json!({"variant": "off"}), vec![]),
        ("device", json!({"flag": "secret"}), vec![]),
        ("device", json!({"version": 1}), vec![]),
        (
            "device",
            json!({"version": 1, "experiment": "page-test"}),
            vec!["page-test"],
        ),
    ];
    for (bucket_by, differences, expected) in cases {
        let (node, api) = furnished().await;
        let (admin, browser) = holders_by(&api, bucket_by).await;
        let mut earlier = read("r", "page", "on");
        earlier["context"] = json!({"targetingKey": "anonymous", "device": "d"});
        earlier["version"] = admin.get("/v1/flags").await.json["version"].clone();
        for (name, value) in differences.as_object().unwrap() {
            earlier[name] = value.clone();
        }
        let body =
            json!({"context": {"targetingKey": "u", "device": "d"}, "earlier_reads": [earlier]});
        let result = browser.post(&format!("{PROD}/page-reports"), body).await;
        assert_eq!(result.ok().json["rejected"], json!([]));
        let stored = admin.get(&format!("{PROD}/events")).await.json;
        let mut experiments = Vec::new();
        for event in stored["items"].as_array().unwrap() {
            assert_eq!([&event["subject_key"], &event["unit"]], ["u", "d"]);
            assert_eq!(event["version"], earlier["version"]);
            experiments.push(event["experiment"].as_str().unwrap());
        }
        assert_eq!(experiments, expected, "{bucket_by} {differences}");
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_cannot_claim_another_variant_or_learn_of_a_hidden_flag() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let mut results = Vec::new();
    for (flag, variant) in [("page", "off"), ("secret", "on"), ("absent", "on")] {
        results.push(report(&browser, json!([read("r", flag, variant)]), json!([])).await);
    }
    assert_eq!(results[0]["rejected"][0]["code"], "version-conflict");
    assert!(results.iter().all(|result| *result == results[0]));
    assert_eq!(
        admin.get(&format!("{PROD}/events")).await.json["items"],
        json!([])
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn only_visible_flags_and_their_variants_are_counted_and_a_reporting_page_is_no_bulk_reader()
{
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let count = |flag, name| json!({"flag": flag, "result": "variant", "name": name, "count": 3});
    let counts = [
        count("page", "on"),
        count("page", "invented"),
        count("secret", "on"),
        count("absent", "on"),
    ];
    report(&browser, json!([]), json!(counts)).await;
    let bulk = format!("{PROD}/ofrep/v1/evaluate/flags");
    browser
        .send("POST", &bulk, &[("pennon-usage", "2")], Some(json!({})))
        .await
        .ok();
    let usage = format!("{PROD}/usage");
    assert!(!admin.get(&usage).await.ok().text.contains("read in bulk"));
    let metrics = admin.get("/v1/usage/metrics").await.ok().text;
    let series = Vec::from_iter(metrics.lines().filter(|line| line.contains("flag=\"")));
    assert!(
        matches!(series[..], [line] if line.contains("\"page\"") && line.ends_with(" 3")),
        "{metrics}"
    );
    browser.post(&bulk, json!({})).await.ok();
    assert!(admin.get(&usage).await.ok().text.contains("read in bulk"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_earlier_read_can_keep_its_id_and_a_fault_names_its_field() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders_by(&api, "device").await;
    let path = format!("{PROD}/page-reports");
    let context = |key| json!({"targetingKey": key, "device": "d"});
    let mut earlier = read(&"r".repeat(48), "page", "on");
    browser
        .post(
            &path,
            json!({"context": context("anonymous"), "events": [earlier]}),
        )
        .await
        .ok();
    earlier["context"] = context("anonymous");
    earlier["version"] = admin.get("/v1/flags").await.json["version"].clone();
    let mut body = json!({"context": context("u"), "earlier_reads": [earlier]});
    assert_eq!(
        browser.post(&path, body.clone()).await.json,
        json!({"rejected": [], "outcome_attributes": ["device"]})
    );
    body["earlier_reads"][0]["version"] = "21".into();
    assert_eq!(
        browser.post(&path, body).await.json["faults"][0]["pointer"],
        "/earlier_reads/0/version"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_outcome_names_its_device_and_no_other_attribute() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders_by(&api, "device").await;
    let start = json!({"flag": "page", "control": "on", "metrics": ["purchase"]});
    admin
        .create(&format!("{PROD}/experiments/page-test"), start)
        .await;
    let context = json!({"targetingKey": "u", "device": 7, "country": "DE"});
    let body = json!({"context": context, "events": [{"id": "o", "metric": "purchase"}]});
    browser
        .post(&format!("{PROD}/page-reports"), body)
        .await
        .ok();
    let events = admin.get(&format!("{PROD}/events")).await.json;
    assert_eq!(events["items"][0]["attributes"], json!({"device": "7"}));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_reporting_page_takes_part_only_in_the_live_reviews_of_flags_that_it_reads() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let (admin, browser) = holders(&api).await;
    let services = async || {
        let change = json!({"op": "delete", "kind": "policy", "environment": "prod", "key": "a"});
        admin
            .post("/v1/changes?live=true", json!([change]))
            .await
            .json["live"]["environments"][0]["flags"][0]["services"]
            .take()
    };
    services().await;
    let bulk = format!("{PROD}/ofrep/v1/evaluate/flags");
    browser
        .send("POST", &bulk, &[("pennon-usage", "2")], Some(json!({})))
        .await
        .ok();
    assert_eq!(services().await, json!([]));
    report(
        &browser,
        json!([]),
        json!([{"flag": "a", "result": "variant", "name": "on", "count": 1}]),
    )
    .await;
    assert_eq!(services().await[0]["reads"], 1);
    node.shutdown().await;
}
