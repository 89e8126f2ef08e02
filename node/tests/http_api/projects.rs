//! The rights of a project's editor and approver, and of the on-call role, on every path (I12).

mod approval;

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::{admin, issue};
use crate::support::{Api, Reply, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const PREVIEW: &str = "/v1/changes:preview";
const LATER: &str = "at=2999-01-01T00:00:00Z";
const ANY: &[(&str, &str)] = &[("if-match", "*")];
const OF_SEARCH: &str = "the editor role for project search";
const OF_ALL: &str = "the editor role for all projects";

fn definition(project: &str) -> Value {
    let mut value = flag();
    value["project"] = project.into();
    value
}

fn policy(key: &str) -> String {
    format!("{PROD}/policies/{key}")
}

fn targeting(segment: &str) -> Value {
    let clause = json!({"op": "in_segment", "values": [segment]});
    let mut value = serving("off");
    value["rules"] = json!([{"when": [clause], "serve": {"variant": "on"}}]);
    value
}

async fn replace(holder: &Holder<'_>, path: &str, value: Value) -> Reply {
    holder.send("PUT", path, ANY, Some(value)).await
}

async fn delete(holder: &Holder<'_>, path: &str) -> Reply {
    holder.send("DELETE", path, ANY, None).await
}

async fn switch(holder: &Holder<'_>, flag_and_action: &str) -> Reply {
    let path = format!("{PROD}/flags/{flag_and_action}");
    holder.post(&path, json!({})).await
}

async fn act(holder: &Holder<'_>, created: &Reply, verb: &str) -> Reply {
    let key = created.json["pending"].as_str().expect(&created.text);
    let path = format!("/v1/pending-changes/{key}:{verb}");
    holder.post(&path, json!({})).await
}

async fn state_of(holder: &Holder<'_>, created: &Reply) -> Value {
    let key = created.json["pending"].as_str().expect(&created.text);
    let mut found = holder.get(&format!("/v1/pending-changes/{key}")).await;
    found.json["value"]["state"].take()
}

async fn holder<'a>(admin: &Holder<'a>, roles: Value) -> Holder<'a> {
    let fields = json!({"limited_roles": roles});
    issue(admin, NewToken::writer(["prod", "test"]), fields).await
}

/// Checks for a 403 whose detail has these words.
#[track_caller]
fn forbidden(reply: Reply, words: &str) {
    let reply = reply.problem(403, "forbidden");
    let detail = reply.json["detail"].as_str().unwrap();
    assert!(detail.contains(words), "{detail}");
}

fn warning<'a>(reply: &'a Reply, code: &str) -> &'a str {
    let mut warnings = reply.json["warnings"].as_array().into_iter().flatten();
    let found = warnings.find(|one| one["code"] == code);
    found.map_or("", |one| one["message"].as_str().unwrap())
}

/// Besides the unassigned `a` and `beta`, project checkout has `cart` and `buyers`, and search has `rank` and `readers`.
/// Returns an admin, and an editor of checkout.
pub(crate) async fn teams(api: &Api) -> (Holder<'_>, Holder<'_>) {
    let admin = admin(api).await;
    admin.create("/v1/environments/test", json!({})).await;
    for (project, flag, segment) in [
        ("checkout", "cart", "buyers"),
        ("search", "rank", "readers"),
    ] {
        let path = format!("/v1/flags/{flag}");
        admin.create(&path, definition(project)).await;
        admin.create(&policy(flag), serving("on")).await;
        let path = format!("{PROD}/segments/{segment}");
        admin.create(&path, json!({"project": project})).await;
    }
    let editor = holder(&admin, json!({"*": ["editor:checkout"]})).await;
    (admin, editor)
}

