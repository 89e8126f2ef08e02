//! OFREP providers as they come, and phones that read all flags at once.

use std::time::Duration;

use pennon_client::admin::NewToken;
use serde_json::json;

use crate::guards::{admin, issue};
use crate::support::furnished;

const PROD: &str = "/v1/environments/prod";
const BULK: &str = "/ofrep/v1/evaluate/flags";

#[tokio::test(start_paused = true)]
async fn a_token_of_one_environment_needs_no_header() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    for token in [NewToken::server("prod"), NewToken::browser("prod")] {
        let holder = issue(&admin, token, json!({})).await;
        let one = holder.post(&format!("{BULK}/a"), json!({})).await.ok();
        assert_eq!(one.json["value"], true);
        let all = holder.post(BULK, json!({})).await.ok();
        assert_eq!(all.json["flags"][0]["key"], "a");
    }
    let refused = admin.post(BULK, json!({})).await;
    assert!(refused.text.contains("only one environment"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn phones_enter_an_experiment_on_request_and_are_named_until_then() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    let conversion = json!({"kind": "conversion"});
    admin.create("/v1/metrics/purchase", conversion).await;
    let experiment = format!("{PROD}/experiments/test");
    let design = json!({"flag": "a", "control": "off", "metrics": ["purchase"]});
    admin
        .post(&format!("{experiment}:start"), design)
        .await
        .ok();
    let phone = issue(&admin, NewToken::browser("prod"), json!({"service": "ios"})).await;
    let results_after = async |headers: &[(&str, &str)], round: u32| {
        let mut purchases = Vec::new();
        for number in 0..40 {
            let user = format!("user-{number}");
            let body = json!({"context": {"targetingKey": user}});
            phone.send("POST", BULK, headers, Some(body)).await.ok();
            let id = format!("{round}-{number}");
            purchases.push(json!({"id": id, "subject_key": user, "metric": "purchase"}));
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        let events = json!({"events": purchases});
        admin.post(&format!("{PROD}/events"), events).await.ok();
        tokio::time::sleep(Duration::from_secs(60)).await;
        admin.get(&format!("{experiment}/results")).await.ok().json
    };

    let results = results_after(&[], 1).await;
    assert_eq!(results["warning_codes"], json!(["bulk-readers"]));
    assert!(
        results["warnings"][0]
            .as_str()
            .unwrap()
            .starts_with("ios read all")
    );
    let receipt = admin.get(&format!("{PROD}/receipts")).await.ok().json;
    assert_eq!(receipt["remote_services"], json!(["ios"]));

    let results = results_after(&[("pennon-record", "assigned")], 2).await;
    let variants = results["variants"].as_array().unwrap().iter();
    let subjects: u64 = variants.map(|one| one["subjects"].as_u64().unwrap()).sum();
    assert_eq!(subjects, 40);
    assert!(!results.to_string().contains("bulk-readers"), "{results}");
    let events = admin.get(&format!("{PROD}/events?limit=1000")).await.text;
    assert!(!events.contains("b/x:y"), "only experiments are recorded");
    node.shutdown().await;
}
