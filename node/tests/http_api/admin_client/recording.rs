//! The exposures that the Rust client and the node record for the same evaluations.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::{Client, Exposures, Polling, Subject};
use pennon_server::server::Node;
use serde_json::{Value, json};

use super::Wires;
use crate::support::{Api, PATIENCE, clock, flag, furnished};

const PROD: &str = "/v1/environments/prod";

/// `top` requires `middle`, which requires `base`. That has an experiment by `org`, in which everyone gets `on`.
async fn experiment_by_org(experiment: Value) -> (Node, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let weights = json!([{"variant": "on", "weight": 1}]);
    let rollout = json!({"bucket_by": "org", "weights": weights, "experiment": experiment});
    let requiring = |flag| json!([{"flag": flag, "variants": ["on"]}]);
    for (key, field, value) in [
        (
            "base",
            "rules",
            json!([{"when": [], "serve": {"rollout": rollout}}]),
        ),
        ("middle", "prerequisites", requiring("base")),
        ("top", "prerequisites", requiring("middle")),
    ] {
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        let policy = json!({"enabled": true, field: value, "default": {"variant": "on"}});
        api.create(&format!("{PROD}/policies/{key}"), policy).await;
    }
    (node, api)
}

async fn connect(api: &Api, polling: Polling, exposures: Exposures) -> Client {
    let wires = Arc::new(Wires(api.network().clone()));
    let builder = Client::builder(["http://n1"])
        .clock(clock())
        .connector(wires);
    let builder = builder.environment("prod").polling(polling);
    builder.exposures(exposures).connect().await.unwrap()
}

