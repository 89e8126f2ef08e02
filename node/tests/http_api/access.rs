//! Tokens over HTTP (I12): on no path does anybody see or change what his token does not allow, and what is revoked
//! ends. Who may use which row is in `src/http/framework/access/expected.txt`; here is what only a running node shows.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use pennon_client::admin::NewToken;
use pennon_cluster::auth::AdminTokens;
use pennon_cluster::net::MemoryNetwork;
use pennon_server::server::{Node, NodeOptions};
use serde_json::{Value, json};

use crate::support::{Api, PATIENCE, Reply, flag, options, serving, start};

const OPERATOR: &str = "operator-text-of-32-characters-1";
const EVENTS: (&str, &str) = ("accept", "text/event-stream");

fn closed(name: &str) -> NodeOptions {
    NodeOptions {
        admin_tokens: AdminTokens::parse(OPERATOR).unwrap(),
        ..options(name)
    }
}

/// Somebody with a token.
pub(crate) struct Holder<'a> {
    pub(crate) api: &'a Api,
    header: String,
}

impl<'a> Holder<'a> {
    pub(crate) fn of(api: &'a Api, text: &str) -> Self {
        let header = format!("Bearer {text}");
        Self { api, header }
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        more: &[(&str, &str)],
        body: Option<Value>,
    ) -> Reply {
        let headers = [more, &[("authorization", &self.header)]].concat();
        self.api.send(method, path, &headers, body).await
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], None).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Reply {
        self.send("POST", path, &[], Some(body)).await
    }

    pub(crate) async fn create(&self, path: &str, value: Value) -> Reply {
        let reply = self
            .send("PUT", path, &[("if-none-match", "*")], Some(value))
            .await;
        reply.ok()
    }

    async fn token(&self, token: &NewToken) -> Holder<'a> {
        let path = format!("/v1/tokens/{}", token.id());
        self.create(&path, token.value()).await;
        Holder::of(self.api, token.text())
    }

    async fn revoke(&self, token: &NewToken) -> Reply {
        let path = format!("/v1/tokens/{}", token.id());
        self.send("DELETE", &path, &[("if-match", "*")], None)
            .await
            .ok()
    }

    /// Opens a stream of events.
    pub(crate) async fn stream(&self, environment: &str) -> Incoming {
        let path = format!("/v1/environments/{environment}/stream");
        let headers = [EVENTS, ("authorization", self.header.as_str())];
        let response = self.api.open("GET", &path, &headers, Bytes::new()).await;
        assert_eq!(response.status(), StatusCode::OK);
        response.into_body()
    }
}

/// Reads a stream until it has said this, or has ended.
pub(crate) async fn until(stream: &mut Incoming, said: &str) -> String {
    let mut text = String::new();
    let reading = async {
        while !text.contains(said) {
            let Some(frame) = stream.frame().await else {
                break;
            };
            let data = frame.unwrap().into_data().unwrap();
            text.push_str(std::str::from_utf8(&data).unwrap());
        }
    };
    tokio::time::timeout(PATIENCE, reading)
        .await
        .expect("it says something or ends");
    text
}

/// Waits until the cluster can have tokens.
async fn raised(api: &Api) {
    let holder = Holder::of(api, OPERATOR);
    let raised = async {
        while holder.get("/v1/cluster").await.ok().json["feature_level"]
            != pennon_raft_store::level::FEATURE_LEVEL
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, raised)
        .await
        .expect("the level follows");
}

/// A closed node with two environments; the flag `b` is on in the second alone.
async fn furnished() -> (Node, Api) {
    let network = MemoryNetwork::new();
    let node = start(&network, closed("n1"), 7).await;
    let api = Api::new(&network, "n1");
    api.ready().await;
    raised(&api).await;
    let operator = Holder::of(&api, OPERATOR);
    for environment in ["prod", "staging"] {
        operator
            .create(&format!("/v1/environments/{environment}"), json!({}))
            .await;
    }
    for key in ["a", "b"] {
        operator.create(&format!("/v1/flags/{key}"), flag()).await;
    }
    for policy in [
        "prod/policies/a",
        "staging/policies/a",
        "staging/policies/b",
    ] {
        operator
            .create(&format!("/v1/environments/{policy}"), serving("on"))
            .await;
    }
    (node, api)
}

