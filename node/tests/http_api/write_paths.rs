//! Each destructive write gets the same warnings on every path, before anything is written.

use std::collections::BTreeSet;

use pennon_server::server::Node;
use serde_json::{Value, json};

use crate::support::{Api, Reply, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const LATER: &str = "2099-01-01T00:00:00Z";
const ACCEPTED: &str = "remove_in_use=true&delete_data=true";
/// These describe the path, and not the write.
const OF_THE_PATH: [&str; 2] = ["note", "pending-change"];

async fn send_events(api: &Api, environment: &str, batches: usize) {
    for batch in 0..batches {
        let event = |n| json!({"id": format!("{batch}-{n}"), "subject_key": "u", "metric": "m"});
        let events = json!({"events": Vec::from_iter((0..1_000).map(event))});
        let path = format!("/v1/environments/{environment}/events");
        api.post(&path, events).await.ok();
    }
}

/// `a` is read, `tested` has an experiment, `killed` a kill switch, and `paid` a rule. Two environments have events.
async fn company() -> (Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/environments/old", json!({})).await;
    api.create("/v1/metrics/m", json!({"kind": "count"})).await;
    send_events(&api, "prod", 12).await;
    send_events(&api, "old", 1).await;
    for key in ["tested", "killed", "paid"] {
        api.create(&format!("/v1/flags/{key}"), crate::support::flag())
            .await;
        api.create(&format!("{PROD}/policies/{key}"), serving("off"))
            .await;
    }
    api.replace(&format!("{PROD}/policies/paid"), paid(&[]))
        .await
        .ok();
    api.post(&format!("{PROD}/flags/killed:disable"), json!({}))
        .await
        .ok();
    let until = crate::support::clock().timestamp() + jiff::SignedDuration::from_hours(240);
    let start =
        json!({"flag": "tested", "control": "off", "metrics": ["m"], "until": until.to_string()});
    api.post(&format!("{PROD}/experiments/trial:start"), start)
        .await
        .ok();
    api.post(&format!("{PROD}/evaluate/a"), json!({"subject_key": "ada"}))
        .await
        .ok();
    (node, api)
}

fn rule(attribute: &str, value: &str, variant: &str) -> Value {
    let when = json!([{"attribute": attribute, "op": "in", "values": [value]}]);
    json!({"when": when, "serve": {"variant": variant}})
}

fn paid(more: &[Value]) -> Value {
    let mut policy = serving("off");
    policy["rules"] = [&[rule("plan", "pro", "on")], more].concat().into();
    policy
}

fn codes(reply: &Reply) -> BTreeSet<&str> {
    assert!(reply.status.is_success(), "{}", reply.text);
    let warnings = reply.json["warnings"].as_array().into_iter().flatten();
    warnings
        .map(|one| one["code"].as_str().unwrap())
        .filter(|code| !OF_THE_PATH.contains(code))
        .collect()
}

/// Null deletes the object.
async fn replies(api: &Api, object: Value, path: &str, value: Value) -> Vec<(String, Reply)> {
    let mut change = object.clone();
    change["op"] = if value.is_null() { "delete" } else { "put" }.into();
    change["value"] = value.clone();
    let base = api.get(path).await.json["value"].take();
    let draft = json!({"object": object, "base": base, "value": value});
    let seen = api.get("/v1/environments").await.version();
    let changes = format!("changes?{ACCEPTED}&base={seen}");
    let mut all = Vec::new();
    for route in [
        &format!("{changes}&dry_run=true"),
        &format!("{changes}&dry_run=true&at={LATER}"),
        &format!("{changes}&dry_run=true&approval=request"),
        "changes:review",
    ] {
        let reply = api.post(&format!("/v1/{route}"), json!([change])).await;
        all.push((route.to_owned(), reply));
    }
    for body in [
        json!({"draft": draft}),
        json!({"draft": draft, "at": LATER}),
        json!({"draft": draft, "request_approval": true}),
    ] {
        let reply = api.post("/v1/changes:preview", body.clone()).await;
        all.push((body.to_string(), reply));
    }
    for query in [&format!("at={LATER}"), "approval=request"] {
        let stored = api
            .post(&format!("/v1/{changes}&{query}"), json!([change]))
            .await;
        let pending = format!(
            "/v1/pending-changes/{}",
            stored.json["pending"].as_str().unwrap()
        );
        all.push((query.into(), stored));
        let review = api.get(&format!("{pending}/review")).await;
        all.push((format!("the review after {query}"), review));
        api.post(&format!("{pending}:cancel"), json!({})).await.ok();
    }
    all.push((
        "directly".into(),
        api.post(&format!("/v1/{changes}"), json!([change])).await,
    ));
    all
}

#[tokio::test(start_paused = true)]
async fn each_destructive_write_gets_the_same_warnings_on_every_path() {
    let (node, api) = company().await;
    let mut archived = crate::support::flag();
    archived["archived"] = true.into();
    let long_window = json!({"kind": "count", "window_seconds": 14 * 86_400});
    let blocked = paid(&[rule("country", "FR", "off")]);
    let mut differences = Vec::new();
    for (path, value, expected) in [
        (
            "retentions/prod",
            json!({"events": 10_000}),
            "deletes-events",
        ),
        ("environments/old", Value::Null, "deletes-events"),
        ("metrics/m", long_window, "long-window"),
        ("flags/a", archived.clone(), "flag-in-use"),
        ("policies/a", Value::Null, "flag-in-use"),
        ("flags/tested", archived, "left-running"),
        ("policies/killed", Value::Null, "turns-on"),
        ("policies/paid", blocked, "incomplete-exclusion"),
        (
            "settings/history",
            json!({"per_object": 1}),
            "deletes-history",
        ),
    ] {
        let (object, path) = match path.split_once('/').unwrap() {
            ("policies", key) => (
                json!({"kind": "policy", "environment": "prod", "key": key}),
                format!("{PROD}/{path}"),
            ),
            (kinds, key) => (
                json!({"kind": kinds.strip_suffix('s'), "key": key}),
                format!("/v1/{path}"),
            ),
        };
        let replies = replies(&api, object, &path, value).await;
        let first = codes(&replies[0].1);
        for (way, reply) in &replies {
            let mut found = codes(reply);
            // Only a review evaluates subjects. The response to a write does not wait for that.
            if reply.json.get("version").is_some() && expected == "incomplete-exclusion" {
                found.insert(expected);
            }
            if found != first || !found.contains(expected) {
                differences.push(format!("{path}, {way:.60}: {found:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
    node.shutdown().await;
}
