//! Pattern tables, list edits and the receipts of clients that cannot read a state.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::stream::Events;
use crate::support::{Api, Reply, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const INSTANCE: (&str, &str) = ("pennon-client-instance", "1");
const ASKING: [(&str, &str); 1] = [("pennon-encodings", "tables, edits, unknown")];

/// Skips the check against the OpenAPI document, which describes states without optional encodings.
async fn get(api: &Api, path: &str, headers: &[(&str, &str)]) -> Reply {
    let path = format!("{PROD}/{path}");
    let (head, body) = api
        .open("GET", &path, headers, Bytes::new())
        .await
        .into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    let reply = Reply {
        status: head.status,
        headers: head.headers,
        text: String::from_utf8_lossy(&bytes).into_owned(),
        json: serde_json::from_slice(&bytes).unwrap(),
        bytes,
    };
    reply.ok()
}

async fn next(events: &mut Events, name: &str) -> Value {
    loop {
        let event = events.next().await;
        if event.name == name {
            return event.data;
        }
    }
}

async fn match_on(api: &Api, pattern: &str) -> u64 {
    let mut policy = serving("off");
    let when = json!([{"attribute": "plan", "op": "matches", "values": [pattern]}]);
    policy["rules"] = json!([{"when": when, "serve": {"variant": "on"}}]);
    let written = api.replace(&format!("{PROD}/policies/a"), policy).await;
    written.ok().version()
}

fn keys(range: Range<u32>) -> BTreeSet<String> {
    range.map(|n| format!("user-{n:05}")).collect()
}

async fn include(api: &Api, range: Range<u32>) -> u64 {
    let segment = json!({"included": keys(range)});
    let written = api.replace(&format!("{PROD}/segments/beta"), segment).await;
    written.ok().version()
}

#[tokio::test(start_paused = true)]
async fn tables_are_added_on_every_route_and_change_nothing_else() {
    let (node, api) = furnished().await;
    let before = match_on(&api, "b").await;
    let mut events = Events::open(&api, &format!("{PROD}/stream"), &ASKING).await;
    let mut plain_events = Events::open(&api, &format!("{PROD}/stream"), &[]).await;
    let streamed = next(&mut events, "snapshot").await;
    assert!(streamed["states"][0]["rules"][0]["when"][0]["automata"].is_array());
    next(&mut plain_events, "snapshot").await;

    let version = match_on(&api, "^a").await;
    let delta = next(&mut events, "delta").await;
    // The example in docs/internals/streams.md.
    let manual = include_str!("../../../docs/internals/streams.md");
    let (_, example) = manual.split_once("\"automata\": ").unwrap();
    let example: Value = serde_json::from_str(example.split_once("}\n").unwrap().0).unwrap();
    assert_eq!(
        delta["upserts"][0]["rules"][0]["when"][0]["automata"],
        example
    );
    assert!(
        !next(&mut plain_events, "delta")
            .await
            .to_string()
            .contains("automata")
    );

    for (path, field) in [
        ("snapshot".to_owned(), "states"),
        (format!("snapshots/{version}"), "states"),
        (format!("snapshot?since={before}"), "upserts"),
    ] {
        let mut asked = get(&api, &path, &ASKING).await;
        let plain = get(&api, &path, &[]).await;
        assert_eq!(asked.header("pennon-encodings"), "tables, edits");
        assert_eq!(plain.header("pennon-encodings"), "");
        assert!(plain.header("vary").contains("pennon-encodings"));
        let clause = asked.json[field][0]["rules"][0]["when"][0]
            .as_object_mut()
            .unwrap();
        assert_eq!(clause.remove("automata").as_ref(), Some(&example), "{path}");
        assert_eq!(asked.json[field], plain.json[field]);
        assert_eq!(asked.json["digest"], plain.json["digest"]);
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_large_segment_is_sent_as_its_changes() {
    let (node, api) = furnished().await;
    let first = include(&api, 0..2_000).await;
    let mut events = Events::open(&api, &format!("{PROD}/stream"), &ASKING).await;
    let base = next(&mut events, "snapshot").await["states"][2]["hash"].take();

    include(&api, 1..2_002).await;
    let streamed = next(&mut events, "delta").await["upserts"][0].take();
    let changes = json!({"add": keys(2_000..2_002), "remove": keys(0..1), "count": 2_001});
    assert_eq!(
        (&streamed["included"], &streamed["base"]),
        (&changes, &base)
    );

    // A poll that missed two versions gets their sum.
    include(&api, 3..2_001).await;
    let path = format!("snapshot?since={first}");
    let polled = get(&api, &path, &ASKING).await.json["upserts"][0].take();
    let changes = json!({"add": keys(2_000..2_001), "remove": keys(0..3), "count": 1_998});
    assert_eq!((&polled["included"], &polled["base"]), (&changes, &base));

    let whole = get(&api, &path, &[]).await.json["upserts"][0].take();
    assert_eq!(whole["included"], json!(keys(3..2_001)));
    assert_eq!((&whole["hash"], whole.get("base")), (&polled["hash"], None));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_is_sent_whole_if_its_base_is_unknown() {
    let (node, api) = furnished().await;
    let small = include(&api, 0..1).await;
    let unrelated = include(&api, 50_000..52_000).await;
    include(&api, 0..2_000).await;
    include(&api, 0..2_001).await;
    for since in [small, unrelated] {
        let delta = get(&api, &format!("snapshot?since={since}"), &ASKING).await;
        assert_eq!(delta.json["upserts"][0]["included"], json!(keys(0..2_001)));
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_is_new_to_an_application_is_sent_whole() {
    let (node, api) = furnished().await;
    let mut tagged = crate::support::flag();
    tagged["tags"] = json!(["web"]);
    api.replace("/v1/flags/a", tagged).await.ok();
    api.create("/v1/applications/web", json!({"tags": ["web"]}))
        .await;
    include(&api, 0..2_000).await;
    let path = format!("{PROD}/stream?app=web");
    let mut events = Events::open(&api, &path, &ASKING).await;
    let have = next(&mut events, "snapshot").await["version"].take();

    include(&api, 0..2_001).await;
    let mut policy = serving("off");
    policy["rules"] =
        json!([{"when": [{"op": "in_segment", "values": ["beta"]}], "serve": {"variant": "on"}}]);
    api.replace(&format!("{PROD}/policies/a"), policy)
        .await
        .ok();
    let mut resumed = Events::open(&api, &format!("{path}&since={have}"), &ASKING).await;
    let delta = next(&mut resumed, "delta").await;
    let segment = delta["upserts"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["key"] == "beta");
    assert_eq!(segment.unwrap()["included"], json!(keys(0..2_001)));
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_cannot_read_a_version_is_listed_as_needing_an_upgrade() {
    let (node, api) = furnished().await;
    let readable = match_on(&api, "a").await;
    let _stream = Events::open(&api, &format!("{PROD}/stream?client=go"), &[INSTANCE]).await;
    let version = match_on(&api, "b").await;
    let acknowledge = async |version: u64, headers: &[(&str, &str)]| {
        let body = json!({"client": "go", "version": version});
        let headers = [&[INSTANCE], headers].concat();
        let reply = api
            .send("POST", &format!("{PROD}/receipts"), &headers, Some(body))
            .await;
        assert_eq!(reply.status, 204);
    };
    let receipts = async |version: u64| {
        let path = format!("receipts?version={version}&wait=0s");
        let found = get(&api, &path, &[]).await.json;
        json!([
            found["complete"],
            found["acknowledged"],
            found["laggards"][0]["state"]
        ])
    };

    acknowledge(readable, &[]).await;
    assert_eq!(receipts(version).await, json!([false, 0, "connected"]));
    acknowledge(readable, &[("pennon-needs-upgrade", &version.to_string())]).await;
    assert_eq!(receipts(version).await, json!([false, 0, "needs-upgrade"]));
    assert_eq!(receipts(readable).await, json!([true, 1, null]));
    acknowledge(version, &[]).await;
    assert_eq!(receipts(version).await, json!([true, 1, null]));
    node.shutdown().await;
}
