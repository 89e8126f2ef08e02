//! OFREP's event stream, its channel credential, and `flagConfigEtag`.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::support::{Api, PATIENCE, furnished, serving};

const BULK: &str = "/v1/environments/prod/ofrep/v1/evaluate/flags";

async fn stream_uri(api: &Api, headers: &[(&str, &str)]) -> String {
    let bulk = api.send("POST", BULK, headers, Some(json!({}))).await.ok();
    let stream = &bulk.json["eventStreams"][0];
    assert_eq!(stream["type"], "sse");
    stream["endpoint"]["requestUri"].as_str().unwrap().into()
}

/// The next event's data; `None` at the end of the stream.
pub(crate) async fn next(body: &mut Incoming) -> Option<Value> {
    loop {
        let frame = tokio::time::timeout(PATIENCE, body.frame()).await.unwrap();
        let text = String::from_utf8(frame?.unwrap().into_data().unwrap().to_vec()).unwrap();
        if let Some((_, data)) = text.split_once("data: ") {
            return Some(serde_json::from_str(data).unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_names_the_version_that_the_next_fetch_waits_for() {
    let (node, api) = furnished().await;
    let uri = stream_uri(&api, &[]).await;
    let prefixed = stream_uri(&api, &[("x-forwarded-prefix", "/flags/")]).await;
    assert_eq!(prefixed, format!("/flags{uri}"));
    let mut events = api.open("GET", &uri, &[], "".into()).await.into_body();
    assert_eq!(
        next(&mut events).await.unwrap()["type"],
        "refetchEvaluation"
    );

    let policy = "/v1/environments/prod/policies/a";
    let version = api.replace(policy, serving("off")).await.ok().version();
    let event = json!({"type": "refetchEvaluation", "etag": version.to_string()});
    assert_eq!(next(&mut events).await, Some(event));

    let fetch = async |query: String| api.post(&format!("{BULK}?{query}"), json!({})).await;
    let fetched = fetch(format!("flagConfigEtag={version}")).await.ok();
    assert_eq!(fetched.json["flags"][0]["variant"], "off");
    let ahead = fetch(format!("flagConfigEtag={}&wait=50ms", version + 100)).await;
    assert_eq!(ahead.status, 503);
    fetch("flagConfigEtag=other&flagConfigLastModified=1771622898".into())
        .await
        .ok();
    node.shutdown().await;
    assert_eq!(next(&mut events).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_channel_opens_only_its_stream_and_ends_with_its_token() {
    let (node, api) = furnished().await;
    let (admin, browser) = (NewToken::admin(), NewToken::browser("prod"));
    let path = |token: &NewToken| format!("/v1/tokens/{}", token.id());
    api.create(&path(&admin), admin.value()).await;
    let as_admin = |condition| [("x-api-key", admin.text()), (condition, "*")];
    let (create, value) = (as_admin("if-none-match"), Some(browser.value()));
    api.send("PUT", &path(&browser), &create, value).await.ok();

    let uri = stream_uri(&api, &[("x-api-key", browser.text())]).await;
    let (plain, channel) = uri.split_once("?channel=").unwrap();
    assert!(!uri.contains(browser.text()));
    let status = async |uri: &str| api.open("GET", uri, &[], "".into()).await.status();
    for refused in [plain, &format!("{uri}0"), &uri.replace("/prod/", "/other/")] {
        assert_eq!(status(refused).await, 401, "{refused}");
    }
    let as_token = [("x-api-key", channel)];
    let bulk = api.send("POST", BULK, &as_token, Some(json!({}))).await;
    assert_eq!(bulk.status, 401);
    let rules = format!("/v1/environments/prod/snapshot?channel={channel}");
    assert_eq!(status(&rules).await, 400);

    let mut events = api.open("GET", &uri, &[], "".into()).await.into_body();
    assert!(next(&mut events).await.is_some());
    let delete = as_admin("if-match");
    api.send("DELETE", &path(&browser), &delete, None)
        .await
        .ok();
    assert_eq!(next(&mut events).await, None);
    assert_eq!(status(&uri).await, 401);
    node.shutdown().await;
}
