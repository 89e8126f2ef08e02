//! Roles, approvals and schedules over HTTP. Sign-in and webhooks need outside servers, and are in `scripts/console` and
//! `scripts/releases`.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::{admin, issue};
use crate::support::{Api, Reply, flag, furnished, serving};

const ENABLE: &str = "/v1/environments/prod/flags/a:enable";
const ANY: &[(&str, &str)] = &[("if-match", "*")];

fn action(created: &Reply, verb: &str) -> String {
    format!(
        "/v1/pending-changes/{}{verb}",
        created.json["pending"].as_str().unwrap()
    )
}

pub(crate) async fn with_roles<'a>(
    admin: &Holder<'a>,
    environment: &str,
    roles: Value,
) -> Holder<'a> {
    issue(
        admin,
        NewToken::writer([environment]),
        json!({"roles": roles}),
    )
    .await
}

/// Uses every route that needs no outside server once.
pub(crate) async fn exercise(api: &Api) {
    let created = api
        .post(
            &format!("{ENABLE}?approval=request&at=2999-01-01T00:00:00Z"),
            json!({}),
        )
        .await;
    api.send(
        "POST",
        &action(&created, ":approve"),
        &[("pennon-actor", "bob")],
        None,
    )
    .await
    .ok();
    for (verb, state) in [
        (":pause", "paused"),
        (":resume", "active"),
        (":move?at=2999-02-01T00:00:00Z", "awaiting_approval"),
        (":cancel", "cancelled"),
    ] {
        assert_eq!(
            api.post(&action(&created, verb), json!({})).await.ok().json["change"]["state"],
            state
        );
    }
    let ramp = json!({"steps": [10, 100], "every_seconds": 60, "variant": "off"});
    let started = api
        .post("/v1/environments/prod/flags/a:rollout", ramp)
        .await
        .ok();
    api.post(&action(&started, ":cancel"), json!({})).await.ok();
    for path in [
        &action(&created, ""),
        &action(&created, "/history"),
        &action(&started, "/review"),
        &action(&started, "/live"),
        &action(&started, "/guards"),
        "/v1/pending-changes",
        "/v1/webhooks",
        "/v1/sign-in",
        "/v1/session",
    ] {
        api.get(path).await.ok();
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_approver_of_the_environment_approves_and_history_names_both() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/environments/test", json!({})).await;
    admin
        .send(
            "PUT",
            "/v1/environments/prod",
            ANY,
            Some(json!({"require_approval": true})),
        )
        .await
        .ok();
    let author = issue(
        &admin,
        NewToken::writer(["prod"]),
        json!({"name": "ann", "roles": {"prod": "approver"}}),
    )
    .await;
    let (editor, elsewhere) = (
        with_roles(&admin, "prod", json!({"prod": "editor"})).await,
        with_roles(&admin, "test", json!({"test": "admin"})).await,
    );
    editor
        .post("/v1/environments/prod/flags/a:disable", json!({}))
        .await
        .ok();
    author
        .post(ENABLE, json!({}))
        .await
        .problem(409, "approval-required");
    author
        .post(&format!("{ENABLE}?approval=override&reason=x"), json!({}))
        .await
        .problem(403, "forbidden");
    let again = async || {
        author
            .send(
                "POST",
                &format!("{ENABLE}?approval=request"),
                &[("idempotency-key", "k")],
                None,
            )
            .await
    };
    let created = again().await;
    assert_eq!(
        (created.status.as_u16(), &created.json["pending"]),
        (202, &again().await.json["pending"])
    );
    for holder in [&author, &editor, &elsewhere] {
        holder
            .post(&action(&created, ":approve"), json!({}))
            .await
            .problem(403, "forbidden");
    }
    for path in ["", "/history", "/review", "/live", "/guards"] {
        elsewhere
            .get(&action(&created, path))
            .await
            .problem(403, "forbidden");
    }
    for path in ["/v1/pending-changes", "/v1/audit?kind=pending"] {
        assert_eq!(elsewhere.get(path).await.ok().json["items"], json!([]));
    }
    admin
        .send(
            "POST",
            &action(&created, ":approve"),
            &[("sec-fetch-site", "cross-site")],
            None,
        )
        .await
        .problem(403, "forbidden");
    admin
        .post(&action(&created, ":approve"), json!({}))
        .await
        .ok();
    let began = tokio::time::Instant::now();
    while admin.get(&action(&created, "")).await.json["value"]["state"] == "active" {
        assert!(began.elapsed().as_secs() < 60, "timed out");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let line = admin.get("/v1/audit?kind=policy&limit=1").await.json["items"][0].take();
    assert!(
        line["after"]["enabled"] == true
            && line["updated_by"].as_str().unwrap().ends_with("(ann)")
            && line["reason"]
                .as_str()
                .unwrap()
                .contains("approved by token/"),
        "{line}"
    );
    assert!(line["approved_by"].as_str().unwrap().starts_with("token/"));
    assert_eq!(line["is_override"], false);
    editor
        .post(
            "/v1/environments/prod/flags/a:disable?reason=approved%20by%20x",
            json!({}),
        )
        .await
        .ok();
    let forged = admin.get("/v1/audit?limit=1").await.json["items"][0].take();
    assert_eq!(forged.get("approved_by"), None);

    let prod = json!({"kind": "environment", "key": "prod", "value": {}});
    let restore = json!({"objects": [prod, {"kind": "flag", "key": "a", "value": flag()}]});
    admin
        .post("/v1/cluster:restore", restore.clone())
        .await
        .problem(409, "approval-required");
    admin
        .post("/v1/cluster:restore?approval=override", restore.clone())
        .await
        .problem(400, "validation");
    admin
        .post(
            "/v1/cluster:restore?approval=override&reason=drill",
            restore,
        )
        .await
        .ok();
    let line = admin.get("/v1/audit?limit=1").await.json["items"][0].take();
    assert_eq!(line["reason"], "drill (approval override)");
    assert_eq!(line["is_override"], true);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_viewer_of_an_environment_changes_it_on_no_path() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    let developer = with_roles(&admin, "*", json!({"*": "editor", "prod": "viewer"})).await;
    developer.get("/v1/environments/prod/policies/a").await.ok();
    developer.create("/v1/flags/new", flag()).await;
    let scheduled = admin
        .post(&format!("{ENABLE}?at=2999-01-01T00:00:00Z"), json!({}))
        .await;
    let policy = json!([{"op": "put", "kind": "policy", "environment": "prod", "key": "a", "value": serving("off")}]);
    for (method, path, body) in [
        ("POST", "/v1/environments/prod/flags/a:disable", json!({})),
        (
            "POST",
            "/v1/environments/prod/flags/a:rollout",
            json!({"steps": [100], "every_seconds": 1}),
        ),
        (
            "POST",
            "/v1/environments/prod/events",
            json!({"events": []}),
        ),
        ("POST", "/v1/changes?approval=request", policy),
        ("POST", &action(&scheduled, ":cancel"), json!({})),
        ("PUT", "/v1/flags/a", flag()),
        ("PUT", "/v1/environments/prod", json!({})),
        ("PUT", "/v1/retentions/prod", json!({"days": 1})),
        ("PUT", "/v1/settings/limits", json!({"attributes": 1})),
    ] {
        let headers = if method == "PUT" { ANY } else { &[] };
        developer
            .send(method, path, headers, Some(body))
            .await
            .problem(403, "forbidden");
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn promotion_only_reads_its_source() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/environments/live", json!({})).await;
    let promotion = json!({"promote": {"flag": "a", "from": "prod", "to": "live"}});
    let reader = with_roles(&admin, "*", json!({"*": "viewer", "live": "editor"})).await;
    reader
        .post("/v1/changes:preview", promotion.clone())
        .await
        .ok();
    let stranger = with_roles(&admin, "live", json!({"live": "editor"})).await;
    stranger
        .post("/v1/changes:preview", promotion)
        .await
        .problem(403, "forbidden");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_scheduled_or_sent_is_refused_at_once() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let token = json!([{"op": "put", "kind": "token", "key": "abcdefgh", "value": NewToken::admin().value()}]);
    let invalid = json!([{"op": "put", "kind": "policy", "environment": "prod", "key": "a", "value": serving("unknown")}]);
    let webhook = json!([{"op": "put", "kind": "webhook", "key": "w", "value": {"url": "https://example.com/", "secret": "whsec_x"}}]);
    let rollout = "/v1/environments/prod/flags/a:rollout";
    for (path, body, said) in [
        (
            &*format!("{ENABLE}?at=2999-01-01T09:00:00"),
            json!({}),
            "time zone",
        ),
        (
            &format!("{ENABLE}?at=2001-01-01T09:00:00Z"),
            json!({}),
            "has passed",
        ),
        (
            &format!("{ENABLE}?approval=request&ack=delivered"),
            json!({}),
            "applied later",
        ),
        (
            "/v1/changes?approval=request",
            token,
            "cannot be written by a pending change",
        ),
        ("/v1/changes?approval=request", invalid, "unknown"),
        ("/v1/changes", webhook, "--webhook-allow"),
        (
            rollout,
            json!({"steps": [50, 10], "every_seconds": 1}),
            "increasing",
        ),
        (
            rollout,
            json!({"steps": [10, 100], "every_seconds": 1}),
            "subjects get on now",
        ),
        (
            rollout,
            json!({"steps": [10, 100], "every_seconds": 1, "query": "up", "max": 1}),
            "--prometheus-url",
        ),
    ] {
        let text = api.post(path, body).await.problem(400, "validation").text;
        assert!(text.contains(said), "{path}: {text}");
    }
    assert_eq!(
        api.get("/v1/pending-changes").await.json["items"],
        json!([])
    );
    node.shutdown().await;
}
