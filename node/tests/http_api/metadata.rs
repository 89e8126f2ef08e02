//! The metadata of a flag reaches servers on every path, and no browser.

use pennon_client::admin::NewToken;
use serde_json::{Value, json};

use crate::guards::{admin, issue};
use crate::support::{flag, furnished};

const PROD: &str = "/v1/environments/prod";
const ANY: &[(&str, &str)] = &[("if-match", "*")];

fn with_metadata(metadata: Value) -> Option<Value> {
    let mut value = flag();
    value["server_only"] = false.into();
    value["metadata"] = metadata;
    Some(value)
}

#[tokio::test(start_paused = true)]
async fn a_server_gets_it_and_a_browser_does_not() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let admin = admin(&api).await;
    let metadata = with_metadata(json!({"ticket": "PAY-42"}));
    admin.send("PUT", "/v1/flags/a", ANY, metadata).await.ok();
    let context = json!({"context": {"targetingKey": "ada"}});
    let subject = json!({"subject_key": "ada"});
    for (token, gets_it) in [
        (NewToken::server("prod"), true),
        (NewToken::browser("prod"), false),
    ] {
        let reader = issue(&admin, token, json!({})).await;
        for (path, body) in [
            ("ofrep/v1/evaluate/flags/a", &context),
            ("ofrep/v1/evaluate/flags", &context),
            ("evaluate/a", &subject),
            ("evaluate", &subject),
        ] {
            let reply = reader
                .post(&format!("{PROD}/{path}"), body.clone())
                .await
                .ok();
            assert_eq!(
                reply.text.contains(r#""ticket":"PAY-42""#),
                gets_it,
                "{path}"
            );
        }
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn it_is_in_no_state_and_is_sent_only_on_request() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    let metadata = with_metadata(json!({"tier": 1}));
    api.send("PUT", "/v1/flags/a", ANY, metadata).await.ok();
    let path = format!("{PROD}/snapshot");
    assert!(!api.get(&path).await.ok().text.contains("tier"));
    let asked = api
        .send("GET", &path, &[("pennon-encodings", "visibility")], None)
        .await;
    assert_eq!(
        asked.json["visibility"]["metadata"],
        json!({"a": {"tier": 1}})
    );
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn reserved_names_and_nested_values_are_refused() {
    let (node, api) = furnished().await;
    api.upgraded().await;
    for (metadata, cause) in [
        (json!({"version": "1"}), "reserved"),
        (
            json!({"team": {"name": "x"}}),
            "a string, number or boolean",
        ),
        (json!(["x"]), "an object"),
    ] {
        let reply = api
            .send("PUT", "/v1/flags/a", ANY, with_metadata(metadata))
            .await;
        assert!(
            reply.status != 200 && reply.text.contains(cause),
            "{}",
            reply.text
        );
    }
    node.shutdown().await;
}
