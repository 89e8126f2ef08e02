//! Previews and usage over HTTP. The CLI and console tests cover each kind of edit.

use serde_json::json;

use crate::support::{Api, PATIENCE, flag, furnished};

/// Calls every route of previews and usage.
pub(crate) async fn exercise(api: &Api) {
    api.get("/v1/cleanup").await.ok();
    api.get("/v1/agenda").await.ok();
    let set = json!([{"op": "put", "kind": "flag", "key": "unsaved", "value": flag(), "expected_version": 0}]);
    api.post("/v1/changes:check", set).await.ok();
    api.create("/v1/flags/previewed", flag()).await;
    let object = json!({"kind": "policy", "environment": "prod", "key": "previewed"});
    let draft = json!({"object": object, "value": {"enabled": true, "default": {"percentages": {"on": 100}}}});
    let preview = api
        .post(
            "/v1/changes:preview",
            json!({"draft": draft, "subjects": [{"subject_key": "u"}]}),
        )
        .await
        .ok()
        .json;
    assert_eq!(
        preview["effects"][0]["subjects"],
        json!([{"subject_key": "u", "before": null, "after": "on"}])
    );
    api.get("/v1/environments/prod/policies/previewed")
        .await
        .problem(404, "not-found");
    assert_eq!(
        api.post(
            "/v1/environments/prod/usage",
            json!({"flags": ["previewed", "no such flag"]})
        )
        .await
        .status,
        204
    );
    assert!(
        api.get("/v1/environments/prod/usage")
            .await
            .ok()
            .text
            .contains(r#""previewed","status":"used""#)
    );
    api.get("/v1/environments/prod/clients").await.ok();
    api.get("/v1/environments/prod/flags/previewed/usage")
        .await
        .ok();
    api.get("/v1/usage/metrics").await.ok();
    let flags = json!({"flags": ["previewed", "no such flag"], "detailed": true});
    let described = api.post("/v1/environments/prod/describe", flags).await.ok();
    let [only] = &described.json["items"].as_array().unwrap()[..] else {
        panic!("{}", described.text);
    };
    assert_eq!(only["state"], "unconfigured");
    api.send("DELETE", "/v1/flags/previewed", &[("if-match", "*")], None)
        .await
        .ok();
}

#[tokio::test(start_paused = true)]
async fn malformed_drafts_are_refused() {
    let (node, api) = furnished().await;
    api.create("/v1/flags/f", flag()).await;
    let object = json!({"kind": "policy", "environment": "prod", "key": "f"});
    for odd in [
        json!(1),
        json!("x"),
        json!([1]),
        json!({"percentages": 1}),
        json!({"rollout": 1, "percentages": {"on": 1}}),
    ] {
        for value in [
            json!({"default": odd}),
            json!({"rules": [odd, {"when": [odd], "serve": odd}]}),
            odd,
        ] {
            api.post(
                "/v1/changes:preview",
                json!({"draft": {"object": object, "value": value}}),
            )
            .await
            .problem(400, "validation");
        }
    }
    api.post("/v1/changes:preview", json!({}))
        .await
        .problem(400, "validation");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_usage_period_is_not_cut_to_the_timeout_of_the_caller() {
    let (node, api) = furnished().await;
    let usage = async |period: &str| {
        // A stale read does not wait, so the shortest timeout is enough for it.
        let path = format!("/v1/environments/prod/usage?consistency=stale&period={period}");
        let headers = [("pennon-timeout", "1ms")];
        let listed = api.send("GET", &path, &headers, None).await.ok().json;
        let flag = &listed["items"][0];
        json!([flag["status"], flag["single_variant"]])
    };
    let is_older_than_the_timeout = async {
        while usage("1ms").await != json!(["unused", "on"]) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let aged = tokio::time::timeout(PATIENCE, is_older_than_the_timeout);
    aged.await.unwrap();
    // The node has recorded usage for far less than this period.
    for period in ["720h", "30d"] {
        assert_eq!(usage(period).await, json!(["unknown", null]), "{period}");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_evaluation_without_an_exposure_is_a_use_and_a_trial_is_not() {
    let (node, api) = furnished().await;
    for (key, header) in [
        ("quiet", ("pennon-record", "false")),
        ("tried", ("pennon-trial", "true")),
    ] {
        api.create(&format!("/v1/flags/{key}"), flag()).await;
        let path = format!("/v1/environments/prod/evaluate/{key}");
        api.send("POST", &path, &[header], Some(json!({"subject_key": "u"})))
            .await
            .ok();
    }
    let usage = api.get("/v1/environments/prod/usage").await.ok().text;
    assert!(usage.contains(r#""quiet","status":"used""#), "{usage}");
    assert!(!usage.contains(r#""tried","status":"used""#), "{usage}");
    node.shutdown().await;
}
