//! Previews and usage over HTTP. The CLI and console tests cover each kind of edit.

use serde_json::{Value, json};

use crate::support::{Api, PATIENCE, flag, furnished, serving};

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

const POLICY: &str = "/v1/environments/prod/policies/a";
const KILL_SWITCH: &str = "/v1/environments/prod/kill-switches/a";

/// Previews an edit and posts its change set. Returns the kinds of its objects.
async fn save(api: &Api, edit: Value) -> Vec<Value> {
    let mut preview = api.post("/v1/changes:preview", edit).await.ok().json;
    let changes = preview["changes"].as_array().unwrap();
    let kinds = changes.iter().map(|one| one["kind"].clone()).collect();
    api.post("/v1/changes", preview["changes"].take())
        .await
        .ok();
    kinds
}

async fn switch(api: &Api, action: &str) -> u64 {
    let path = format!("/v1/environments/prod/flags/a:{action}");
    api.post(&path, json!({})).await.ok().version()
}

fn undo_to(version: u64) -> Value {
    json!({"undo_to": {"environment": "prod", "flag": "a", "version": version}})
}

#[tokio::test]
async fn a_policy_goes_back_with_the_kill_switch_that_it_had() {
    let (node, api) = furnished().await;
    let disabled = switch(&api, "disable?reason=incident").await;
    for is_off_again in [false, true] {
        switch(&api, "enable").await;
        if is_off_again {
            // A put makes no record, so only the record differs from that version.
            let mut policy = api.get(POLICY).await.ok().json["value"].take();
            policy["enabled"] = false.into();
            api.replace(POLICY, policy).await.ok();
        }
        api.get(KILL_SWITCH).await.problem(404, "not-found");
        let kinds = save(&api, undo_to(disabled)).await;
        let record = api.get(KILL_SWITCH).await.ok().json;
        assert_eq!(record["value"]["reason"], "incident");
        assert_eq!(api.get(POLICY).await.json["value"]["enabled"], false);
        assert_eq!(kinds, ["kill-switch", "policy"]);
    }
    node.shutdown().await;
}

#[tokio::test]
async fn a_policy_that_goes_back_keeps_a_newer_kill_switch() {
    let (node, api) = furnished().await;
    let disabled = switch(&api, "disable?reason=first").await;
    switch(&api, "enable").await;
    switch(&api, "disable?reason=second").await;
    let preview = api.post("/v1/changes:preview", undo_to(disabled)).await;
    assert_eq!(preview.ok().json["changes"], json!([]));
    node.shutdown().await;
}

#[tokio::test]
async fn a_flag_is_deleted_with_its_policies_and_previews_follow() {
    let (node, api) = furnished().await;
    for (key, settings) in [("qa", json!({})), ("pr", json!({"preview": true}))] {
        let environment = format!("/v1/environments/{key}");
        api.create(&environment, settings).await;
        api.create(&format!("{environment}/policies/a"), serving("on"))
            .await;
    }
    let edit = json!({"delete_flag": {"flag": "a"}});
    assert_eq!(save(&api, edit.clone()).await, ["policy", "policy", "flag"]);
    api.get("/v1/environments/pr/policies/a")
        .await
        .problem(404, "not-found");
    api.post("/v1/changes:preview", edit)
        .await
        .problem(404, "not-found");
    node.shutdown().await;
}

#[tokio::test]
async fn only_the_shared_name_has_a_choice_for_manual_changes() {
    let (node, api) = furnished().await;
    let mut file = api.get(POLICY).await.ok().json;
    let file = json!({"kind": "policy", "environment": "prod", "key": "a",
        "exported_version": file["version"].take(), "value": file["value"].take()});
    let cluster = api.get("/v1/cluster").await.ok().json["cluster_id"].take();
    switch(&api, "disable").await;
    let merge = async |directory: &str, choice: &str| {
        let request = json!({"directory": directory, "cluster": cluster, "files": [file], "manual_changes": choice});
        api.post("/v1/changes:merge", request).await
    };
    assert_eq!(merge("-", "keep").await.ok().json["objects"], json!([]));
    let overwritten = merge("-", "overwrite").await.ok().json["objects"][0].take();
    assert_eq!(overwritten["after"], file["value"]);
    assert_eq!(overwritten["overwrites"][0]["fields"], json!(["enabled"]));
    for (directory, choice) in [("shop", "overwrite"), ("-", "ignore")] {
        let refused = merge(directory, choice).await.problem(400, "validation");
        assert!(refused.text.contains("manual_changes"), "{}", refused.text);
    }
    node.shutdown().await;
}