/// A path that a template stands for.
fn path_of(template: &str) -> String {
    let names = [
        ("{environment}", "prod"),
        ("{flag}", "a"),
        ("{segment}", "beta"),
        ("{version}", "1"),
        ("{setting}", "limits"),
        ("{token}", "abcd1234"),
        ("{member}", "n1"),
        ("{application}", "shop"),
        ("{slug}", "validation"),
        ("{part}", "main.js"),
    ];
    names
        .iter()
        .fold(template.to_owned(), |path, (name, value)| {
            path.replace(name, value)
        })
}

#[tokio::test(start_paused = true)]
async fn without_a_token_there_is_nothing_to_see_on_any_path() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    let (admin, other) = (NewToken::admin(), NewToken::admin());
    operator.token(&admin).await;
    let wrong_secret = format!("{}0", admin.text());
    let shown = [
        None,
        Some("Bearer".to_owned()),
        Some("Bearer nonsense".to_owned()),
        Some(format!("Basic {}", admin.text())),
        Some(format!("Bearer {wrong_secret}")),
        Some(format!("Bearer {}", other.text())),
        Some(format!("Bearer {}", &OPERATOR[1..])),
    ];
    let document = api.document();
    let mut refused = 0;
    for (template, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let (path, method) = (path_of(template), method.to_uppercase());
            if operation["x-permission"] == "public" {
                let status = api.send(&method, &path, &[], None).await.status;
                let leads_on = status == StatusCode::SEE_OTHER;
                // This node has no identity provider.
                let is_sign_in = method == "POST" && path.starts_with("/v1/sign-in");
                match is_sign_in {
                    true => assert_eq!(status, StatusCode::NOT_FOUND, "{path}"),
                    false => assert!(status == StatusCode::OK || leads_on, "{path}: {status}"),
                }
                continue;
            }
            // Anybody can make a node look for a token that does not exist: some paths will do.
            let all = if refused < 3 { &shown[..] } else { &shown[..4] };
            for authorization in all {
                let headers = authorization
                    .as_ref()
                    .map(|text| ("authorization", text.as_str()));
                let headers: Vec<_> = headers.into_iter().chain([("if-match", "*")]).collect();
                let reply = api.send(&method, &path, &headers, Some(json!({}))).await;
                assert_eq!(
                    reply.header("www-authenticate"),
                    "Bearer",
                    "{method} {path}"
                );
                reply.problem(401, "unauthenticated");
            }
            if method == "GET" {
                let head = api.send("HEAD", &path, &[], None).await;
                assert_eq!(head.status, StatusCode::UNAUTHORIZED, "{path}");
                let upgrade = [("connection", "upgrade"), ("upgrade", "pennon-frames")];
                let switched = api.open("GET", &path, &upgrade, Bytes::new()).await;
                assert_eq!(switched.status(), StatusCode::UNAUTHORIZED, "{path}");
            }
            refused += 1;
        }
    }
    assert!(refused > 50, "{refused}");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_token_shows_its_environment_however_the_path_is_written() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    operator.token(&NewToken::admin()).await;
    let server = operator.token(&NewToken::server("prod")).await;
    for path in [
        "prod/snapshot",
        "%70rod/snapshot",
        "pro%64/snapshot?since=1",
    ] {
        server.get(&format!("/v1/environments/{path}")).await.ok();
    }
    for path in [
        "staging/snapshot",
        "%73taging/snapshot",
        "staging/snapshots/1",
        "staging/stream",
        "prod%2F..%2Fstaging/snapshot",
        "prod%2fsnapshot%3f/snapshot",
        "PROD/snapshot",
        "prod%20/snapshot",
        "prod%00/snapshot",
        "*/snapshot",
        "prod/states",
        "prod/policies",
        "prod/segments",
        "prod/exposures",
    ] {
        let refused = server.get(&format!("/v1/environments/{path}")).await;
        refused.problem(403, "forbidden");
        let head = server
            .send("HEAD", &format!("/v1/environments/{path}"), &[], None)
            .await;
        assert_eq!(head.status, StatusCode::FORBIDDEN, "{path}");
    }
    // What is not his is the same as what does not exist, also to who has a version of it.
    let of = async |environment: &str| {
        let path = format!("/v1/environments/{environment}/snapshot");
        let refused = server
            .send("GET", &path, &[("if-none-match", "*")], None)
            .await;
        refused
            .problem(403, "forbidden")
            .text
            .replace(environment, "E")
    };
    assert_eq!(of("staging").await, of("nowhere").await);
    // Caches of others may not keep what needs a token.
    let version = server.get("/v1/environments/prod/snapshot").await.json["version"].clone();
    let kept = server
        .get(&format!("/v1/environments/prod/snapshots/{version}"))
        .await
        .ok();
    assert!(
        kept.header("cache-control").starts_with("private"),
        "{:?}",
        kept.headers
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_browser_sees_values_and_nobody_learns_of_flags_elsewhere() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    operator.token(&NewToken::admin()).await;
    let split = json!({"enabled": true, "default": {"variant": "off"}, "rules": [{"id": "secret-name", "when": [],
        "serve": {"rollout": {"weights": [{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]}}}]});
    let any = [("if-match", "*")];
    let path = "/v1/environments/prod/policies/a";
    operator.send("PUT", path, &any, Some(split)).await.ok();
    let browser = operator.token(&NewToken::browser("prod")).await;
    let server = operator.token(&NewToken::server("prod")).await;
    let user = json!({"subject_key": "u"});
    for path in ["evaluate/a", "evaluate"] {
        let path = format!("/v1/environments/prod/{path}");
        let full = server.post(&path, user.clone()).await.ok().text;
        assert!(
            full.contains("secret-name") && full.contains("bucket"),
            "{full}"
        );
        let values = browser.post(&path, user.clone()).await.ok().text;
        assert!(
            !values.contains("secret-name") && !values.contains("bucket"),
            "{values}"
        );
        assert!(values.contains("\"value\":"), "{values}");
    }
    for path in ["explain/a", "receipts"] {
        let refused = browser
            .post(&format!("/v1/environments/prod/{path}"), user.clone())
            .await;
        refused.problem(403, "forbidden");
    }
    let refused = server
        .post("/v1/environments/staging/evaluate/b", user.clone())
        .await;
    refused.problem(403, "forbidden");
    // The same where a header names the environment.
    let path = "/ofrep/v1/evaluate/flags/a";
    for (environment, status) in [(Some("prod"), 200), (Some("staging"), 403), (None, 200)] {
        let headers = environment.map(|name| ("pennon-environment", name));
        let headers: Vec<_> = headers.into_iter().collect();
        let told = browser.send("POST", path, &headers, Some(json!({}))).await;
        assert_eq!(told.status, status, "{environment:?}: {}", told.text);
    }
    // `b` exists, in another environment alone; `none` does not.
    for holder in [&browser, &server] {
        let said = async |flag: &str| {
            let path = format!("/v1/environments/prod/evaluate/{flag}");
            let said = holder.post(&path, user.clone()).await.ok();
            said.json["detail"].as_str().unwrap().replace(flag, "F")
        };
        assert_eq!(said("b").await, said("none").await);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_writer_keeps_to_its_environments_in_lists_and_change_sets() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    operator.token(&NewToken::admin()).await;
    let staging = operator.token(&NewToken::writer(["staging"])).await;
    let all = operator.token(&NewToken::writer(["*"])).await;
    let keys = |reply: Reply| -> Vec<String> {
        let items = reply.ok().json["items"].as_array().unwrap().clone();
        items
            .iter()
            .map(|item| item["key"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(keys(staging.get("/v1/environments").await), ["staging"]);
    let first = staging.get("/v1/environments?limit=1").await.ok();
    assert!(first.json.get("next").is_none(), "{}", first.text);
    assert_eq!(keys(all.get("/v1/environments").await), ["prod", "staging"]);
    assert_eq!(keys(staging.get("/v1/flags").await), ["a", "b"]);

    let audit = staging.get("/v1/audit").await.ok();
    let lines = audit.json["items"].as_array().unwrap();
    assert!(!lines.is_empty());
    for line in lines {
        let hidden =
            line["environment"] == "prod" || line["key"] == "prod" || line["kind"] == "token";
        assert!(!hidden, "{line}");
    }
    for path in [
        "/v1/audit?environment=prod",
        "/v1/audit?environment=nowhere",
        "/v1/environments/prod",
        "/v1/environments/prod/history",
        "/v1/environments/prod/policies/a/history?at=5",
        "/v1/tokens",
        "/v1/backup",
    ] {
        staging.get(path).await.problem(403, "forbidden");
    }
    staging.get("/v1/audit?environment=staging").await.ok();

    let put = |environment: &str| json!({"op": "put", "kind": "policy", "environment": environment, "key": "a", "value": serving("off")});
    staging
        .post("/v1/changes", json!([put("staging")]))
        .await
        .ok();
    for other in [
        put("prod"),
        put("nowhere"),
        json!({"op": "delete", "kind": "flag", "key": "a"}),
        json!({"op": "put", "kind": "environment", "key": "staging", "value": {}}),
        json!({"op": "put", "kind": "setting", "key": "limits", "value": {}}),
        json!({"op": "put", "kind": "token", "key": "mine0001", "value": NewToken::admin().value()}),
    ] {
        let both = json!([put("staging"), other]);
        let refused = staging
            .post("/v1/changes", both)
            .await
            .problem(403, "forbidden");
        assert!(refused.text.contains("item 1"), "{}", refused.text);
    }
    let token = json!([{"op": "put", "kind": "token", "key": "mine0001", "value": NewToken::admin().value()}]);
    all.post("/v1/changes", token)
        .await
        .problem(403, "forbidden");
    all.post("/v1/changes", json!([put("prod")])).await.ok();
    let switch = async |holder: &Holder<'_>, environment: &str| {
        let path = format!("/v1/environments/{environment}/flags/a:disable");
        holder.send("POST", &path, &[], None).await.status
    };
    assert_eq!(switch(&staging, "staging").await, StatusCode::OK);
    assert_eq!(switch(&staging, "prod").await, StatusCode::FORBIDDEN);
    assert_eq!(switch(&all, "prod").await, StatusCode::OK);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_history_says_which_token_wrote_and_nobody_takes_its_name() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    let admin = NewToken::admin();
    let holder = operator.token(&admin).await;
    let named = [("pennon-actor", "token/other001"), ("if-match", "*")];
    holder
        .send("PUT", "/v1/flags/a", &named, Some(flag()))
        .await
        .ok();
    let by = holder.get("/v1/flags/a").await.ok().json["updated_by"].clone();
    assert_eq!(by, json!(format!("token/{} (token/other001)", admin.id())));
    let path = format!("/v1/audit?actor=token/{}", admin.id());
    assert_eq!(
        holder.get(&path).await.ok().json["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    let first = operator.get("/v1/flags/b").await.ok();
    assert_eq!(first.json["updated_by"], "operator");
    // Nor while there are no tokens.
    let (open, anybody) = Api::single().await;
    for name in ["token/other001", "operator", "operator (me)"] {
        let named = [("pennon-actor", name), ("if-none-match", "*")];
        let refused = anybody
            .send("PUT", "/v1/flags/a", &named, Some(flag()))
            .await;
        refused.problem(400, "validation");
    }
    open.shutdown().await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_revoked_token_loses_its_streams_and_others_keep_theirs() {
    let (node, api) = furnished().await;
    let operator = Holder::of(&api, OPERATOR);
    operator.token(&NewToken::admin()).await;
    let (lost, kept) = (NewToken::server("prod"), NewToken::server("prod"));
    let loser = operator.token(&lost).await;
    let keeper = operator.token(&kept).await;
    let (mut ends, mut goes_on) = (loser.stream("prod").await, keeper.stream("prod").await);
    for stream in [&mut ends, &mut goes_on] {
        until(stream, "event: snapshot").await;
    }
    // A read that began before the end of its token, and is answered by something newer.
    let now = operator.get("/v1/flags").await.version();
    let late = format!(
        "/v1/environments/prod/snapshot?min_version={}&wait=20s",
        now + 2
    );
    let late = loser.get(&late);
    let revoked = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        operator.revoke(&lost).await;
        let path = "/v1/environments/prod/flags/a:disable";
        operator.send("POST", path, &[], None).await.ok()
    };
    let (late, changed) = tokio::join!(late, revoked);
    late.problem(401, "unauthenticated");

    let last = until(&mut ends, "never").await;
    assert!(
        last.contains("event: reset") && last.contains("revoked"),
        "{last}"
    );
    assert!(
        !last.contains("event: delta"),
        "nothing newer is sent: {last}"
    );
    let news = until(&mut goes_on, "event: delta").await;
    assert!(
        news.contains(&format!("id: {}", changed.version())),
        "{news}"
    );
    let again = loser.get("/v1/environments/prod/snapshot").await;
    let again = again.problem(401, "unauthenticated");
    assert!(again.text.contains("revoked"), "{}", again.text);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_token_closes_an_open_cluster_and_the_last_one_opens_it() {
    let (node, api) = Api::single().await;
    api.create("/v1/environments/prod", json!({})).await;
    let raised = async {
        while api.get("/v1/cluster").await.ok().json["feature_level"]
            != pennon_raft_store::level::FEATURE_LEVEL
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, raised)
        .await
        .expect("the level follows");
    let path = "/v1/environments/prod/stream";
    let mut stream = api
        .open("GET", path, &[EVENTS], Bytes::new())
        .await
        .into_body();
    until(&mut stream, "event: snapshot").await;
    let admin = NewToken::admin();
    let server = NewToken::server("prod");
    let of = |token: &NewToken| format!("/v1/tokens/{}", token.id());
    // Who has a token already is let in like anybody else.
    let early = Holder::of(&api, server.text());
    early.get("/v1/flags").await.ok();
    let absent = [("if-none-match", "*")];
    let refused = api
        .send("PUT", &of(&server), &absent, Some(server.value()))
        .await;
    assert_eq!(refused.problem(400, "validation").pointers(), ["/kind"]);
    api.create(&of(&admin), admin.value()).await;

    let last = until(&mut stream, "never").await;
    assert!(last.contains("event: reset"), "{last}");
    for path in [
        "/v1/flags",
        "/v1/flags?consistency=stale",
        "/v1/environments/prod/stream",
    ] {
        api.get(path).await.problem(401, "unauthenticated");
    }
    let holder = Holder::of(&api, admin.text());
    // The text is nowhere, not even in a backup.
    let tokens = holder.get("/v1/tokens").await.ok().text;
    let backup = holder.get("/v1/backup").await.ok().bytes;
    let secret = admin.text().rsplit('_').next().unwrap();
    let held = |bytes: &[u8]| {
        bytes
            .windows(secret.len())
            .any(|part| part == secret.as_bytes())
    };
    assert!(!held(tokens.as_bytes()) && !held(&backup));

    let whole = json!({"objects": [{"kind": "environment", "key": "prod", "value": {}}]});
    let restored = holder.post("/v1/cluster:restore", whole).await.ok();
    assert_eq!(
        (&restored.json["tokens_kept"], &restored.json["deleted"]),
        (&json!(1), &json!(0))
    );
    holder.revoke(&admin).await;
    api.get("/v1/flags").await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_knows_a_token_as_soon_as_it_is_made() {
    let network = MemoryNetwork::new();
    let names = ["n1", "n2", "n3"];
    let mut nodes = Vec::new();
    for (n, name) in names.into_iter().enumerate() {
        let join = names.map(|name| format!("{name}:peer")).to_vec();
        let options = NodeOptions {
            join,
            expect: 3,
            ..closed(name)
        };
        nodes.push((
            start(&network, options, n as u64 + 1).await,
            Api::new(&network, name),
        ));
    }
    for (_, api) in &nodes {
        api.ready().await;
    }
    let (_, first) = &nodes[0];
    raised(first).await;
    let operator = Holder::of(first, OPERATOR);
    operator.token(&NewToken::admin()).await;
    for n in 0..20 {
        let writer = NewToken::writer(["*"]);
        operator.token(&writer).await;
        for (_, api) in &nodes {
            let holder = Holder::of(api, writer.text());
            holder.get("/v1/flags").await.ok();
        }
        let (_, api) = &nodes[n % 3];
        let holder = Holder::of(api, writer.text());
        holder.create(&format!("/v1/flags/f{n}"), flag()).await;
        operator.revoke(&writer).await;
        // Whichever node takes it, the leader knows.
        let absent = [("if-none-match", "*")];
        let late = holder
            .send("PUT", &format!("/v1/flags/late{n}"), &absent, Some(flag()))
            .await;
        late.problem(401, "unauthenticated");
    }
    for (node, _) in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_file_says_so_and_gets_nothing() {
    let network = MemoryNetwork::new();
    let join = vec!["n1:peer".to_owned(), "n2:peer".to_owned()];
    let two = |options: NodeOptions| NodeOptions {
        join: join.clone(),
        expect: 2,
        ..options
    };
    let first = start(&network, two(closed("n1")), 1).await;
    let second = start(&network, two(options("n2")), 2).await;
    for (node, other) in [(&first, "n2:peer"), (&second, "n1:peer")] {
        let says = async {
            while !node.app().waits_for().contains("--admin-token-file") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, says)
            .await
            .expect("it says what is wrong");
        assert!(
            node.app().waits_for().contains(other),
            "{}",
            node.app().waits_for()
        );
    }
    // Before it knows of any token the second one lets nobody in either.
    let api = Api::new(&network, "n2");
    api.get("/v1/flags").await.problem(503, "no-quorum");
    Api::new(&network, "n1")
        .get("/v1/flags")
        .await
        .problem(401, "unauthenticated");
    first.shutdown().await;
    second.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn only_an_admin_changes_retention() {
    let (node, api) = furnished().await;
    let admin = Holder::of(&api, OPERATOR).token(&NewToken::admin()).await;
    let writer = admin.token(&NewToken::writer(["*"])).await;
    let (path, any) = ("/v1/settings/history", [("if-match", "*")]);
    admin.create(path, json!({"days": 400})).await.ok();
    writer
        .send("PUT", path, &any, Some(json!({"total": 1})))
        .await
        .problem(403, "forbidden");
    writer
        .send("DELETE", path, &any, None)
        .await
        .problem(403, "forbidden");
    let write = json!({"op": "put", "kind": "setting", "key": "history", "value": {"total": 1}});
    writer
        .post("/v1/changes", json!([write]))
        .await
        .problem(403, "forbidden");
    writer.create("/v1/settings/limits", json!({})).await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_token_may_come_as_an_api_key_and_audit_finds_its_user() {
    let (node, api) = furnished().await;
    let token = NewToken::admin();
    let admin = Holder::of(&api, OPERATOR).token(&token).await;
    let path = "/v1/environments/prod/ofrep/v1/evaluate/flags";
    let headers = [("x-api-key", token.text()), ("pennon-actor", "alice")];
    api.send("POST", path, &headers, Some(json!({}))).await.ok();
    assert_eq!(
        api.send("POST", path, &[("x-api-key", "wrong")], Some(json!({})))
            .await
            .status,
        401
    );
    api.send(
        "POST",
        "/v1/environments/prod/flags/a:disable",
        &headers,
        None,
    )
    .await
    .ok();
    for (actor, count) in [("alice", 1), ("ali", 0)] {
        let found = admin.get(&format!("/v1/audit?actor={actor}")).await.json;
        assert_eq!(found["items"].as_array().unwrap().len(), count);
    }
    node.shutdown().await;
}