/// The stored events as `[subject, flag, experiment, unit, attributes]`, once there is one of the subject `last`.
async fn stored_until(api: &Api, last: &str) -> Vec<Value> {
    let waiting = async {
        loop {
            let page = api.get(&format!("{PROD}/events")).await.ok().json;
            let events = page["items"].as_array().unwrap();
            if events.iter().any(|event| event["subject_key"] == last) {
                return events.clone();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let events = tokio::time::timeout(PATIENCE, waiting).await.unwrap();
    let fields = ["subject_key", "flag", "experiment", "unit", "attributes"];
    let row = |event: &Value| json!(fields.map(|name| &event[name]));
    events.iter().map(row).collect()
}

/// Evaluates each `(flag, subject, attributes)` in a streaming client, in a polling client and on the node.
/// The last subject must get an exposure.
async fn assert_recorded(
    experiment: Value,
    evaluations: &[(&str, &str, Value)],
    expected: &[Value],
) {
    for polling in [Some(Polling::Never), Some(Polling::Only), None] {
        let (node, api) = experiment_by_org(experiment.clone()).await;
        if let Some(polling) = polling {
            let client = connect(&api, polling, Exposures::Automatic).await;
            for (flag, key, attributes) in evaluations {
                let subject = Subject::from_json(*key, attributes.as_object().unwrap());
                assert!(client.is_enabled(flag, &subject.unwrap()));
            }
            client.flush_exposures(PATIENCE).await.unwrap();
        } else {
            for (flag, key, attributes) in evaluations {
                let body = json!({"subject_key": key, "attributes": attributes});
                api.post(&format!("{PROD}/evaluate/{flag}"), body)
                    .await
                    .ok();
            }
        }
        let (_, last, _) = evaluations.last().unwrap();
        assert_eq!(stored_until(&api, last).await, expected, "{polling:?}");
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_subject_is_recorded_once_for_each_unit() {
    let evaluations = [
        ("base", "ada", json!({"org": 7})),
        ("base", "ada", json!({"org": "7"})),
        ("base", "ada", json!({"org": "acme"})),
        ("base", "no-org", json!({})),
        ("base", "bob", json!({"org": "acme"})),
    ];
    let expected = [
        json!(["ada", "base", "x", "7", null]),
        json!(["ada", "base", "x", "acme", null]),
        json!(["bob", "base", "x", "acme", null]),
    ];
    assert_recorded(json!({"key": "x"}), &evaluations, &expected).await;
}

#[tokio::test(start_paused = true)]
async fn only_declared_attributes_are_recorded() {
    let experiment = json!({"key": "x", "breakdowns": ["country", "platform"]});
    let attributes = json!({"org": "acme", "country": "DE", "email": "ada@example.com"});
    let expected = [json!(["ada", "base", "x", "acme", {"country": "DE"}])];
    assert_recorded(experiment, &[("base", "ada", attributes)], &expected).await;
}

#[tokio::test(start_paused = true)]
async fn an_experiment_reached_as_a_prerequisite_is_recorded_once() {
    let acme = || json!({"org": "acme"});
    let evaluations = [
        ("top", "ada", acme()),
        ("middle", "ada", acme()),
        ("top", "bob", acme()),
        ("base", "bob", acme()),
        ("base", "eve", acme()),
    ];
    let expected = ["ada", "bob", "eve"].map(|key| json!([key, "base", "x", "acme", null]));
    assert_recorded(json!({"key": "x"}), &evaluations, &expected).await;
}

#[tokio::test(start_paused = true)]
async fn only_single_flag_evaluations_on_a_node_record_prerequisites() {
    let (node, api) = experiment_by_org(json!({"key": "x"})).await;
    for (path, key, record) in [
        ("evaluate", "bulk", "true"),
        ("explain/top", "explained", "true"),
        ("ofrep/v1/evaluate/flags", "bulk", "true"),
        ("evaluate/top", "tried", "false"),
        ("ofrep/v1/evaluate/flags/top", "ofrep", "true"),
    ] {
        let body = match path.starts_with("ofrep") {
            true => json!({"context": {"targetingKey": key, "org": "acme"}}),
            false => json!({"subject_key": key, "attributes": {"org": "acme"}}),
        };
        let headers = [("pennon-record", record)];
        let path = format!("{PROD}/{path}");
        api.send("POST", &path, &headers, Some(body)).await.ok();
    }
    let expected = [json!(["ofrep", "base", "x", "acme", null])];
    assert_eq!(stored_until(&api, "ofrep").await, expected);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_explicit_exposure_names_only_experiments_that_randomized_the_subject() {
    let (node, api) = experiment_by_org(json!({"key": "x"})).await;
    let client = connect(&api, Polling::Never, Exposures::Explicit).await;
    assert!(client.is_enabled("top", &Subject::new("unseen").with("org", "acme")));
    for (flag, subject) in [
        ("top", Subject::new("ada").with("org", "acme")),
        ("base", Subject::new("no-org")),
    ] {
        client.record_exposure(&client.evaluate(flag, &subject), &subject);
    }
    client.flush_exposures(PATIENCE).await.unwrap();
    let expected = [
        json!(["ada", "base", "x", "acme", null]),
        json!(["ada", "top", null, null, null]),
        json!(["no-org", "base", null, null, null]),
    ];
    assert_eq!(stored_until(&api, "no-org").await, expected);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_starts_from_a_stored_substitute_gets_the_breakdowns() {
    let (node, api) = experiment_by_org(json!({"key": "x", "breakdowns": ["country"]})).await;
    let environment = "prod".parse().unwrap();
    let view = node.core().await.view();
    let snapshot = view.config_snapshot(&environment).unwrap();
    let mut states = snapshot.states().to_vec();
    for state in states.iter_mut().filter(|state| state.format() == 3) {
        // The base of a state has no breakdowns.
        let mut substitute = state.decode_extended().unwrap().base;
        if let pennon_evaluator::EvaluationState::Flag(flag) = &mut substitute {
            flag.salt = "pennon:needs-state-format-3".into();
        }
        *state = pennon_evaluator::EncodedState::new(&environment, &substitute);
    }
    let older = pennon_evaluator::ConfigSnapshot::new(environment, snapshot.version(), states);
    let older = older.unwrap().to_json().unwrap().to_string();
    assert!(!older.contains("breakdowns"), "{older}");

    let wires = Arc::new(Wires(api.network().clone()));
    let builder = Client::builder(["http://n1"])
        .clock(clock())
        .connector(wires);
    let client = builder.environment("prod").bootstrap(older.into_bytes());
    let client = client.start().unwrap();
    let confirmed = async {
        while client.evaluate("a", &Subject::new("u")).age().is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, confirmed).await.unwrap();
    let ada = Subject::new("ada").with("org", 7).with("country", "DE");
    assert!(client.is_enabled("top", &ada));
    let expected = [json!(["ada", "base", "x", "7", {"country": "DE"}])];
    assert_eq!(stored_until(&api, "ada").await, expected);
    node.shutdown().await;
}
