//! What the CLIs of releases 0.3.0 to 0.5.0 get, which reject unknown fields.

use serde_json::{Value, json};

use crate::experiments::{PROD, TRIAL, begin, define};
use crate::support::{Api, furnished};

async fn send(api: &Api, release: &str, method: &str, path: &str) -> Value {
    let agent = format!("pennon-client/{release}");
    let headers = [("user-agent", agent.as_str())];
    api.send(method, path, &headers, None).await.ok().json
}

fn without(value: &Value, names: &[&str]) -> Value {
    let mut fields = value.as_object().unwrap().clone();
    for name in names {
        assert!(fields.remove(*name).is_some(), "no {name} in {value}");
    }
    fields.into()
}

#[tokio::test(start_paused = true)]
async fn only_the_list_of_experiments_is_trimmed() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    define(&api).await;
    let plan = json!({"metrics": ["spend"], "until": "auto", "target_effect": 0.2});
    begin(&api, "trial", plan).await.ok();
    let stored = api.get(TRIAL).await.ok().json["value"].take();
    for (release, unknown) in [
        ("0.4.0", &["stop_early", "auto_end"][..]),
        ("0.5.0", &[]),
        ("0.6.0", &[]),
    ] {
        let list = send(&api, release, "GET", &format!("{PROD}/experiments")).await;
        assert_eq!(
            list["items"][0]["value"],
            without(&stored, unknown),
            "{release}"
        );
        assert_eq!(send(&api, release, "GET", TRIAL).await["value"], stored);
    }
}

#[tokio::test(start_paused = true)]
async fn rollouts_are_trimmed_in_lists_and_action_results_but_not_for_an_approver() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    define(&api).await;
    for (release, unknown) in [
        ("0.3.0", &["canary"][..]),
        ("0.4.0", &[]),
        ("0.5.0", &[]),
        ("0.6.0", &[]),
    ] {
        let request = json!({"steps": [5, 100], "every_seconds": 3600, "canary": 1});
        let start = format!("{PROD}/flags/f:rollout?at=2999-01-05T09:00:00Z");
        let key = api.post(&start, request).await.ok().json["pending"].take();
        let path = format!("/v1/pending-changes/{}", key.as_str().unwrap());
        let stored = api.get(&path).await.ok().json["value"].take();
        assert_eq!(send(&api, release, "GET", &path).await["value"], stored);

        let known = without(&stored["rollout"], unknown);
        let list = send(&api, release, "GET", "/v1/pending-changes").await;
        let mut items = list["items"].as_array().unwrap().iter();
        let listed = items.find(|item| item["key"] == key).unwrap();
        assert_eq!(listed["value"]["rollout"], known, "{release}");
        let cancelled = send(&api, release, "POST", &format!("{path}:cancel")).await;
        assert_eq!(cancelled["change"]["rollout"], known, "{release}");
    }
}
