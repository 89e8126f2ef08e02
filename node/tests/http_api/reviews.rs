//! What reviews and dry runs say about results, other projects, approvals and pending changes.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::backup::{backup_of, body_of};
use crate::guards::{admin, issue};
use crate::support::{Reply, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const ANY: &[(&str, &str)] = &[("if-match", "*")];

fn flag_with(field: &str, value: Value) -> Value {
    let mut flag = flag();
    flag[field] = value;
    flag
}

/// Previews a new definition of the flag `a`.
async fn preview(admin: &Holder<'_>, value: &Value) -> Reply {
    let base = admin.get("/v1/flags/a").await.ok().json["value"].take();
    let draft = json!({"object": {"kind": "flag", "key": "a"}, "base": base, "value": value});
    admin
        .post("/v1/changes:preview", json!({"draft": draft}))
        .await
}

fn warns(reply: &Reply, code: &str) -> bool {
    let mut warnings = reply.json["warnings"].as_array().into_iter().flatten();
    warnings.any(|one| one["code"] == code)
}

#[tokio::test(start_paused = true)]
async fn bookkeeping_affects_no_subject_and_no_project() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin
        .create("/v1/applications/shop", json!({"tags": ["shop"]}))
        .await;
    admin
        .create("/v1/flags/rank", flag_with("project", json!("search")))
        .await;
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "a", "variants": ["on"]}]);
    admin.create(&format!("{PROD}/policies/rank"), policy).await;
    for (field, value, effects) in [
        ("owner", json!("bob"), 0),
        ("project", json!("checkout"), 0),
        ("remove_by", json!("2030-01-01"), 0),
        ("description", json!("text"), 0),
        ("tags", json!(["q3"]), 0),
        ("tags", json!(["shop"]), 2),
    ] {
        let reviewed = preview(&admin, &flag_with(field, value)).await.ok();
        assert_eq!(reviewed.json["effects_total"], effects, "{field}");
        let changes = &reviewed.json["changes"];
        let checked = admin.post("/v1/changes:check", changes.clone()).await.ok();
        let saved = admin.post("/v1/changes", changes.clone()).await.ok();
        for reply in [&reviewed, &checked, &saved] {
            assert_eq!(warns(reply, "other-project"), effects > 0, "{}", reply.text);
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_flag_that_appears_moves_everyone_from_the_default_in_the_code() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/flags/new", flag()).await;
    let object = json!({"kind": "policy", "environment": "prod", "key": "new"});
    let draft = json!({"draft": {"object": object, "value": serving("off")}});
    let first = admin.post("/v1/changes:preview", draft).await.ok();
    admin
        .post(&format!("{PROD}/flags/a:disable"), json!({}))
        .await
        .ok();
    let archived = flag_with("archived", json!(true));
    admin
        .send("PUT", "/v1/flags/a", ANY, Some(archived))
        .await
        .ok();
    for reply in [first, preview(&admin, &flag()).await.ok()] {
        assert_eq!(
            reply.json["movers"]["flags"][0]["groups"][0]["percent"],
            100.0
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn checks_and_restores_warn_of_approvals_and_suspensions() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    let backup = body_of(&backup_of(&admin.get("/v1/backup").await.ok().bytes));
    let moved = flag_with("project", json!("search"));
    admin
        .send("PUT", "/v1/flags/a", ANY, Some(moved))
        .await
        .ok();
    let fields = json!({"limited_roles": {"*": ["editor:search"]}});
    let editor = issue(&admin, NewToken::writer(["prod"]), fields).await;
    let policy = format!("{PROD}/policies/a");
    let later = format!("{policy}?at=2999-01-01T00:00:00Z");
    let scheduled = editor.send("PUT", &later, ANY, Some(serving("off"))).await;
    assert_eq!(scheduled.status, 202, "{}", scheduled.text);
    let back = json!([{"op": "put", "kind": "flag", "key": "a", "value": flag_with("off_variant", json!("on"))}]);
    for is_gated in [false, true] {
        let environment = json!({"require_approval": is_gated});
        admin.send("PUT", PROD, ANY, Some(environment)).await.ok();
        for (path, body) in [
            ("/v1/changes:check", &back),
            ("/v1/cluster:restore?dry_run=true", &backup),
        ] {
            let reply = admin.post(path, body.clone()).await.ok();
            assert!(warns(&reply, "pending-change"), "{}", reply.text);
            assert_eq!(warns(&reply, "approval-required"), is_gated, "{path}");
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_variant_in_use_by_a_release_or_an_experiment_stays() {
    let renamed = flag_with("variants", json!({"yes": true, "off": false}));
    let targeted = json!({"enabled": true, "targets": [{"variant": "on", "subjects": ["u"]}], "default": {"variant": "off"}});
    let scheduled = json!([{"op": "put", "kind": "policy", "environment": "prod", "key": "a", "value": targeted}]);
    for (path, body) in [
        (
            format!("{PROD}/flags/a:rollout"),
            json!({"steps": [10, 100], "every_seconds": 600, "variant": "on"}),
        ),
        (
            format!("{PROD}/experiments/x:start"),
            json!({"flag": "a", "control": "off", "metrics": ["buy"]}),
        ),
        ("/v1/changes?at=2999-01-01T00:00:00Z".into(), scheduled),
    ] {
        let (node, api) = furnished().await;
        let admin = admin(&api).await;
        admin
            .create("/v1/metrics/buy", json!({"kind": "conversion"}))
            .await;
        let policy = format!("{PROD}/policies/a");
        admin
            .send("PUT", &policy, ANY, Some(serving("off")))
            .await
            .ok();
        preview(&admin, &renamed).await.ok();
        let started = admin.post(&path, body).await;
        assert!(
            started.status == 200 || started.status == 202,
            "{}",
            started.text
        );
        let refused = preview(&admin, &renamed).await.problem(400, "validation");
        let reason = "variant on cannot be renamed or removed";
        assert!(refused.text.contains(reason), "{}", refused.text);
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_review_shows_nothing_of_an_environment_that_the_token_cannot_read() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/environments/elsewhere", json!({})).await;
    let mut policy = serving("off");
    policy["targets"] = json!([{"variant": "on", "subjects": ["secret-customer"]}]);
    admin
        .create("/v1/environments/elsewhere/policies/a", policy)
        .await;
    let changes = json!([{"op": "put", "kind": "flag", "key": "a", "value": flag_with("archived", json!(true))}]);
    assert!(
        admin
            .post("/v1/changes:review", changes.clone())
            .await
            .ok()
            .text
            .contains("secret-customer")
    );
    let writer = issue(&admin, NewToken::writer(["prod"]), json!({})).await;
    let limited = writer.post("/v1/changes:review", changes).await.ok();
    assert!(!limited.text.contains("secret-customer"));
    assert_eq!(
        limited.json["movers"]["notes"],
        json!(["not shown, because this token cannot read the environment: 1 flag"])
    );
    node.shutdown().await;
}
