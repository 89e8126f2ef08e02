//! Alerts that disable flags.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{Api, Reply, furnished};

const PROD: &str = "/v1/environments/prod";
const ALERTS: &str = "/v1/environments/prod/alerts";

fn alert(status: &str, name: &str, flag: &str, day: u32) -> Value {
    json!({
        "status": status,
        "labels": {"alertname": name, "pennon_flag": flag},
        "annotations": {"summary": "5% of requests\nfail"},
        "startsAt": format!("2026-12-{day:02}T03:09:21.442739372Z"),
    })
}

fn outcomes(reply: Reply) -> String {
    let items = reply.ok().json["items"].take();
    let items = items.as_array().unwrap().iter();
    Vec::from_iter(items.map(|item| item["outcome"].as_str().unwrap())).join(" ")
}

async fn notify(api: &Api, alerts: &[Value]) -> String {
    outcomes(api.post(ALERTS, json!({"alerts": alerts})).await)
}

async fn is_enabled(api: &Api) -> bool {
    api.get(&format!("{PROD}/policies/a")).await.json["value"]["enabled"] == true
}

async fn enable(api: &Api) {
    api.post(&format!("{PROD}/flags/a:enable"), json!({}))
        .await
        .ok();
}

/// Calls every route of alerts.
pub(crate) async fn exercise(api: &Api) {
    assert_eq!(
        notify(api, &[alert("firing", "Errors", "a", 1)]).await,
        "disabled"
    );
    for path in ["", "/a", "/a/history"] {
        api.get(&format!("{ALERTS}{path}")).await.ok();
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_new_firing_disables_a_flag_that_a_person_has_enabled() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let firing = [alert("firing", "Errors", "a", 1)];
    assert_eq!(notify(&api, &firing).await, "disabled");
    let record = api.get(&format!("{PROD}/kill-switches/a")).await.json;
    assert_eq!(
        record["value"]["reason"],
        "alert Errors: 5% of requests fail"
    );
    assert_eq!(
        notify(&api, &[alert("resolved", "Errors", "a", 1)]).await,
        "resolved"
    );
    assert!(!is_enabled(&api).await);
    notify(&api, &[alert("firing", "Latency", "a", 1)]).await;
    let later = api.get(&format!("{PROD}/kill-switches/a")).await.json;
    assert_eq!(later["value"]["reason"], record["value"]["reason"]);
    enable(&api).await;
    assert_eq!(notify(&api, &firing).await, "repeated");
    assert!(is_enabled(&api).await);
    assert_eq!(
        notify(&api, &[alert("firing", "Errors", "a", 2)]).await,
        "disabled"
    );
    assert!(!is_enabled(&api).await);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_on_call_role_suffices_and_unusable_alerts_do_not_block_the_others() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.replace(PROD, json!({"require_approval": true})).await;
    let admin = admin(&api).await;
    let roles = json!({"limited_roles": {"prod": ["on-call"]}});
    let on_call = issue(&admin, NewToken::writer(["prod"]), roles).await;
    let alerts = [
        alert("firing", "Errors", "A", 1),
        alert("firing", "Errors", "no key", 1),
        alert("firing", "Errors", "", 1),
        alert("firing", "DatasourceNoData", "b/x:y", 1),
        alert("firing", "Errors", "a", 1),
    ];
    let reply = on_call
        .send("POST", ALERTS, &[], Some(json!({"alerts": alerts})))
        .await;
    assert_eq!(outcomes(reply), "failed failed skipped skipped disabled");
    let usage = admin.get(&format!("{PROD}/usage")).await.json;
    let mistakes = usage["mistakes"].as_array().unwrap();
    assert!(
        mistakes
            .iter()
            .any(|one| one["flag"] == "A" && one["nearest"] == "a"),
        "{usage}"
    );
    node.shutdown().await;
}

#[tokio::test]
async fn the_on_call_token_can_send_a_group_of_40_000_pods() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    let roles = json!({"limited_roles": {"prod": ["on-call"]}});
    let on_call = issue(&admin, NewToken::writer(["prod"]), roles).await;
    let alerts = (0..40_000).map(|pod| {
        let mut alert = alert("firing", "Errors", "a", 1);
        for label in 0..10 {
            alert["labels"][format!("label_{label}")] = format!("{pod:040}").into();
        }
        alert
    });
    let body = json!({"alerts": Vec::from_iter(alerts)});
    on_call.send("POST", ALERTS, &[], Some(body)).await.ok();
    let policy = admin.get(&format!("{PROD}/policies/a")).await.json;
    assert_eq!(policy["value"]["enabled"], false);
    node.shutdown().await;
}

#[tokio::test]
async fn any_reason_of_a_kill_switch_is_cleaned_and_none_is_refused() {
    let (node, api) = furnished().await;
    let long = "é".repeat(600);
    for (given, stored) in [
        ("", Value::Null),
        ("%0A", Value::Null),
        ("INC-42%0D%0Aerrors%09rose", "INC-42 errors rose".into()),
        ("100%+%FF", "100% \u{fffd}".into()),
        (&"%C3%A9".repeat(600), long[..1_000].into()),
    ] {
        let path = format!("{PROD}/flags/a:disable?reason={given}");
        api.post(&path, json!({})).await.ok();
        let record = api.get(&format!("{PROD}/kill-switches/a")).await.ok().json;
        assert_eq!(record["value"]["reason"], stored, "{given}");
        enable(&api).await;
    }
    node.shutdown().await;
}

#[tokio::test]
async fn any_actor_of_a_kill_switch_is_cleaned_and_none_is_refused() {
    let (node, api) = furnished().await;
    let long = "a".repeat(600);
    for (given, stored) in [
        ("", "anonymous"),
        ("ada\tlovelace", "ada lovelace"),
        (&long, &long[..255]),
    ] {
        let path = format!("{PROD}/flags/a:disable");
        let actor = [("pennon-actor", given)];
        api.send("POST", &path, &actor, None).await.ok();
        let record = api.get(&format!("{PROD}/kill-switches/a")).await.ok().json;
        assert_eq!(record["updated_by"], stored, "{given}");
        enable(&api).await;
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_query_error_in_grafana_disables_nothing() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    for (reason, outcome, serves) in [
        ("Error", "skipped", Value::Null),
        ("Error, KeepLast", "skipped", Value::Null),
        ("NoData", "disabled", json!("variant off (false)")),
    ] {
        let mut firing = alert("firing", "Errors", "a", 1);
        firing["annotations"]["grafana_state_reason"] = reason.into();
        let reply = api.post(ALERTS, json!({"alerts": [firing]})).await;
        assert_eq!(reply.json["items"][0]["serves"], serves);
        assert_eq!(outcomes(reply), outcome);
    }
    node.shutdown().await;
}
