//! OpenFeature tells an application the same whether a node decides (OFREP, for other languages) or the client in it does.
//!
//! Each has a mapping of its own, since neither may depend on the other; here both are asked about the same flags.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail by panicking")]

use http::StatusCode;
use jepsen_like_tests::DEADLINE;
use jepsen_like_tests::cluster::{Cluster, Options};
use jepsen_like_tests::http1::Call;
use open_feature::provider::{FeatureProvider, ResolutionDetails};
use open_feature::{EvaluationContext, EvaluationError, FlagMetadataValue};
use pennon_client::openfeature::Provider;
use pennon_client::{Client, Version};
use serde_json::{Map, Value, json};

/// What a provider makes of an answer, in the words of the protocol.
fn told<T: Into<Value>>(
    flag: &str,
    answer: Result<ResolutionDetails<T>, EvaluationError>,
) -> Value {
    let details = match answer {
        Ok(details) => details,
        Err(refused) => return json!({"key": flag, "errorCode": refused.code.to_string()}),
    };
    let metadata = details.flag_metadata.unwrap().values.into_iter();
    let metadata: Map<String, Value> = metadata.map(|(name, value)| (name, said(value))).collect();
    json!({"key": flag, "value": details.value.into(), "variant": details.variant,
        "reason": details.reason.unwrap().to_string(), "metadata": metadata})
}

fn said(value: FlagMetadataValue) -> Value {
    match value {
        FlagMetadataValue::Bool(value) => value.into(),
        FlagMetadataValue::Int(value) => value.into(),
        FlagMetadataValue::Float(value) => value.into(),
        FlagMetadataValue::String(value) => value.into(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_and_the_client_tell_openfeature_the_same() {
    let cluster = Cluster::start(1, Options::default()).await.unwrap();
    let address = cluster.address(0);
    let ask = async |call: Call| call.to(address, DEADLINE).await.unwrap();
    let put = async |path: String, value: Value| {
        let answer = ask(Call::put(path, &value).if_absent()).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.shown());
        Version::new(answer.json()["version"].as_u64().unwrap()).unwrap()
    };
    put("/v1/environments/e".into(), json!({})).await;

    let off = json!({"variant": "off"});
    let off_for = |subject: &str| json!({"targets": [{"variant": "off", "subjects": [subject]}]});
    let german = json!({"attribute": "country", "op": "in", "values": ["DE"]});
    let rule =
        |when: Value, serve: Value| json!({"rules": [{"id": "r", "when": when, "serve": serve}]});
    let split = json!({"rollout": {"weights": [{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]}});
    let mut experiment = split.clone();
    experiment["rollout"]["experiment"] = json!({"key": "ckt-42"});
    let boolean =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    let mut archived = boolean.clone();
    archived["archived"] = json!(true);
    let string =
        json!({"type": "string", "variants": {"on": "blue", "off": ""}, "off_variant": "off"});
    let number =
        json!({"type": "number", "variants": {"on": 0.25, "off": 7}, "off_variant": "off"});
    let flags = [
        ("static", &boolean, json!({})),
        ("disabled", &boolean, json!({"enabled": false})),
        ("target", &boolean, off_for("u")),
        ("rule", &boolean, rule(json!([german]), off)),
        ("default", &boolean, off_for("v")),
        (
            "needs",
            &boolean,
            json!({"prerequisites": [{"flag": "disabled", "variants": ["on"]}]}),
        ),
        ("split", &boolean, json!({"default": split})),
        ("experiment", &boolean, rule(json!([]), experiment)),
        ("archived", &archived, json!({})),
        ("string", &string, json!({})),
        ("fraction", &number, json!({})),
        ("whole", &number, json!({"enabled": false})),
    ];
    let mut version = Version::ZERO;
    for (flag, config, policy) in &flags {
        put(format!("/v1/flags/{flag}"), (*config).clone()).await;
        let mut whole = json!({"enabled": true, "default": {"variant": "on"}});
        whole
            .as_object_mut()
            .unwrap()
            .extend(policy.as_object().unwrap().clone());
        version = put(format!("/v1/environments/e/policies/{flag}"), whole).await;
    }

    let builder = Client::builder(cluster.urls()).environment("e");
    let client = builder.connect().await.unwrap();
    client.wait_for(version, DEADLINE).await.unwrap();
    let provider = Provider::new(client);
    let mut reasons = Vec::new();
    for (key, country) in [(Some("u"), "DE"), (Some("w"), "FR"), (None, "DE")] {
        let mut context = EvaluationContext::default().with_custom_field("country", country);
        context.targeting_key = key.map(str::to_owned);
        let mut body = json!({"context": {"country": country}});
        if let Some(key) = key {
            body["context"]["targetingKey"] = key.into();
        }
        for flag in flags.iter().map(|(flag, ..)| *flag).chain(["none"]) {
            let here = match flag {
                "string" => told(flag, provider.resolve_string_value(flag, &context).await),
                "fraction" | "whole" => {
                    told(flag, provider.resolve_float_value(flag, &context).await)
                }
                _ => told(flag, provider.resolve_bool_value(flag, &context).await),
            };
            let path = format!("/v1/environments/e/ofrep/v1/evaluate/flags/{flag}");
            let there = ask(Call::post(path, &body)).await.json();
            let mut there = match there.get("errorCode") {
                Some(code) => json!({"key": flag, "errorCode": code}),
                None => there,
            };
            // The provider adds OpenTelemetry's names for these.
            if let Some(metadata) = there.get_mut("metadata") {
                metadata["version"] = metadata["config_version"].to_string().into();
                metadata["flagSetId"] = "e".into();
            }
            // JSON has one kind of number.
            let number = |told: &Value| told["value"].as_f64();
            assert_eq!(number(&here), number(&there), "{flag} for {key:?}");
            let rest = |mut told: Value| {
                if told["value"].is_number() {
                    told["value"] = Value::Null;
                }
                told
            };
            reasons.push(there["reason"].as_str().unwrap_or("none").to_owned());
            assert_eq!(rest(here), rest(there), "{flag} for {key:?} in {country}");
        }
    }
    // Each of them came up, so that each was compared.
    for reason in [
        "STATIC",
        "DISABLED",
        "TARGETING_MATCH",
        "DEFAULT",
        "SPLIT",
        "none",
    ] {
        assert!(reasons.iter().any(|one| one == reason), "{reason}");
    }
}
