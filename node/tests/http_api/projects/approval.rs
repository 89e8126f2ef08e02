//! An environment that requires approval for one project: which writes need it, and whose (I13).

use serde_json::{Value, json};

use super::{
    LATER, PROD, act, definition, forbidden, holder, policy, replace, settled, state_of, switch,
    targeting, teams, warning,
};
use crate::access::Holder;
use crate::support::{Api, Reply, furnished, serving};

/// In `prod`, project checkout requires approval. Its flag `cart` uses the segments `readers` of search and `beta` of
/// nobody, and the prerequisite `a`. Its flag `draft` has no policy. The application `shop` selects the project.
async fn guarded(api: &Api) -> Holder<'_> {
    api.upgraded().await;
    let (admin, _) = teams(api).await;
    let clause = json!({"op": "in_segment", "values": ["beta"]});
    let nested = json!({"project": "search", "rules": [{"when": [clause]}]});
    replace(&admin, &format!("{PROD}/segments/readers"), nested)
        .await
        .ok();
    let mut uses = targeting("readers");
    uses["prerequisites"] = json!([{"flag": "a", "variants": ["on"]}]);
    replace(&admin, &policy("cart"), uses).await.ok();
    admin
        .create("/v1/flags/draft", definition("checkout"))
        .await;
    admin
        .create(
            &format!("{PROD}/segments/own"),
            json!({"project": "search"}),
        )
        .await;
    admin
        .create("/v1/applications/shop", json!({"projects": ["checkout"]}))
        .await;
    admin
        .create("/v1/applications/finder", json!({"projects": ["search"]}))
        .await;
    replace(&admin, PROD, json!({"require_approval_for": ["checkout"]}))
        .await
        .ok();
    admin
}

fn put(kind: &str, key: &str, value: Value) -> Value {
    let mut change = json!({"op": "put", "kind": kind, "key": key});
    change["value"] = value;
    if matches!(kind, "policy" | "segment") {
        change["environment"] = "prod".into();
    }
    change
}

async fn post(holder: &Holder<'_>, query: &str, changes: &[Value]) -> Reply {
    holder
        .post(&format!("/v1/changes?{query}"), json!(changes))
        .await
}

fn members(project: Option<&str>) -> Value {
    let mut segment = json!({"included": ["eve"]});
    if let Some(name) = project {
        segment["project"] = name.into();
    }
    segment
}

/// Each change set, and whether it can change what a flag of checkout serves.
fn change_sets() -> Vec<(Vec<Value>, bool)> {
    let deletion = |kind, key| json!({"op": "delete", "kind": kind, "key": key});
    vec![
        (vec![put("policy", "cart", serving("off"))], true),
        (vec![put("policy", "draft", serving("on"))], true),
        (vec![put("policy", "a", serving("off"))], true),
        (vec![put("flag", "cart", definition("search"))], true),
        (vec![put("flag", "draft", definition("search"))], true),
        (vec![put("flag", "rank", definition("checkout"))], true),
        (
            vec![put("segment", "readers", members(Some("search")))],
            true,
        ),
        (vec![put("segment", "beta", members(None))], true),
        (
            vec![put("segment", "buyers", members(Some("search")))],
            true,
        ),
        (
            vec![put("application", "shop", json!({"tags": ["x"]}))],
            true,
        ),
        (vec![deletion("application", "shop")], true),
        (
            vec![
                put("flag", "new", definition("checkout")),
                put("policy", "new", serving("on")),
            ],
            true,
        ),
        (vec![put("policy", "rank", targeting("buyers"))], false),
        (vec![put("flag", "rank", definition("other"))], false),
        (vec![put("flag", "new", definition("checkout"))], false),
        (vec![put("segment", "own", members(Some("search")))], false),
        (
            vec![put("application", "finder", json!({"tags": ["x"]}))],
            false,
        ),
        (
            vec![
                put("flag", "new", definition("search")),
                put("policy", "new", serving("on")),
            ],
            false,
        ),
    ]
}