#[tokio::test(start_paused = true)]
async fn single_writes_reach_only_the_own_project() {
    let (node, api) = furnished().await;
    let (_, editor) = teams(&api).await;
    editor.create("/v1/flags/new", definition("checkout")).await;
    editor.create(&policy("new"), targeting("readers")).await;
    switch(&editor, "new:disable").await.ok();
    for (key, role) in [("rank", OF_SEARCH), ("a", OF_ALL)] {
        forbidden(replace(&editor, &policy(key), serving("off")).await, role);
        forbidden(delete(&editor, &policy(key)).await, role);
        forbidden(delete(&editor, &format!("/v1/flags/{key}")).await, role);
        for action in ["enable", "disable"] {
            forbidden(switch(&editor, &format!("{key}:{action}")).await, role);
        }
    }
    for (key, role) in [("readers", OF_SEARCH), ("beta", OF_ALL)] {
        let path = format!("{PROD}/segments/{key}");
        let taken = json!({"project": "checkout"});
        forbidden(replace(&editor, &path, taken).await, role);
        forbidden(delete(&editor, &path).await, role);
    }
    let refused = switch(&editor, "rank:disable").await;
    forbidden(refused, "is limited to editor:checkout");
    switch(&editor, "typo:disable")
        .await
        .problem(404, "not-found");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_belongs_to_no_project_is_not_a_project_editors() {
    let (node, api) = furnished().await;
    let (_, editor) = teams(&api).await;
    for (kind, key, value) in [
        ("environment", "prod", json!({})),
        ("application", "shop", json!({"tags": ["shop"]})),
        ("metric", "buy", json!({"kind": "conversion"})),
        ("setting", "limits", json!({})),
        ("retention", "prod", json!({})),
        ("webhook", "chat", json!({})),
        ("token", "abcdefgh", NewToken::admin().value()),
        ("flag", "loose", flag()),
    ] {
        let path = format!("/v1/{kind}s/{key}");
        forbidden(replace(&editor, &path, value.clone()).await, "limited to");
        let set =
            json!([{"op": "put", "kind": kind, "key": key, "value": value, "expected_version": 0}]);
        forbidden(editor.post("/v1/changes", set).await, "limited to");
    }
    let objects = json!({"objects": []});
    forbidden(editor.post("/v1/cluster:restore", objects).await, "admin");
    let set = json!([{"op": "put", "kind": "flag", "key": "x", "value": definition("checkout"), "expected_version": 0}]);
    forbidden(editor.post("/v1/changes?restore=true", set).await, "admin");
    let overriding = "cart:disable?approval=override&reason=x";
    forbidden(switch(&editor, overriding).await, "admin");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_needs_the_role_in_both_projects() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    for (key, value, role) in [
        ("cart", definition("search"), OF_SEARCH),
        ("cart", flag(), OF_ALL),
        ("rank", definition("checkout"), OF_SEARCH),
        ("a", definition("checkout"), OF_ALL),
    ] {
        let path = format!("/v1/flags/{key}");
        forbidden(replace(&editor, &path, value).await, role);
    }
    let both = holder(&admin, json!({"*": ["editor:checkout", "editor:search"]})).await;
    let moved = replace(&both, "/v1/flags/cart", definition("search")).await;
    moved.ok();
    forbidden(switch(&editor, "cart:disable").await, OF_SEARCH);
    let left = replace(&admin, "/v1/flags/cart", flag()).await.ok();
    assert!(warning(&left, "leaves-project").contains("project search"));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_definition_needs_the_role_wherever_it_is_served() {
    let (node, api) = furnished().await;
    let (admin, _) = teams(&api).await;
    let tester = holder(&admin, json!({"test": ["editor:checkout"]})).await;
    tester.create("/v1/flags/new", definition("checkout")).await;
    let refused = replace(&tester, "/v1/flags/cart", definition("checkout")).await;
    forbidden(refused, "project checkout in prod");
    forbidden(switch(&tester, "new:enable").await, "editor role in prod");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_set_with_one_foreign_write_changes_nothing() {
    let (node, api) = furnished().await;
    let (_, editor) = teams(&api).await;
    let own = json!({"op": "put", "kind": "flag", "key": "new", "value": definition("checkout"), "expected_version": 0});
    let members = |key: &str| json!({"op": "members", "kind": "segment", "environment": "prod", "key": key, "value": {"action": "add", "ids": ["u"]}});
    for (segment, role) in [("readers", OF_SEARCH), ("beta", OF_ALL), ("new", OF_ALL)] {
        for query in ["", LATER] {
            let set = json!([own, members(segment)]);
            forbidden(
                editor.post(&format!("/v1/changes?{query}"), set).await,
                role,
            );
        }
    }
    let set = json!([own, members("readers")]);
    forbidden(editor.post("/v1/changes:check", set).await, OF_SEARCH);
    let set = json!([own, members("buyers")]);
    editor.post("/v1/changes:check", set.clone()).await.ok();
    editor.post("/v1/changes", set).await.ok();
    let buyers = editor.get(&format!("{PROD}/segments/buyers")).await;
    let expected = json!({"project": "checkout", "included": ["u"]});
    assert_eq!(buyers.json["value"], expected);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_preview_refuses_what_the_save_would() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let version = switch(&admin, "rank:disable").await.ok().version();
    let name = json!({"kind": "flag", "key": "rank"});
    let draft =
        json!({"object": name, "base": definition("search"), "value": definition("checkout")});
    let mut members =
        json!({"environment": "prod", "segment": "readers", "action": "add", "ids": ["u"]});
    for request in [
        json!({"draft": draft}),
        json!({"members": members}),
        json!({"promote": {"flag": "rank", "from": "prod", "to": "test"}}),
        json!({"undo": {"version": version}}),
    ] {
        forbidden(editor.post(PREVIEW, request).await, OF_SEARCH);
    }
    members["segment"] = "new".into();
    members["project"] = "checkout".into();
    let mut preview = editor.post(PREVIEW, json!({"members": members})).await.ok();
    let changes = preview.json["changes"].take();
    editor.post("/v1/changes", changes).await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_promotion_moves_no_segment_between_projects() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    replace(&editor, &policy("cart"), targeting("buyers"))
        .await
        .ok();
    let promote = json!({"flag": "cart", "from": "prod", "to": "test", "segments": "overwrite"});
    let promote = json!({"promote": promote});
    let preview = editor.post(PREVIEW, promote.clone()).await.ok();
    assert_eq!(preview.json["changes"][1]["value"]["project"], "checkout");
    let theirs = json!({"project": "search", "included": ["u"]});
    let path = "/v1/environments/test/segments/buyers";
    admin.create(path, theirs).await;
    forbidden(editor.post(PREVIEW, promote.clone()).await, OF_SEARCH);
    let preview = admin.post(PREVIEW, promote).await.ok();
    assert_eq!(preview.json["changes"][1]["value"]["project"], "search");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_import_and_its_dry_run_stay_in_the_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let request = |key: &str, state: &str, project: Option<&str>| {
        let flag = json!({"state": state, "variants": {"a": 1}, "defaultVariant": "a"});
        let text = json!({"flags": {key: flag}}).to_string();
        json!({"from": "flagd", "environment": "prod", "text": text, "source": key, "project": project})
    };
    let theirs = request("x", "ENABLED", Some("search"));
    admin.post("/v1/import", theirs).await.ok();
    for (mut request, role) in [
        (request("x", "DISABLED", Some("checkout")), OF_SEARCH),
        (request("y", "ENABLED", None), OF_ALL),
    ] {
        for dry_run in [true, false] {
            request["dry_run"] = dry_run.into();
            forbidden(editor.post("/v1/import", request.clone()).await, role);
        }
    }
    let own = request("y", "ENABLED", Some("checkout"));
    editor.post("/v1/import", own).await.ok();
    switch(&editor, "y:disable").await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn experiments_and_rollouts_belong_to_their_flag() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let metric = json!({"kind": "conversion"});
    admin.create("/v1/metrics/buy", metric).await;
    let on = |flag: &str| json!({"flag": flag, "control": "off", "metrics": ["buy"]});
    let path = |rest: &str| format!("{PROD}/experiments/{rest}");
    forbidden(editor.post(&path("x:start"), on("rank")).await, OF_SEARCH);
    admin.post(&path("x:start"), on("rank")).await.ok();
    forbidden(editor.post(&path("x:stop"), json!({})).await, OF_SEARCH);
    let winner = json!({"variant": "on"});
    forbidden(editor.post(&path("x:ship"), winner).await, OF_SEARCH);
    forbidden(replace(&editor, &path("x"), on("cart")).await, OF_SEARCH);
    forbidden(delete(&editor, &path("x")).await, OF_SEARCH);
    let running = admin.get(&policy("rank")).await.json["value"].take();
    admin.post(&path("x:stop"), json!({})).await.ok();
    forbidden(replace(&editor, &policy("cart"), running).await, OF_SEARCH);
    editor.post(&path("y:start"), on("cart")).await.ok();
    editor.post(&path("y:stop"), json!({})).await.ok();

    let ramp = json!({"steps": [10, 100], "every_seconds": 600, "variant": "off"});
    let path = |flag: &str| format!("{PROD}/flags/{flag}:rollout");
    forbidden(editor.post(&path("rank"), ramp.clone()).await, OF_SEARCH);
    let theirs = admin.post(&path("rank"), ramp.clone()).await.ok();
    let own = editor.post(&path("cart"), ramp).await.ok();
    // A change set gives no more rights over a pending change than its own routes.
    let key = &theirs.json["pending"];
    let spared = json!({"environment": "prod", "flag": "rank", "subjects": ["acme"]});
    for (op, value) in [("cancel", json!(null)), ("spare", spared)] {
        let change = json!({"op": op, "kind": "pending", "key": key, "value": value});
        forbidden(editor.post("/v1/changes", json!([change])).await, OF_SEARCH);
    }
    for verb in ["pause", "resume", "cancel"] {
        forbidden(act(&editor, &theirs, verb).await, OF_SEARCH);
        act(&editor, &own, verb).await.ok();
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_approver_approves_only_their_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let ours = holder(&admin, json!({"prod": ["approver:checkout"]})).await;
    let theirs = holder(&admin, json!({"prod": ["approver:search"]})).await;
    let colleague = holder(&admin, json!({"prod": ["editor:checkout"]})).await;
    replace(&admin, PROD, json!({"require_approval": true}))
        .await
        .ok();
    let asking = |key: &str| format!("{}?approval=request", policy(key));
    let refused = replace(&editor, &asking("rank"), serving("off")).await;
    forbidden(refused, OF_SEARCH);
    let asked = replace(&editor, &asking("cart"), serving("off")).await;
    for other in [&theirs, &colleague] {
        let needs = "the approver role for project checkout in prod";
        forbidden(act(other, &asked, "approve").await, needs);
    }
    forbidden(act(&theirs, &asked, "cancel").await, "project checkout");
    act(&ours, &asked, "approve").await.ok();
    settled(&admin, &asked, "applied").await;

    let path = "/v1/flags/cart?approval=request";
    let moving = replace(&admin, path, definition("search")).await;
    forbidden(act(&ours, &moving, "approve").await, "project search");
    forbidden(act(&theirs, &moving, "approve").await, "project checkout");
    node.shutdown().await;
}

async fn settled(admin: &Holder<'_>, created: &Reply, state: &str) {
    let waiting = async {
        while state_of(admin, created).await != state {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(crate::support::PATIENCE, waiting).await;
    waited.expect(state);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_change_does_not_follow_its_segment_into_another_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let set = json!([{"op": "members", "kind": "segment", "environment": "prod", "key": "buyers", "value": {"action": "add", "ids": ["u"]}}]);
    let asked = editor.post("/v1/changes?approval=request", set).await;
    let path = format!("{PROD}/segments/buyers");
    replace(&admin, &path, json!({"project": "search"}))
        .await
        .ok();
    act(&admin, &asked, "approve").await.ok();
    settled(&admin, &asked, "suspended").await;
    forbidden(act(&editor, &asked, "resume").await, OF_SEARCH);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_stops_the_schedules_of_the_former_editors() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    forbidden(
        switch(&editor, &format!("rank:disable?{LATER}")).await,
        OF_SEARCH,
    );
    let enable = switch(&editor, &format!("cart:enable?{LATER}")).await;
    let disable = switch(&editor, &format!("cart:disable?{LATER}")).await;
    let kept = switch(&admin, &format!("cart:disable?{LATER}")).await;
    let moved = replace(&admin, "/v1/flags/cart", definition("search")).await;
    assert!(warning(&moved, "pending-change").contains("cart left project checkout"));
    for (created, state) in [(enable, "suspended"), (disable, "lapsed"), (kept, "active")] {
        assert_eq!(state_of(&admin, &created).await, state);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_recreated_key_is_out_of_the_former_editors_reach() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let disable = switch(&editor, &format!("cart:disable?{LATER}")).await;
    delete(&editor, &policy("cart")).await.ok();
    delete(&editor, "/v1/flags/cart").await.ok();
    admin.create("/v1/flags/cart", definition("search")).await;
    assert_eq!(state_of(&admin, &disable).await, "lapsed");
    forbidden(switch(&editor, "cart:enable").await, OF_SEARCH);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_flag_inherits_no_schedule_of_a_deleted_one() {
    let (node, api) = furnished().await;
    let (admin, _) = teams(&api).await;
    let enable = switch(&admin, &format!("cart:enable?{LATER}")).await;
    let disable = switch(&admin, &format!("cart:disable?{LATER}")).await;
    delete(&admin, &policy("cart")).await.ok();
    let deleted = delete(&admin, "/v1/flags/cart").await.ok();
    assert!(warning(&deleted, "pending-change").contains("cart was deleted"));
    assert_ne!(state_of(&admin, &enable).await, "active");
    assert_eq!(state_of(&admin, &disable).await, "lapsed");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_recreated_key_does_not_capture_the_experiments_of_another_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    admin
        .create("/v1/metrics/buy", json!({"kind": "conversion"}))
        .await;
    let experiment = format!("{PROD}/experiments/x");
    let start = json!({"flag": "rank", "control": "off", "metrics": ["buy"]});
    admin.post(&format!("{experiment}:start"), start).await.ok();
    let ended = delete(&admin, &policy("rank")).await.ok();
    assert!(warning(&ended, "left-running").contains("experiment x"));
    delete(&admin, "/v1/flags/rank").await.ok();
    let create = [("if-none-match", "*")];
    let own = Some(definition("checkout"));
    forbidden(
        editor.send("PUT", "/v1/flags/rank", &create, own).await,
        "experiment x",
    );
    delete(&admin, &experiment).await.ok();
    editor
        .create("/v1/flags/rank", definition("checkout"))
        .await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_dependency_names_the_other_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let alone = switch(&editor, "cart:disable").await.ok();
    assert_eq!(warning(&alone, "other-project"), "");
    let mut uses = targeting("buyers");
    uses["prerequisites"] = json!([{"flag": "cart", "variants": ["on"]}]);
    replace(&admin, &policy("rank"), uses).await.ok();
    let members =
        json!({"environment": "prod", "segment": "buyers", "action": "add", "ids": ["u"]});
    let preview = editor.post(PREVIEW, json!({"members": members})).await.ok();
    let changes = &preview.json["changes"];
    let path = format!("/v1/changes?{LATER}");
    let scheduled = editor.post(&path, changes.clone()).await;
    let key = scheduled.json["pending"].as_str().unwrap();
    let review = admin
        .get(&format!("/v1/pending-changes/{key}/review"))
        .await;
    let saved = editor.post("/v1/changes", changes.clone()).await.ok();
    for reply in [&preview, &scheduled, &review, &saved] {
        assert_eq!(
            warning(reply, "other-project"),
            "this affects project search: rank uses the segment buyers in prod"
        );
    }
    assert_eq!(
        warning(&switch(&editor, "cart:enable").await, "other-project"),
        "this affects project search: rank uses the prerequisite cart in prod"
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_on_call_role_disables_any_flag_and_does_nothing_more() {
    let (node, api) = furnished().await;
    let (admin, _) = teams(&api).await;
    let scheduled = switch(&admin, &format!("rank:disable?{LATER}")).await;
    replace(&admin, PROD, json!({"require_approval": true}))
        .await
        .ok();
    let alone = holder(&admin, json!({"prod": ["on-call"]})).await;
    let editor = holder(&admin, json!({"prod": ["on-call", "editor:checkout"]})).await;
    for on_call in [&alone, &editor] {
        for key in ["rank", "a", "cart"] {
            switch(on_call, &format!("{key}:disable")).await.ok();
        }
        let elsewhere = "/v1/environments/test/flags/rank:disable";
        for refused in [
            switch(on_call, "rank:enable").await,
            switch(on_call, &format!("rank:disable?{LATER}")).await,
            switch(on_call, "rank:disable?approval=request").await,
            on_call.post(elsewhere, json!({})).await,
            replace(on_call, &policy("rank"), serving("off")).await,
            delete(on_call, &policy("rank")).await,
            replace(on_call, "/v1/flags/rank", definition("search")).await,
            act(on_call, &scheduled, "cancel").await,
        ] {
            forbidden(refused, "on-call");
        }
    }
    let session = alone.get("/v1/session").await.ok().json;
    assert_eq!(
        session["roles"],
        json!({"prod": "viewer", "test": "viewer"})
    );
    let expected = json!({"prod": ["on-call"], "test": []});
    assert_eq!(session["limited_roles"], expected);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_person_keeps_wider_roles_beside_limited_ones_and_can_sign_out() {
    let (node, api) = furnished().await;
    let (admin, _) = teams(&api).await;
    let fields = json!({
        "person": {"id": "1", "name": "Ada"}, "expires_at": "2999-01-01T00:00:00Z",
        "roles": {"*": "viewer", "test": "editor"}, "limited_roles": {"*": ["editor:checkout"]},
    });
    let ada = issue(&admin, NewToken::writer(["*"]), fields).await;
    let in_test = "/v1/environments/test/flags/rank:enable";
    ada.post(in_test, json!({})).await.ok();
    forbidden(switch(&ada, "rank:disable").await, "Ada is limited to");
    forbidden(replace(&ada, "/v1/flags/a", flag()).await, OF_ALL);
    ada.send("DELETE", "/v1/session", &[], None).await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_shared_layer_gives_no_hold_on_another_projects_experiment() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let metric = json!({"kind": "conversion"});
    admin.create("/v1/metrics/buy", metric).await;
    let on = |flag: &str| json!({"flag": flag, "control": "off", "metrics": ["buy"], "layer": "l", "traffic": 40});
    let path = |rest: &str| format!("{PROD}/experiments/{rest}");
    admin.post(&path("x:start"), on("rank")).await.ok();
    let theirs = || async { admin.get(&format!("{PROD}/states/rank")).await.ok().json };
    let before = theirs().await;
    editor.post(&path("y:start"), on("cart")).await.ok();
    // The other project's slots cannot be taken by a raw write.
    let mut own = admin.get(&policy("cart")).await.json["value"].take();
    own["rules"][0]["serve"]["rollout"]["experiment"]["layer"]["range"][0] = 0.into();
    let refused = replace(&editor, &policy("cart"), own).await;
    assert_eq!(refused.status, 400);
    assert!(refused.text.contains("overlap"), "{}", refused.text);
    editor.post(&path("y:stop"), json!({})).await.ok();
    assert_eq!(theirs().await, before);
    node.shutdown().await;
}

fn draft(key: &str, base: Value, value: Value) -> Value {
    json!({"object": {"kind": "flag", "key": key}, "base": base, "value": value})
}

#[tokio::test(start_paused = true)]
async fn several_drafts_are_one_change_set_and_their_faults_name_the_flag() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let edit = |key, project, field: &str, new: Value| {
        let mut value = definition(project);
        value[field] = new;
        draft(key, definition(project), value)
    };
    let cart = edit("cart", "checkout", "tags", json!(["q3"]));
    let rank = edit("rank", "search", "project", json!("checkout"));
    let both = json!({"drafts": [cart, rank]});
    forbidden(editor.post(PREVIEW, both.clone()).await, "flag rank");
    let wrong = edit("rank", "search", "remove_by", json!("soon"));
    for (drafts, words) in [
        (json!([cart, cart]), "flag cart has two drafts"),
        (json!([cart, wrong]), "flag rank: /remove_by"),
        (json!(vec![&cart; 501]), "the maximum is 500"),
    ] {
        let refused = admin.post(PREVIEW, json!({"drafts": drafts})).await;
        assert!(refused.text.contains(words), "{}", refused.text);
    }
    let changes = admin.post(PREVIEW, both).await.ok().json["changes"].take();
    let written = admin.post("/v1/changes", changes).await.ok();
    assert_eq!(written.json["results"].as_array().unwrap().len(), 2);
    let moved = admin.get("/v1/flags/rank").await.json["value"].take();
    assert_eq!(moved["project"], "checkout");

    let object = json!({"kind": "policy", "environment": "prod", "key": "rank"});
    let base = admin.get(&policy("rank")).await.json["value"].take();
    let drafts = json!([draft("rank", moved, Value::Null), {"object": object, "base": base}]);
    let mut deletion = editor.post(PREVIEW, json!({"drafts": drafts})).await.ok();
    editor
        .post("/v1/changes", deletion.json["changes"].take())
        .await
        .ok();
    assert_eq!(admin.get("/v1/flags/rank").await.status, 404);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_has_the_rights_and_the_warnings_of_its_write() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    replace(&admin, &policy("rank"), targeting("buyers"))
        .await
        .ok();
    let before = admin.get("/v1/audit").await.json["items"].take();
    forbidden(
        switch(&editor, "rank:disable?dry_run=true").await,
        OF_SEARCH,
    );
    let path = format!("{PROD}/segments/buyers?dry_run=true");
    let value = json!({"project": "checkout", "included": ["u"]});
    let preview = replace(&editor, &path, value).await;
    assert_eq!(preview.status, 203, "{}", preview.text);
    assert!(warning(&preview, "other-project").contains("project search"));
    assert_eq!(admin.get("/v1/audit").await.json["items"], before);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_in_two_environments_is_visible_to_tokens_that_cover_both() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let approver = holder(&admin, json!({"*": ["approver:checkout"]})).await;
    let outsider = issue(&admin, NewToken::writer(["prod"]), json!({})).await;
    let changes = ["prod", "test"].map(|environment| {
        json!({"op": "put", "kind": "policy", "environment": environment, "key": "cart",
            "value": serving("off")})
    });
    let path = format!("/v1/changes?approval=request&{LATER}");
    let asked = editor.post(&path, json!(changes)).await;
    let key = asked.json["pending"].as_str().expect(&asked.text);
    for path in ["/v1/pending-changes", "/v1/audit"] {
        assert!(editor.get(path).await.ok().text.contains(key), "{path}");
        assert!(!outsider.get(path).await.ok().text.contains(key), "{path}");
    }
    for suffix in ["", "/review"] {
        let path = format!("/v1/pending-changes/{key}{suffix}");
        approver.get(&path).await.ok();
        forbidden(outsider.get(&path).await, "does not cover");
    }
    forbidden(act(&outsider, &asked, "cancel").await, "does not cover");
    act(&approver, &asked, "approve").await.ok();
    act(&editor, &asked, "cancel").await.ok();
    assert_eq!(state_of(&editor, &asked).await, "cancelled");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_dependency_that_is_only_scheduled_names_the_other_project() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    let mut uses = targeting("buyers");
    uses["prerequisites"] = json!([{"flag": "cart", "variants": ["on"]}]);
    let scheduled = replace(&admin, &format!("{}?{LATER}", policy("rank")), uses).await;
    let key = scheduled.json["pending"].as_str().expect(&scheduled.text);
    let members =
        json!({"environment": "prod", "segment": "buyers", "action": "add", "ids": ["u"]});
    let preview = editor.post(PREVIEW, json!({"members": members})).await.ok();
    let disabled = switch(&editor, "cart:disable").await.ok();
    for (reply, used) in [(preview, "segment buyers"), (disabled, "prerequisite cart")] {
        assert_eq!(
            warning(&reply, "other-project"),
            format!(
                "this affects project search: rank will use the {used} in prod after pending change {key}"
            )
        );
    }
    act(&admin, &scheduled, "cancel").await.ok();
    let enabled = switch(&editor, "cart:enable").await.ok();
    assert_eq!(warning(&enabled, "other-project"), "");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_dependency_names_the_changes_that_await_it() {
    let (node, api) = furnished().await;
    let (admin, editor) = teams(&api).await;
    // The new dependency reaches the segment through the prerequisite.
    replace(&editor, &policy("cart"), targeting("buyers"))
        .await
        .ok();
    let members = json!({"project": "checkout", "included": ["u"]});
    let scheduled = replace(&editor, &format!("{PROD}/segments/buyers?{LATER}"), members).await;
    let key = scheduled.json["pending"].as_str().expect(&scheduled.text);
    let mut uses = serving("on");
    uses["prerequisites"] = json!([{"flag": "cart", "variants": ["on"]}]);
    let later = replace(
        &admin,
        &format!("{}?{LATER}&dry_run=true", policy("rank")),
        uses.clone(),
    )
    .await;
    let now = replace(&admin, &policy("rank"), uses).await;
    for reply in [later, now] {
        let message = warning(&reply, "pending-change");
        assert!(
            message.contains(key) && message.ends_with("also affect rank"),
            "{}",
            reply.text
        );
    }
    node.shutdown().await;
}
