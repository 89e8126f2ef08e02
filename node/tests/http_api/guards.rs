//! Token names, expiry, applications and rate limits.

use bytes::Bytes;
use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::{Holder, until};
use crate::support::{Api, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";

pub(crate) async fn admin(api: &Api) -> Holder<'_> {
    api.upgraded().await;
    let token = NewToken::admin();
    api.create(&format!("/v1/tokens/{}", token.id()), token.value())
        .await;
    Holder::of(api, token.text())
}

fn with(token: &NewToken, fields: Value) -> (String, Value) {
    let mut value = token.value();
    value
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    (format!("/v1/tokens/{}", token.id()), value)
}

pub(crate) async fn issue<'a>(admin: &Holder<'a>, token: NewToken, fields: Value) -> Holder<'a> {
    let (path, value) = with(&token, fields);
    admin.create(&path, value).await;
    Holder::of(admin.api, token.text())
}

#[tokio::test(start_paused = true)]
async fn an_application_token_sees_only_its_flags_on_every_path() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    let mut tagged = flag();
    tagged["tags"] = json!(["shop"]);
    for (key, value) in [("mine", tagged), ("secret", flag())] {
        admin.create(&format!("/v1/flags/{key}"), value).await;
        admin
            .create(&format!("{PROD}/policies/{key}"), serving("on"))
            .await;
    }
    for key in ["shop", "other"] {
        admin
            .create(&format!("/v1/applications/{key}"), json!({"tags": [key]}))
            .await;
    }
    let browser = issue(
        &admin,
        NewToken::browser("prod"),
        json!({"application": "shop"}),
    )
    .await;
    let server = issue(
        &admin,
        NewToken::server("prod"),
        json!({"application": "shop"}),
    )
    .await;
    let (subject, context) = (
        json!({"subject_key": "u"}),
        json!({"context": {"targetingKey": "u"}}),
    );
    let mut shown = Vec::new();
    for holder in [&browser, &server] {
        shown.push(
            holder
                .post(&format!("{PROD}/evaluate"), subject.clone())
                .await
                .ok()
                .text,
        );
        shown.push(
            holder
                .post(&format!("{PROD}/ofrep/v1/evaluate/flags"), context.clone())
                .await
                .ok()
                .text,
        );
        let mut texts = Vec::new();
        for key in ["secret", "absent"] {
            let one = holder
                .post(&format!("{PROD}/evaluate/{key}"), subject.clone())
                .await
                .ok();
            let ofrep = holder
                .post(
                    &format!("{PROD}/ofrep/v1/evaluate/flags/{key}"),
                    context.clone(),
                )
                .await
                .problem(404, "not-found");
            texts.push([one.text, ofrep.text].map(|text| text.replace(key, "")));
        }
        assert_eq!(texts[0], texts[1]);
    }
    let snapshot = server.get(&format!("{PROD}/snapshot")).await.ok();
    shown.push(
        server
            .get(&format!("{PROD}/snapshots/{}", snapshot.version()))
            .await
            .ok()
            .text,
    );
    shown.push(
        server
            .get(&format!("{PROD}/snapshot?since=1"))
            .await
            .ok()
            .text,
    );
    shown.extend([
        snapshot.text,
        until(&mut server.stream("prod").await, "digest").await,
    ]);
    assert!(
        shown
            .iter()
            .all(|text| text.contains("mine") && !text.contains("secret")),
        "{shown:#?}"
    );
    server
        .get(&format!("{PROD}/snapshot?app=other"))
        .await
        .problem(403, "forbidden");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_token_is_refused_and_its_stream_ends() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    let now: jiff::Timestamp = admin.get("/v1/audit?limit=1").await.json["items"][0]["updated_at"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let end = (now + std::time::Duration::from_secs(4)).to_string();
    let server = issue(&admin, NewToken::server("prod"), json!({"expires_at": end})).await;
    assert!(
        until(&mut server.stream("prod").await, "has expired")
            .await
            .contains("has expired")
    );
    assert!(
        server
            .get(&format!("{PROD}/snapshot"))
            .await
            .problem(401, "unauthenticated")
            .text
            .contains("expired")
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_spares_other_tokens_and_kill_switches() {
    let (node, api) = furnished().await;
    let admin = admin(&api).await;
    admin.create("/v1/flags/limited", flag()).await;
    let ci = issue(
        &admin,
        NewToken::writer(["prod"]),
        json!({"rate_limit": 2, "name": "ci"}),
    )
    .await;
    let switch = async |verb: &str| {
        ci.send("POST", &format!("{PROD}/flags/limited:{verb}"), &[], None)
            .await
    };
    let mut reply = switch("enable").await.ok();
    for _ in 0..1_000 {
        if reply.status == 200 {
            reply = switch("enable").await;
        }
    }
    assert_eq!(
        reply.problem(429, "rate-limited").header("retry-after"),
        "1"
    );
    switch("disable").await.ok();
    assert_eq!(
        admin.get("/v1/audit?actor=ci").await.ok().json["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    switch("enable").await.ok();
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_guards_are_refused() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let (path, value) = with(
        &NewToken::admin(),
        json!({"expires_at": "2999-01-01T00:00:00Z"}),
    );
    api.send("PUT", &path, &[("if-none-match", "*")], Some(value))
        .await
        .problem(400, "validation");
    let admin = admin(&api).await;
    let (path, value) = with(
        &NewToken::writer(["prod"]),
        json!({"name": "a (b)", "expires_at": "soon", "application": "shop", "rate_limit": 0}),
    );
    let refused = admin
        .send("PUT", &path, &[("if-none-match", "*")], Some(value))
        .await
        .problem(400, "validation");
    assert_eq!(
        refused.pointers(),
        ["/name", "/expires_at", "/application", "/rate_limit"]
    );
    let writer = issue(&admin, NewToken::writer(["*"]), json!({})).await;
    let change = json!([{"op": "put", "kind": "flag", "key": "new", "value": flag()}]);
    writer
        .post("/v1/changes?restore=true", change)
        .await
        .problem(403, "forbidden");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn snapshots_are_compressed_for_those_who_ask() {
    use http_body_util::BodyExt;
    let (node, api) = furnished().await;
    api.create(
        &format!("{PROD}/segments/big"),
        json!({"included": Vec::from_iter((0..5_000).map(|n| format!("user-{n}")))}),
    )
    .await;
    let mut bodies = Vec::new();
    for accepted in ["gzip;q=0", "br, GZIP"] {
        let response = api
            .open(
                "GET",
                &format!("{PROD}/snapshot"),
                &[("accept-encoding", accepted)],
                Bytes::new(),
            )
            .await;
        assert_eq!(
            response.headers().contains_key("content-encoding"),
            accepted.starts_with("br")
        );
        bodies.push(response.into_body().collect().await.unwrap().to_bytes());
    }
    assert!(bodies[1].len() < bodies[0].len() / 3);
    let inflated = miniz_oxide::inflate::decompress_to_vec(&bodies[1][10..]).unwrap();
    let states = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap()["states"].take();
    assert_eq!(states(&inflated), states(&bodies[0]));
    node.shutdown().await;
}
