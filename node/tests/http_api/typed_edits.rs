//! `POST …/flags/{flag}:edit`, and the drafts and bulk disables that follow the same rules.

use serde_json::{Value, json};

use crate::support::{Api, Reply, flag, furnished};

const FLAG: &str = "/v1/environments/prod/flags/f";
const POLICY: &str = "/v1/environments/prod/policies/f";
const MONDAY: &str = "at=2999-01-07T09:00:00Z";
const TUESDAY: &str = "at=2999-01-08T09:00:00Z";

async fn new_flag() -> (impl Sized, Api) {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/flags/f", flag()).await;
    (node, api)
}

async fn edit(api: &Api, query: &str, edit: Value) -> Reply {
    api.post(&format!("{FLAG}:edit?{query}"), json!({"edits": [edit]}))
        .await
}

async fn with_key(api: &Api, query: &str, key: &str, edit: Value) -> Reply {
    let body = Some(json!({"edits": [edit]}));
    api.send(
        "POST",
        &format!("{FLAG}:edit?{query}"),
        &[("idempotency-key", key)],
        body,
    )
    .await
}

async fn switch(api: &Api, verb: &str) {
    api.send("POST", &format!("{FLAG}:{verb}"), &[], None)
        .await
        .ok();
}

async fn stored(api: &Api) -> Value {
    api.get(POLICY).await.ok().json["value"].take()
}

fn germany() -> Value {
    json!([{"attribute": "country", "op": "in", "values": "DE"}])
}

fn add_rule() -> Value {
    json!({"op": "add_rule", "when": germany(), "variant": "true"})
}

fn target(subject: &str) -> Value {
    json!({"op": "target", "subjects": [subject], "variant": "on"})
}

fn percent(on: u32) -> Value {
    json!({"op": "set_percentages", "percentages": {"on": on}})
}

