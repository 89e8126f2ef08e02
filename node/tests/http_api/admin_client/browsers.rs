//! What a server client gives a page, against what the node gives that page's token.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::{Client, Polling, Subject};
use serde_json::{Value, json};

use super::Wires;
use crate::support::{Api, PATIENCE, clock, flag, furnished, serving};

async fn connect(api: &Api, polling: Polling) -> Client {
    let wires = Arc::new(Wires(api.network().clone()));
    let builder = Client::builder(["http://n1"])
        .clock(clock())
        .connector(wires)
        .environment("prod");
    builder.polling(polling).connect().await.unwrap()
}

fn flags_of(client: &Client, application: Option<&str>) -> Value {
    let json = client.browser_flags(&Subject::new("u"), application);
    serde_json::from_str::<Value>(&json).unwrap()["flags"].take()
}

async fn until_keys(client: &Client, application: Option<&str>, expected: &[&str]) {
    let keys = || {
        Value::from_iter(
            flags_of(client, application)
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one["key"].clone()),
        )
    };
    let waiting = async {
        while keys() != json!(expected) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(
        tokio::time::timeout(PATIENCE, waiting).await.is_ok(),
        "{}",
        keys()
    );
}

#[tokio::test(start_paused = true)]
async fn streams_and_polls_follow_what_browsers_may_see() {
    for polling in [Polling::Never, Polling::Only] {
        let (node, api) = furnished().await;
        api.upgraded().await;
        let client = connect(&api, polling).await;
        let bulk = api
            .post("/v1/environments/prod/ofrep/v1/evaluate/flags", json!({}))
            .await;
        assert_eq!(flags_of(&client, None), bulk.json["flags"]);

        let mut secret = flag();
        secret["server_only"] = true.into();
        secret["tags"] = json!(["shop"]);
        api.create("/v1/flags/secret", secret.clone()).await;
        let written = api
            .create("/v1/environments/prod/policies/secret", serving("on"))
            .await;
        let version = written.version().to_string().parse().unwrap();
        client.wait_for(version, PATIENCE).await.unwrap();
        assert_eq!(flags_of(&client, None), bulk.json["flags"]);

        secret["server_only"] = false.into();
        api.replace("/v1/flags/secret", secret).await;
        until_keys(&client, None, &["a", "b/x:y", "secret"]).await;
        until_keys(&client, Some("shop"), &[]).await;
        // An application changes no state.
        api.create("/v1/applications/shop", json!({"tags": ["shop"]}))
            .await;
        until_keys(&client, Some("shop"), &["secret"]).await;
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn closing_sends_the_events_while_clones_remain() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    api.create("/v1/metrics/purchase", json!({"kind": "conversion"}))
        .await;
    let client = connect(&api, Polling::Never).await;
    let clone = client.clone();
    clone.track("purchase", &Subject::new("u"), None);
    client.close().await;
    let events = api.get("/v1/environments/prod/events").await;
    assert_eq!(events.json["items"][0]["metric"], "purchase");
    assert!(clone.is_enabled("a", &Subject::new("u")) && !clone.status().is_connected());
    clone.close().await;
    node.shutdown().await;
}