#[tokio::test(start_paused = true)]
async fn only_what_reaches_a_guarded_project_needs_approval() {
    for (changes, is_guarded) in change_sets() {
        let (node, api) = furnished().await;
        let admin = guarded(&api).await;
        let reply = post(&admin, "", &changes).await;
        let is_refused = reply.json["code"] == "approval-required";
        assert_eq!(is_refused, is_guarded, "{changes:?}: {}", reply.text);
        if is_guarded {
            assert!(reply.text.contains("project checkout"), "{}", reply.text);
        } else {
            reply.ok();
        }
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_guarded_projects_approver_approves_it() {
    for (changes, _) in change_sets()
        .into_iter()
        .filter(|(_, is_guarded)| *is_guarded)
    {
        let (node, api) = furnished().await;
        let admin = guarded(&api).await;
        let other = holder(&admin, json!({"*": ["approver:search"]})).await;
        let own = holder(&admin, json!({"*": ["approver:checkout"]})).await;
        let request = post(&admin, "approval=request", &changes).await;
        let lacked = "the approver role for project checkout in prod";
        for (approver, expected) in [(&other, json!(lacked)), (&own, Value::Null)] {
            let agenda = approver.get("/v1/agenda").await.ok();
            assert_eq!(agenda.json["items"][0]["missing_approver_role"], expected);
        }
        forbidden(act(&other, &request, "approve").await, lacked);
        act(&own, &request, "approve").await.ok();
        settled(&admin, &request, "applied").await;
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_disable_needs_none_but_the_way_back_does() {
    let (node, api) = furnished().await;
    let admin = guarded(&api).await;
    for flag in ["cart", "a"] {
        let disabled = switch(&admin, &format!("{flag}:disable")).await.ok();
        let enabled = switch(&admin, &format!("{flag}:enable")).await;
        assert_eq!(enabled.json["code"], "approval-required");
        let undo = json!({"undo": {"version": disabled.json["version"]}});
        let preview = admin.post("/v1/changes:preview", undo).await.ok();
        assert_eq!(preview.json["needs_approval"], true);
    }
    switch(&admin, "rank:disable").await.ok();
    switch(&admin, "rank:enable").await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn no_project_approves_the_end_of_the_rule() {
    let (node, api) = furnished().await;
    let admin = guarded(&api).await;
    let changes = [put("environment", "prod", json!({}))];
    assert_eq!(
        post(&admin, "", &changes).await.json["code"],
        "approval-required"
    );
    let request = post(&admin, "approval=request", &changes).await;
    let own = holder(&admin, json!({"*": ["approver:checkout"]})).await;
    forbidden(
        act(&own, &request, "approve").await,
        "for all projects in prod",
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_schedule_waits_once_a_guarded_flag_uses_its_segment() {
    let (node, api) = furnished().await;
    let admin = guarded(&api).await;
    let changes = [put("segment", "own", members(Some("search")))];
    let scheduled = post(&admin, LATER, &changes).await;
    assert_eq!(state_of(&admin, &scheduled).await, "active");
    let uses = [put("policy", "cart", targeting("own"))];
    post(&admin, "approval=override&reason=test", &uses)
        .await
        .ok();
    let key = scheduled.json["pending"].as_str().unwrap();
    let now = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(2);
    let path = format!("/v1/pending-changes/{key}:move?at={now}");
    admin.post(&path, json!({})).await.ok();
    settled(&admin, &scheduled, "awaiting_approval").await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_mistyped_project_is_named() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let (admin, _) = teams(&api).await;
    let settings = json!({"require_approval_for": ["checkout", "serch"]});
    let reply = replace(&admin, PROD, settings).await.ok();
    assert_eq!(
        warning(&reply, "unknown-project"),
        "no flag has project serch; check its spelling"
    );
    node.shutdown().await;
}