#[tokio::test(start_paused = true)]
async fn several_edits_are_one_version_and_do_not_enable() {
    let (_node, api) = new_flag().await;
    let edits = json!({"edits": [add_rule(), target("acme"), {"op": "require", "flag": "a", "variants": ["true"]}]});
    let review = api
        .post(&format!("{FLAG}:edit?dry_run=true"), edits.clone())
        .await;
    assert_eq!(review.status, 203);
    assert!(review.text.contains("acme"));
    api.get(POLICY).await.problem(404, "not-found");
    let written = api.post(&format!("{FLAG}:edit"), edits).await.ok().json;
    assert_eq!(written["results"][0]["version"], written["version"]);
    let expected = json!({
        "enabled": false,
        "prerequisites": [{"flag": "a", "variants": ["on"]}],
        "targets": [{"variant": "on", "subjects": ["acme"]}],
        "rules": [{"when": [{"attribute": "country", "op": "in", "values": ["DE"]}], "serve": {"variant": "on"}}],
        "default": {"variant": "off"},
    });
    assert_eq!(stored(&api).await, expected);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_edit_has_a_code_and_changes_nothing() {
    let (_node, api) = new_flag().await;
    for (invalid, code) in [
        (json!({"op": "launch"}), "invalid-edit"),
        (json!({"op": "target", "subjects": ["x"]}), "invalid-edit"),
        (
            json!({"op": "remove_targets", "subjects": ["x"], "variant": "on"}),
            "invalid-edit",
        ),
        (percent(101), "invalid-edit"),
        (json!({"op": "remove_rule", "rule": "2"}), "unknown-rule"),
        (
            json!({"op": "move_rule", "rule": "1", "position": 0}),
            "rule-position",
        ),
    ] {
        let reply = api
            .post(
                &format!("{FLAG}:edit"),
                json!({"edits": [add_rule(), invalid]}),
            )
            .await;
        assert_eq!(reply.json["code"], code, "{}", reply.text);
    }
    api.get(POLICY).await.problem(404, "not-found");
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_the_first_response_although_its_edit_no_longer_applies() {
    for (query, field) in [("", "results"), (MONDAY, "pending")] {
        let (_node, api) = new_flag().await;
        edit(&api, "", add_rule()).await.ok();
        let remove = json!({"op": "remove_rule", "rule": "1"});
        let first = with_key(&api, query, "k", remove.clone()).await;
        let again = with_key(&api, query, "k", remove).await;
        assert!(first.status.is_success(), "{}", first.text);
        assert_eq!(
            (again.status, &again.json[field]),
            (first.status, &first.json[field])
        );
        assert_eq!(
            with_key(&api, query, "k", target("x")).await.json["code"],
            "idempotency-mismatch"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_an_edit_without_effect_undoes_no_later_edit() {
    let (_node, api) = new_flag().await;
    edit(&api, "", percent(100)).await.ok();
    assert_eq!(
        with_key(&api, "", "k", percent(100)).await.ok().json["results"],
        json!([])
    );
    edit(&api, "", percent(0)).await.ok();
    with_key(&api, "", "k", percent(100)).await.ok();
    assert_eq!(stored(&api).await["default"], json!({"variant": "off"}));
}

#[tokio::test(start_paused = true)]
async fn concurrent_edits_all_apply() {
    let (_node, api) = new_flag().await;
    let send = |key: &'static str| with_key(&api, "", key, target(key));
    let replies = tokio::join!(send("a"), send("b"), send("c"), send("d"));
    for reply in <[Reply; 4]>::from(replies) {
        reply.ok();
    }
    assert_eq!(
        stored(&api).await["targets"][0]["subjects"]
            .as_array()
            .unwrap()
            .len(),
        4
    );
}

#[tokio::test(start_paused = true)]
async fn an_edit_can_be_conditional() {
    let (_node, api) = new_flag().await;
    let tag = format!(
        "\"{}\"",
        edit(&api, "", add_rule()).await.ok().json["version"]
    );
    for status in [200, 412] {
        let body = Some(json!({"edits": [target("x")]}));
        let reply = api
            .send("POST", &format!("{FLAG}:edit"), &[("if-match", &tag)], body)
            .await;
        assert_eq!(reply.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_edit_is_checked_and_reviewed_after_the_earlier_ones() {
    let (_node, api) = new_flag().await;
    edit(&api, "", percent(0)).await.ok();
    switch(&api, "enable").await;
    assert_eq!(edit(&api, MONDAY, percent(100)).await.status, 202);
    let preview = |edit: Value| {
        let edit = json!({"environment": "prod", "flag": "f", "edits": [edit], "at": TUESDAY[3..]});
        api.post("/v1/changes:preview", json!({"edit": edit}))
    };
    assert_eq!(
        preview(percent(0)).await.ok().json["movers"]["flags"][0]["groups"][0]["percent"],
        100.0
    );
    let unknown = json!({"op": "add_rule", "when": [{"op": "in_segment", "values": "nope"}], "variant": "on"});
    assert_eq!(preview(unknown).await.json["code"], "validation");
    assert_eq!(
        edit(&api, TUESDAY, percent(100)).await.ok().json["warnings"][0]["code"],
        "nothing-scheduled"
    );
    assert_eq!(edit(&api, TUESDAY, percent(0)).await.status, 202);
}

#[tokio::test(start_paused = true)]
async fn a_first_rule_keeps_only_a_default_that_was_chosen() {
    for (is_chosen, default) in [(false, "off"), (true, "on")] {
        let (_node, api) = new_flag().await;
        switch(&api, "disable").await;
        if is_chosen {
            edit(&api, "", percent(100)).await.ok();
        }
        switch(&api, "disable").await;
        let base = stored(&api).await;
        assert_eq!(
            base,
            json!({"enabled": false, "default": {"variant": "on"}})
        );
        let mut value = base.clone();
        value["rules"] = json!([{"when": germany(), "serve": {"variant": "on"}}]);
        let object = json!({"kind": "policy", "environment": "prod", "key": "f"});
        let draft = json!({"draft": {"object": object, "base": base, "value": value}});
        let drafted = api.post("/v1/changes:preview", draft).await.ok().json;
        edit(&api, "", add_rule()).await.ok();
        assert_eq!(stored(&api).await["default"]["variant"], default);
        assert_eq!(stored(&api).await, drafted["changes"][0]["value"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_rollout_does_not_return_the_default_of_an_early_disable() {
    let (_node, api) = new_flag().await;
    switch(&api, "disable").await;
    let ramp = json!({"steps": [50, 100], "every_seconds": 3600, "variant": "true"});
    let key = api.post(&format!("{FLAG}:rollout"), ramp).await.ok().json["pending"].take();
    let refused = edit(&api, "", percent(10)).await.json;
    assert_eq!(
        (&refused["code"], &refused["owner"]["key"]),
        (&json!("managed"), &key)
    );
    let cancel = format!("/v1/pending-changes/{}:cancel", key.as_str().unwrap());
    let review = api
        .send("POST", &format!("{cancel}?dry_run=true"), &[], None)
        .await;
    assert!(
        review.json["movers"]["flags"][0]["groups"][0]["percent"]
            .as_f64()
            .unwrap()
            > 45.0
    );
    api.send("POST", &cancel, &[], None).await.ok();
    assert_eq!(stored(&api).await["default"], json!({"variant": "off"}));
}

#[tokio::test(start_paused = true)]
async fn a_new_split_does_not_inherit_the_salt_of_its_segment() {
    let (_node, api) = new_flag().await;
    let half = json!({"rules": [{"when": [], "rollout": {"share": 1, "of": 2, "salt": "f"}}]});
    api.create("/v1/environments/prod/segments/half", half)
        .await;
    edit(&api, "", percent(20)).await.ok();
    let rule = json!({"op": "add_rule", "when": [{"op": "in_segment", "values": "half"}], "percentages": {"on": 50}});
    edit(&api, "", rule).await.ok();
    assert_eq!(
        stored(&api).await["rules"][0]["serve"]["rollout"]["salt"],
        "f#1#"
    );
}

#[tokio::test(start_paused = true)]
async fn a_bulk_disable_stops_a_scheduled_launch_and_names_what_it_skips() {
    let (_node, api) = new_flag().await;
    api.create("/v1/flags/idle", flag()).await;
    let launch = api
        .send("POST", &format!("{FLAG}:enable?{MONDAY}"), &[], None)
        .await
        .json;
    let selection = json!({"flags": ["a", "f", "idle"], "skip_unconfigured": true});
    let written = api
        .post("/v1/environments/prod/flags:disable", selection)
        .await
        .ok();
    assert!(written.text.contains("no targeting in prod: idle"));
    let path = format!(
        "/v1/pending-changes/{}",
        launch["pending"].as_str().unwrap()
    );
    assert_eq!(api.get(&path).await.json["value"]["state"], "suspended");
    api.get("/v1/environments/prod/policies/idle")
        .await
        .problem(404, "not-found");
}

#[tokio::test(start_paused = true)]
async fn a_new_rule_moves_nobody_to_the_default_in_the_code() {
    let (_node, api) = new_flag().await;
    let variants = json!({"code": null, "a": 1, "b": 2, "c": 3});
    api.replace(
        "/v1/flags/f",
        json!({"type": "number", "variants": variants, "off_variant": "code"}),
    )
    .await;
    edit(
        &api,
        "",
        json!({"op": "set_percentages", "percentages": {"a": 50, "b": 50}}),
    )
    .await
    .ok();
    edit(
        &api,
        "",
        json!({"op": "add_rule", "when": germany(), "percentages": {"c": 10}}),
    )
    .await
    .ok();
    let expected = crate::support::rollout(&[("a", 45), ("c", 10), ("b", 45)]);
    assert_eq!(stored(&api).await["rules"][0]["serve"], expected);
}

#[tokio::test(start_paused = true)]
async fn shipping_to_an_audience_changes_its_own_rule() {
    let (_node, api) = new_flag().await;
    api.create("/v1/metrics/m", json!({"kind": "conversion"}))
        .await;
    edit(
        &api,
        "",
        json!({"op": "add_rule", "id": "de", "when": germany(), "variant": "off"}),
    )
    .await
    .ok();
    let mut expected = stored(&api).await;
    expected["rules"][0]["serve"] = json!({"variant": "on"});
    let start = json!({"flag": "f", "control": "off", "metrics": ["m"], "when": germany()});
    api.post("/v1/environments/prod/experiments/x:start", start)
        .await
        .ok();
    api.post(
        "/v1/environments/prod/experiments/x:ship",
        json!({"variant": "on"}),
    )
    .await
    .ok();
    assert_eq!(stored(&api).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_second_scheduled_edit_never_meets_the_default_of_an_early_disable() {
    let (_node, api) = new_flag().await;
    switch(&api, "disable").await;
    let first = edit(&api, MONDAY, target("acme")).await;
    let second = edit(&api, TUESDAY, target("globex")).await;
    let [first, second] = [first, second].map(|reply| {
        format!(
            "/v1/pending-changes/{}",
            reply.json["pending"].as_str().unwrap()
        )
    });
    assert_eq!(api.get(&second).await.json["value"]["state"], "active");
    api.send("POST", &format!("{first}:cancel"), &[], None)
        .await
        .ok();
    assert_eq!(api.get(&second).await.json["value"]["state"], "lapsed");
}
