//! For a browser token, a server-only flag is a missing one on every route (I12).

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::access::Holder;
use crate::guards::{admin, issue};
use crate::ofrep_stream::next;
use crate::support::{Api, Reply, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const BULK: &str = "/v1/environments/prod/ofrep/v1/evaluate/flags";

fn definition(server_only: bool) -> Value {
    let mut value = flag();
    value["tags"] = json!(["shop"]);
    value["server_only"] = server_only.into();
    value
}

async fn replace(admin: &Holder<'_>, path: &str, value: Value) -> Reply {
    let any = [("if-match", "*")];
    admin.send("PUT", path, &any, Some(value)).await.ok()
}

/// Adds the server-only flag `secret`. Returns an admin and a browser.
async fn holders(api: &Api) -> (Holder<'_>, Holder<'_>) {
    let admin = admin(api).await;
    admin.create("/v1/flags/secret", definition(true)).await;
    admin
        .create(&format!("{PROD}/policies/secret"), serving("on"))
        .await;
    let browser = issue(&admin, NewToken::browser("prod"), json!({})).await;
    (admin, browser)
}

async fn require_secret(admin: &Holder<'_>) -> Reply {
    let mut policy = serving("on");
    policy["prerequisites"] = json!([{"flag": "secret", "variants": ["on"]}]);
    replace(admin, &format!("{PROD}/policies/a"), policy).await
}

/// The responses of the routes that take one flag, without its key.
async fn responses(holder: &Holder<'_>, key: &str) -> Vec<(u16, String)> {
    let exposure =
        json!({"type": "exposure", "id": key, "flag": key, "variant": "on", "subject_key": "u"});
    let mut found = Vec::new();
    for (path, body) in [
        (
            format!("{PROD}/evaluate/{key}"),
            json!({"subject_key": "u"}),
        ),
        (format!("{BULK}/{key}"), json!({})),
        (format!("{PROD}/events"), json!({"events": [exposure]})),
    ] {
        let reply = holder.post(&path, body).await;
        found.push((reply.status.as_u16(), reply.text.replace(key, "")));
    }
    found
}

#[tokio::test(start_paused = true)]
async fn a_hidden_flag_gets_the_responses_of_a_missing_one() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    admin
        .create("/v1/applications/shop", json!({"tags": ["shop"]}))
        .await;
    let restricted = json!({"application": "shop"});
    let shop = issue(&admin, NewToken::browser("prod"), restricted).await;
    for archived in [false, true] {
        let mut value = definition(true);
        value["archived"] = archived.into();
        replace(&admin, "/v1/flags/secret", value).await;
        for holder in [&browser, &shop] {
            assert_eq!(
                responses(holder, "secret").await,
                responses(holder, "absent").await
            );
        }
    }
    replace(&admin, "/v1/flags/secret", definition(false)).await;
    let hidden = responses(&browser, "absent").await;
    let shown = responses(&browser, "secret").await;
    assert!(
        shown
            .iter()
            .zip(&hidden)
            .all(|(shown, hidden)| shown.0 == 200 && shown != hidden)
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn lists_omit_a_hidden_flag_for_browsers_only() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let server = issue(&admin, NewToken::server("prod"), json!({})).await;
    let subject = json!({"subject_key": "u"});
    for (path, body) in [
        (format!("{PROD}/evaluate"), &subject),
        (BULK.into(), &json!({})),
    ] {
        assert!(
            server
                .post(&path, body.clone())
                .await
                .ok()
                .text
                .contains("secret")
        );
        assert!(
            !browser
                .post(&path, body.clone())
                .await
                .ok()
                .text
                .contains("secret")
        );
    }
    let page = browser
        .post(&format!("{PROD}/evaluate?limit=2"), subject)
        .await;
    assert_eq!(page.ok().json["next"], Value::Null);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_etag_changes_with_visibility_and_not_with_a_hidden_flag() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let etag = async || {
        browser
            .post(BULK, json!({}))
            .await
            .ok()
            .header("etag")
            .to_owned()
    };
    let first = etag().await;
    replace(&admin, &format!("{PROD}/policies/secret"), serving("off")).await;
    assert_eq!(etag().await, first);
    replace(&admin, "/v1/flags/secret", definition(false)).await;
    assert_ne!(etag().await, first);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_hidden_prerequisite_applies_without_being_named() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    require_secret(&admin).await;
    for variant in ["off", "on"] {
        replace(&admin, &format!("{PROD}/policies/secret"), serving(variant)).await;
        let plain = browser
            .post(&format!("{PROD}/evaluate/a"), json!({"subject_key": "u"}))
            .await;
        for reply in [plain, browser.post(&format!("{BULK}/a"), json!({})).await] {
            assert_eq!(reply.json["variant"], variant);
            assert!(!reply.text.contains("secret"), "{}", reply.text);
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_stream_announces_visibility_and_a_hidden_prerequisite() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let bulk = browser.post(BULK, json!({})).await.ok();
    let uri = bulk.json["eventStreams"][0]["endpoint"]["requestUri"]
        .as_str()
        .unwrap();
    let mut events = api.open("GET", uri, &[], "".into()).await.into_body();
    next(&mut events).await.unwrap();
    let mut expect = async |written: Reply| {
        assert_eq!(
            next(&mut events).await.unwrap()["etag"],
            written.version().to_string()
        );
    };
    expect(replace(&admin, "/v1/flags/secret", definition(false)).await).await;
    expect(replace(&admin, "/v1/flags/secret", definition(true)).await).await;
    expect(require_secret(&admin).await).await;
    expect(replace(&admin, &format!("{PROD}/policies/secret"), serving("off")).await).await;
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_stream_is_silent_about_a_hidden_flag() {
    let (node, api) = furnished().await;
    let (admin, browser) = holders(&api).await;
    let bulk = browser.post(BULK, json!({})).await.ok();
    let uri = bulk.json["eventStreams"][0]["endpoint"]["requestUri"]
        .as_str()
        .unwrap();
    let mut events = api.open("GET", uri, &[], "".into()).await.into_body();
    next(&mut events).await.unwrap();
    let mut policy = serving("off");
    policy["rules"] =
        json!([{"when": [{"op": "in_segment", "values": ["beta"]}], "serve": {"variant": "on"}}]);
    replace(&admin, &format!("{PROD}/policies/secret"), policy).await;
    replace(
        &admin,
        &format!("{PROD}/segments/beta"),
        json!({"included": ["bob"]}),
    )
    .await;
    admin.create("/v1/flags/new", definition(true)).await;
    admin
        .create(&format!("{PROD}/policies/new"), serving("on"))
        .await;
    // The keep-alive comment is sent only if no event is due.
    let said = crate::access::until(&mut events, "\n\n").await;
    assert_eq!(said, ":\n\n");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn showing_a_flag_needs_approval_where_that_is_required() {
    let (node, api) = furnished().await;
    let (admin, _) = holders(&api).await;
    replace(&admin, PROD, json!({"require_approval": true})).await;
    let any = [("if-match", "*")];
    let refused = admin
        .send("PUT", "/v1/flags/secret", &any, Some(definition(false)))
        .await;
    assert!(
        refused.text.contains("prod requires approval"),
        "{}",
        refused.text
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn visibility_names_only_the_flags_that_the_client_receives() {
    let (node, api) = furnished().await;
    let (admin, _) = holders(&api).await;
    for application in ["shop", "other", "without-browsers"] {
        admin
            .create(
                &format!("/v1/applications/{application}"),
                json!({"tags": [application]}),
            )
            .await;
    }
    issue(
        &admin,
        NewToken::browser("prod"),
        json!({"application": "shop"}),
    )
    .await;
    let other = issue(
        &admin,
        NewToken::server("prod"),
        json!({"application": "other"}),
    )
    .await;
    let path = format!("{PROD}/snapshot");
    let asks = [("pennon-encodings", "visibility")];
    let all = json!({"server_only": ["secret"], "applications": {"shop": ["secret"]}});
    assert_eq!(
        admin.send("GET", &path, &asks, None).await.json["visibility"],
        all
    );
    let none = json!({"server_only": [], "applications": {"shop": []}});
    assert_eq!(
        other.send("GET", &path, &asks, None).await.json["visibility"],
        none
    );
    assert!(!admin.get(&path).await.text.contains("visibility"));
    assert!(
        !crate::access::until(&mut admin.stream("prod").await, "digest")
            .await
            .contains("visibility")
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_manifest_has_only_what_its_audience_gets() {
    let (node, api) = furnished().await;
    let (admin, _) = holders(&api).await;
    let mut banner = definition(false);
    banner["description"] = "for the merger".into();
    admin.create("/v1/flags/banner", banner).await;
    admin
        .create("/v1/applications/web", json!({"tags": ["shop"]}))
        .await;
    for (query, keys, has_description) in [
        ("app=web", &["banner", "secret"][..], true),
        ("app=web&browser=true", &["banner"], false),
    ] {
        let manifest = admin.get(&format!("/v1/manifest?{query}")).await.ok().json;
        assert_eq!(
            Vec::from_iter(manifest["flags"].as_object().unwrap().keys()),
            keys
        );
        assert_eq!(manifest.to_string().contains("merger"), has_description);
    }
    assert_eq!(admin.get("/v1/manifest?app=typo").await.status, 404);
    node.shutdown().await;
}
