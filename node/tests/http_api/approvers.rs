//! Where an approver needs the role, and how long an approval stands.

use std::time::Duration;

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::{admin, issue};
use crate::releases::with_roles;
use crate::support::{Api, clock, furnished, serving};

async fn gate(admin: &Holder<'_>, environment: &str, is_gated: bool) {
    let path = format!("/v1/environments/{environment}?approval=override&reason=setup");
    let settings = Some(json!({"require_approval": is_gated}));
    let any = [("if-match", "*")];
    admin.send("PUT", &path, &any, settings).await.ok();
}

/// `prod` requires approval, and `staging` does not.
async fn two_environments(api: &Api) -> Holder<'_> {
    let admin = admin(api).await;
    admin.create("/v1/environments/staging", json!({})).await;
    gate(&admin, "prod", true).await;
    admin
}

/// Requests a change of both environments for in ten minutes, and returns its path.
async fn request(author: &Holder<'_>) -> String {
    let changes = ["prod", "staging"].map(|environment| {
        json!({
            "op": "put", "kind": "policy", "environment": environment,
            "key": "a", "value": serving("off")
        })
    });
    let at = clock().timestamp() + Duration::from_mins(10);
    let path = format!("/v1/changes?approval=request&at={at}");
    let created = author.post(&path, json!(changes)).await.json;
    let key = created["pending"].as_str().unwrap();
    format!("/v1/pending-changes/{key}")
}

async fn release_manager<'a>(admin: &Holder<'a>) -> Holder<'a> {
    with_roles(admin, "*", json!({"*": "viewer", "prod": "approver"})).await
}

async fn state(admin: &Holder<'_>, change: &str) -> Value {
    admin.get(change).await.ok().json["value"]["state"].take()
}

async fn state_at_its_time(admin: &Holder<'_>, change: &str) -> Value {
    tokio::time::sleep(Duration::from_mins(11)).await;
    state(admin, change).await
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_approver_needs_the_role_only_where_approval_is_required() {
    let (node, api) = furnished().await;
    let admin = two_environments(&api).await;
    let change = request(&admin).await;
    let approve = format!("{change}:approve");
    for refused in [
        with_roles(&admin, "prod", json!({"prod": "approver"})).await,
        with_roles(&admin, "*", json!({"*": "viewer", "staging": "approver"})).await,
    ] {
        let reply = refused.post(&approve, json!({})).await;
        reply.problem(403, "forbidden");
    }
    let manager = release_manager(&admin).await;
    manager.post(&approve, json!({})).await.ok();
    // The approval covered all that was required, and still does.
    gate(&admin, "prod", false).await;
    assert_eq!(state_at_its_time(&admin, &change).await, "applied");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn so_does_the_approver_of_a_project() {
    let (node, api) = furnished().await;
    let admin = two_environments(&api).await;
    let mut flag = crate::support::flag();
    flag["project"] = "shop".into();
    let path = "/v1/flags/a?approval=override&reason=setup";
    let any = [("if-match", "*")];
    admin.send("PUT", path, &any, Some(flag)).await.ok();
    let change = request(&admin).await;
    let roles = json!({"limited_roles": {"prod": ["approver:shop"]}});
    let manager = issue(&admin, NewToken::writer(["*"]), roles).await;
    let approve = format!("{change}:approve");
    manager.post(&approve, json!({})).await.ok();
    assert_eq!(state_at_its_time(&admin, &change).await, "applied");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_gate_an_approver_needs_the_role_everywhere() {
    let (node, api) = furnished().await;
    let admin = two_environments(&api).await;
    gate(&admin, "prod", false).await;
    let approve = format!("{}:approve", request(&admin).await);
    let refused = release_manager(&admin)
        .await
        .post(&approve, json!({}))
        .await;
    assert!(refused.text.contains("prod, staging"), "{}", refused.text);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_gate_voids_only_an_approval_that_did_not_cover_it() {
    for (role, expected) in [("viewer", "awaiting_approval"), ("approver", "active")] {
        let (node, api) = furnished().await;
        let admin = two_environments(&api).await;
        let change = request(&admin).await;
        let approver = with_roles(&admin, "*", json!({"*": role, "prod": "approver"})).await;
        let approve = format!("{change}:approve");
        approver.post(&approve, json!({})).await.ok();
        gate(&admin, "staging", true).await;
        assert_eq!(state(&admin, &change).await, expected);
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_approver_who_has_signed_out_can_be_revoked() {
    let (node, api) = furnished().await;
    let admin = two_environments(&api).await;
    let change = request(&admin).await;
    let token = NewToken::writer(["*"]);
    let path = format!("/v1/tokens/{}", token.id());
    let sign_in = json!({
        "person": {"id": "u1", "name": "bob"}, "roles": {"*": "approver"}, "expires_at": "2999-01-01T00:00:00Z"
    });
    let bob = issue(&admin, token, sign_in).await;
    bob.post(&format!("{change}:approve"), json!({})).await.ok();
    bob.send("DELETE", "/v1/session", &[], None).await.ok();
    tokio::time::sleep(Duration::from_mins(5)).await;
    let any = [("if-match", "*")];
    admin.send("DELETE", &path, &any, None).await.ok();
    assert_eq!(state(&admin, &change).await, "awaiting_approval");
    node.shutdown().await;
}
