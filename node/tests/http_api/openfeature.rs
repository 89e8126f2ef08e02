//! Evaluation for providers of OpenFeature: what they are told, and what they fall back for.

use http::StatusCode;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::support::{Api, flag, furnished, serving};

const PATH: &str = "/v1/environments/prod/ofrep/v1/evaluate/flags";

fn context(context: Value) -> Value {
    json!({ "context": context })
}

/// A policy that gives everybody a variant by chance, and users of Germany the other one.
fn split() -> Value {
    json!({"enabled": true, "default": {"rollout": {"weights": [{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]}},
        "rules": [{"id": "german", "when": [{"attribute": "country", "op": "in", "values": ["DE"]}], "serve": {"variant": "off"}}]})
}

#[tokio::test(start_paused = true)]
async fn a_provider_is_told_the_value_and_how_it_came_about() {
    let (node, api) = furnished().await;
    let written = api
        .replace("/v1/environments/prod/policies/a", split())
        .await
        .ok();
    let min = written.version().to_string();
    let ask = async |body: Value| {
        let headers = [("pennon-min-version", min.as_str())];
        let path = format!("{PATH}/a");
        api.send("POST", &path, &headers, Some(body)).await
    };
    let german = context(json!({"targetingKey": "u", "country": "DE"}));
    let told = ask(german).await.ok().json;
    let metadata = json!({"config_version": written.version()});
    let expected = json!({"key": "a", "reason": "TARGETING_MATCH", "variant": "off", "value": false, "metadata": metadata});
    assert_eq!(told, expected);
    // As everybody else is told.
    let user = json!({"subject_key": "u"});
    let evaluated = api
        .post("/v1/environments/prod/evaluate/a", user)
        .await
        .ok();
    let told = ask(context(json!({"targetingKey": "u"}))).await.ok().json;
    assert_eq!(
        (&told["variant"], &told["reason"]),
        (&evaluated.json["variant"], &json!("SPLIT"))
    );

    // Without a key it is as everywhere, too; and metadata say what is missing.
    let nobody = ask(json!({})).await.ok().json;
    let evaluated = json!({"subject_key": ""});
    let evaluated = api
        .post("/v1/environments/prod/evaluate/a", evaluated)
        .await
        .ok();
    assert_eq!(nobody["variant"], evaluated.json["variant"]);
    assert_eq!(nobody["metadata"]["detail"], "BUCKETING_KEY_MISSING");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_goes_wrong_is_an_error_in_the_words_of_openfeature() {
    let (node, api) = furnished().await;
    let path = format!("{PATH}/a");
    let code = |refused: &Value| {
        assert_eq!(refused["detail"], refused["errorDetails"]);
        refused["errorCode"].as_str().unwrap().to_owned()
    };
    let missing = api.post(&format!("{PATH}/none"), json!({})).await;
    let missing = missing.problem(404, "not-found").json;
    assert_eq!(
        (code(&missing).as_str(), &missing["key"]),
        ("FLAG_NOT_FOUND", &json!("none"))
    );
    assert_eq!(missing["detail"], "there is no flag none");
    let mut archived = flag();
    archived["archived"] = true.into();
    api.replace("/v1/flags/a", archived).await.ok();
    let archived = api.post(&path, json!({})).await;
    let archived = archived.problem(404, "not-found").json;
    assert_eq!(archived["errorDetails"], "the flag a is archived");

    let numbered = context(json!(1));
    let numbered = api.post(&path, numbered).await;
    let numbered = numbered.problem(400, "validation").json;
    assert_eq!(code(&numbered), "INVALID_CONTEXT");
    let broken = api.raw("POST", &path, &[], "{").await;
    let broken = broken.problem(400, "validation").json;
    assert_eq!(code(&broken), "PARSE_ERROR");
    for (path, expected) in [(PATH.to_owned(), "GENERAL"), (path, "FLAG_NOT_FOUND")] {
        let path = path.replace("prod", "nowhere");
        let nowhere = api.post(&path, json!({})).await;
        let nowhere = nowhere.problem(404, "not-found").json;
        assert_eq!(code(&nowhere), expected);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn every_error_has_the_content_type_and_fields_of_the_specification() {
    let (node, api) = furnished().await;
    let headless = "/ofrep/v1/evaluate/flags/a".to_owned();
    for (path, status, code, key) in [
        (format!("{PATH}/none"), 404, "FLAG_NOT_FOUND", json!("none")),
        (format!("{PATH}/a?x=1"), 400, "GENERAL", json!("a")),
        (format!("{PATH}?x=1"), 400, "GENERAL", Value::Null),
        (headless, 400, "GENERAL", json!("a")),
    ] {
        let reply = api.post(&path, json!({})).await;
        assert_eq!(reply.status, status, "{path}");
        assert_eq!(reply.header("content-type"), "application/json", "{path}");
        assert_eq!(reply.json["errorCode"], code, "{path}");
        assert_eq!(reply.json["errorDetails"], reply.json["detail"], "{path}");
        assert_eq!(reply.json["key"], key, "{path}");
        let accept = [("accept", "application/json, application/problem+json")];
        let reply = api.send("POST", &path, &accept, Some(json!({}))).await;
        assert_eq!(reply.header("content-type"), "application/problem+json");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_decides_by_itself_hears_whether_anything_is_different() {
    let (node, api) = furnished().await;
    let ask = async |api: &Api, user: &str, tag: &str| {
        let body = context(json!({"targetingKey": user, "country": "DE"}));
        let headers = [
            ("if-none-match", tag),
            ("pennon-consistency", "linearizable"),
        ];
        api.send("POST", PATH, &headers, Some(body)).await
    };
    let first = ask(&api, "u", "").await.ok();
    let values: Vec<_> = first.json["flags"].as_array().unwrap().iter().collect();
    let keys: Vec<_> = values.iter().map(|one| one["key"].clone()).collect();
    assert_eq!(keys, ["a", "b/x:y"]);
    let tag = first.header("etag").to_owned();
    let same = ask(&api, "u", &format!("\"0\", W/{tag}")).await;
    assert_eq!(
        (same.status, same.header("etag"), same.text.as_str()),
        (StatusCode::NOT_MODIFIED, tag.as_str(), "")
    );

    // Changes that are nothing to this user.
    api.create("/v1/environments/prod/segments/new", json!({}))
        .await;
    let same = ask(&api, "u", &tag).await;
    assert_eq!(same.status, StatusCode::NOT_MODIFIED);
    let policy = "/v1/environments/prod/policies/a";
    api.replace(policy, serving("off")).await.ok();
    let other = ask(&api, "u", &tag).await.ok();
    assert_ne!(other.header("etag"), tag);
    assert_eq!(other.json["flags"][0]["variant"], "off");

    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn providers_that_write_paths_in_their_own_way_are_understood() {
    let (node, api) = furnished().await;
    // Most do not encode the key.
    let raw = async |path: String, headers: &[(&str, &str)]| {
        let response = api.open("POST", &path, headers, "{}".into()).await;
        let body = response.into_body().collect().await.unwrap().to_bytes();
        serde_json::from_slice::<Value>(&body).unwrap()
    };
    let told = raw(format!("{PATH}/b/x:y"), &[]).await;
    assert_eq!(
        (&told["key"], &told["variant"]),
        (&json!("b/x:y"), &json!("on"))
    );
    let encoded = api.post(&format!("{PATH}/b%2Fx:y"), json!({})).await.ok();
    assert_eq!(encoded.json, told);

    // Some drop the path of their base URL.
    let root = "/ofrep/v1/evaluate/flags";
    let here = [("pennon-environment", "prod")];
    assert_eq!(raw(format!("{root}/b/x:y"), &here).await, told);
    let body = || Some(json!({}));
    let all = api.send("POST", root, &here, body()).await.ok();
    assert_eq!(all.json, api.post(PATH, json!({})).await.ok().json);
    let refused = api.post(root, json!({})).await.problem(400, "validation");
    let details = refused.json["errorDetails"].as_str().unwrap();
    assert!(details.starts_with("Pennon-Environment"), "{details}");
    let nowhere = [("pennon-environment", "none")];
    let refused = api.send("POST", root, &nowhere, body()).await;
    refused.problem(404, "not-found");
    node.shutdown().await;
}

/// What OpenFeature's providers for Go and Ruby send, the second one through an HTTP/2 proxy.
const DISCARDING_AGENTS: [&str; 3] = [
    "Go-http-client/1.1",
    "Go-http-client/2.0",
    "Faraday v2.14.0",
];

#[tokio::test(start_paused = true)]
async fn only_providers_that_discard_a_disabled_value_get_another_reason() {
    let (node, api) = furnished().await;
    let disable = "/v1/environments/prod/flags/a:disable";
    let version = api.send("POST", disable, &[], None).await.ok().version();
    let others = [
        "",
        "node",
        "python-requests/2.32.5",
        "Java-http-client/17.0.15",
    ];
    for agent in DISCARDING_AGENTS.into_iter().chain(others) {
        let mut expected = json!({"key": "a", "variant": "off", "value": false});
        expected["reason"] = json!("DISABLED");
        expected["metadata"] = json!({"config_version": version});
        if DISCARDING_AGENTS.contains(&agent) {
            expected["reason"] = json!("STATIC");
            expected["metadata"]["disabled"] = json!(true);
        }
        let min = version.to_string();
        let headers = [("user-agent", agent), ("pennon-min-version", &min)];
        let ask = async |path: &str| api.send("POST", path, &headers, Some(json!({}))).await.ok();
        let one = ask(&format!("{PATH}/a")).await;
        assert_eq!(one.json, expected, "{agent}");
        let all = ask(PATH).await;
        assert_eq!(all.json["flags"][0], expected, "{agent}");
        assert_eq!(all.json["flags"][1]["metadata"].get("disabled"), None);
        assert_eq!(
            [one.header("vary"), all.header("vary")],
            ["user-agent", "user-agent, accept-encoding"]
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_kotlin_provider_gets_no_field_but_flags() {
    let (node, api) = furnished().await;
    let body = json!({"context": {"roles": [{}]}});
    for (agent, expected) in [
        ("ktor-client", &["flags"][..]),
        ("Ktor client", &["flags"]),
        ("node", &["flags", "eventStreams", "metadata"]),
    ] {
        let headers = [("user-agent", agent)];
        let all = api
            .send("POST", PATH, &headers, Some(body.clone()))
            .await
            .ok();
        assert_eq!(
            Vec::from_iter(all.json.as_object().unwrap().keys()),
            expected
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_cached_disabled_reason_is_not_confirmed_to_the_go_provider() {
    let (node, api) = furnished().await;
    let disable = "/v1/environments/prod/flags/a:disable";
    api.send("POST", disable, &[], None).await.ok();
    let ask = async |agent: &str, tag: &str| {
        let linearizable = ("pennon-consistency", "linearizable");
        let headers = [("user-agent", agent), ("if-none-match", tag), linearizable];
        api.send("POST", PATH, &headers, Some(json!({}))).await
    };
    let cached = ask("node", "").await.ok();
    let go = ask(DISCARDING_AGENTS[0], cached.header("etag")).await.ok();
    let again = ask(DISCARDING_AGENTS[0], go.header("etag")).await;
    assert_eq!(again.status, StatusCode::NOT_MODIFIED);
    assert_eq!(again.header("vary"), "user-agent, accept-encoding");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_off_variant_of_null_stays_disabled_for_the_go_provider() {
    let (node, api) = furnished().await;
    let variants = json!({"on": true, "off": null});
    let flag = json!({"type": "boolean", "variants": variants, "off_variant": "off"});
    api.replace("/v1/flags/a", flag).await.ok();
    let disable = "/v1/environments/prod/flags/a:disable";
    api.send("POST", disable, &[], None).await.ok();
    let linearizable = ("pennon-consistency", "linearizable");
    let headers = [("user-agent", DISCARDING_AGENTS[0]), linearizable];
    let all = api.send("POST", PATH, &headers, Some(json!({}))).await.ok();
    assert_eq!(all.json["flags"][0]["reason"], "DISABLED");
    assert_eq!(all.json["flags"][0].get("value"), None);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_large_bulk_response_is_compressed_on_request() {
    let (node, api) = crate::support::furnished().await;
    let wide =
        json!({"type": "string", "variants": {"off": "x".repeat(9_000)}, "off_variant": "off"});
    api.create("/v1/flags/wide", wide).await;
    api.create(
        "/v1/environments/prod/policies/wide",
        crate::support::serving("off"),
    )
    .await;
    let path = "/v1/environments/prod/ofrep/v1/evaluate/flags";
    let plain = api.post(path, json!({})).await.ok();
    let packed = api
        .send(
            "POST",
            path,
            &[("accept-encoding", "gzip")],
            Some(json!({})),
        )
        .await
        .ok();
    assert_eq!(packed.text, plain.text);
    assert!(packed.bytes.len() < 1_000);
    node.shutdown().await;
}
