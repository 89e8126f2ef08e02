//! Exposures over HTTP: each event once, by its id, with an answer of its own; what is refused and what is
//! rejected; a flood; reading in order.

use std::sync::Arc;

use http::StatusCode;
use pennon_cluster::net::MemoryNetwork;
use pennon_server::server::NodeOptions;
use serde_json::{Value, json};

use crate::support::{Api, Reply, furnished, options, start};

const EXPOSURES: &str = "/v1/environments/prod/exposures";

fn event(n: usize) -> Value {
    json!({"id": format!("c1-{n}"), "flag": "a", "variant": if n.is_multiple_of(2) { "on" } else { "off" },
        "subject_key": format!("user-{n}"), "version": 7})
}

async fn send(api: &Api, events: &[Value]) -> Reply {
    api.post(EXPOSURES, json!({ "events": events })).await
}

fn outcomes(reply: &Reply) -> Vec<(&str, &str)> {
    let results = reply.json["results"].as_array().unwrap().iter();
    results
        .map(|one| {
            (
                one["id"].as_str().unwrap(),
                one["outcome"].as_str().unwrap(),
            )
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn an_event_counts_once_however_often_it_is_sent() {
    let (node, api) = furnished().await;
    let first = send(&api, &[event(0), event(1), event(0)]).await.ok();
    assert_eq!(
        outcomes(&first),
        [
            ("c1-0", "accepted"),
            ("c1-1", "accepted"),
            ("c1-0", "duplicate")
        ]
    );
    assert_eq!(
        (
            &first.json["accepted"],
            &first.json["duplicate"],
            &first.json["rejected"]
        ),
        (&json!(2), &json!(1), &json!(0))
    );
    // What is wrong with one event is no matter of the others; a flag that is not there is nothing wrong.
    let mut gone = event(2);
    gone["flag"] = json!("deleted-since");
    gone["experiment"] = json!("e");
    gone["at"] = json!("2026-11-22T10:00:00Z");
    let mixed = [event(1), json!({"id": "c1-9"}), json!(7), gone];
    let mixed = send(&api, &mixed).await.ok();
    assert_eq!(
        outcomes(&mixed),
        [
            ("c1-1", "duplicate"),
            ("c1-9", "rejected"),
            ("", "rejected"),
            ("c1-2", "accepted")
        ]
    );
    let why = mixed.json["results"][1]["detail"].as_str().unwrap();
    assert!(why.contains("flag must be"), "{why}");

    let counts = api.get(&format!("{EXPOSURES}/counts")).await.ok().json;
    let expected = json!([
        {"flag": "a", "variant": "off", "count": 1},
        {"flag": "a", "variant": "on", "count": 1},
        {"flag": "deleted-since", "variant": "on", "count": 1, "experiment": "e"},
    ]);
    assert_eq!(counts["items"], expected);
    let counts = api
        .get(&format!("{EXPOSURES}/counts?flag=a"))
        .await
        .ok()
        .json;
    assert_eq!(counts["items"].as_array().unwrap().len(), 2);
    let status = api.get("/v1/environments/prod/status/a").await.ok().json;
    assert_eq!(status["exposures"], counts["items"]);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_was_taken_is_read_in_its_order_page_by_page() {
    let (node, api) = furnished().await;
    let empty = api.get(EXPOSURES).await.ok().json;
    assert_eq!(
        (&empty["items"], &empty["more"]),
        (&json!([]), &json!(false))
    );
    for some in [0..7, 7..20] {
        send(&api, &some.map(event).collect::<Vec<_>>()).await.ok();
    }
    let (mut ids, mut after) = (Vec::new(), empty["next"].as_str().unwrap().to_owned());
    loop {
        let page = api
            .get(&format!("{EXPOSURES}?limit=6&after={after}"))
            .await
            .ok()
            .json;
        let items = page["items"].as_array().unwrap();
        ids.extend(
            items
                .iter()
                .map(|item| item["id"].as_str().unwrap().to_owned()),
        );
        after = page["next"].as_str().unwrap().to_owned();
        if page["more"] == false {
            break;
        }
        assert_eq!((items.len(), &items[5]["cursor"]), (6, &page["next"]));
    }
    assert_eq!(ids, (0..20).map(|n| format!("c1-{n}")).collect::<Vec<_>>());

    let accept = [("accept", "application/x-ndjson")];
    let lines = api
        .send("GET", &format!("{EXPOSURES}?limit=3"), &accept, None)
        .await
        .ok();
    let items: Vec<Value> = lines
        .text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        (items.len(), &items[2]["subject_key"]),
        (3, &json!("user-2"))
    );
    assert_eq!(lines.header("pennon-next"), items[2]["cursor"]);
    for after in ["nothing", "77-1"] {
        let foreign = api.get(&format!("{EXPOSURES}?after={after}")).await;
        let foreign = foreign.problem(400, "validation");
        assert!(
            foreign.text.contains("start at the oldest"),
            "{}",
            foreign.text
        );
    }
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_is_no_request_is_refused_as_a_whole() {
    let (node, api) = furnished().await;
    for (body, pointer) in [
        (json!([]), ""),
        (json!({}), "/events"),
        (json!({"events": [], "event": 1}), "/event"),
        (json!({"events": vec![event(1); 1_001]}), "/events"),
    ] {
        let refused = api.post(EXPOSURES, body).await.problem(400, "validation");
        assert_eq!(refused.pointers(), [pointer]);
    }
    let mut long = event(1);
    long["subject_key"] = json!("x".repeat(1 << 20));
    send(&api, &[long]).await.problem(413, "too-large");
    let nowhere = "/v1/environments/none/exposures";
    let events = json!({"events": [event(1)]});
    api.post(nowhere, events).await.problem(404, "not-found");
    api.get(nowhere).await.problem(404, "not-found");
    api.get(&format!("{nowhere}/counts"))
        .await
        .problem(404, "not-found");
    let nothing = send(&api, &[]).await.ok();
    assert_eq!(nothing.json["results"], json!([]));
    let site = [("sec-fetch-site", "cross-site")];
    let events = Some(json!({"events": [event(1)]}));
    let page = api.send("POST", EXPOSURES, &site, events).await;
    assert_eq!(page.status, StatusCode::FORBIDDEN);
    let counts = api.get(&format!("{EXPOSURES}/counts")).await.ok();
    assert_eq!(counts.json["items"], json!([]), "nothing was stored");
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_told_to_come_later_and_configuration_goes_on() {
    let network = MemoryNetwork::new();
    let slow = NodeOptions {
        exposures_rate: 100,
        ..options("n1")
    };
    let node = start(&network, slow, 7).await;
    let api = Arc::new(Api::new(&network, "n1"));
    api.ready().await;
    api.create("/v1/environments/prod", json!({})).await;
    let events: Vec<_> = (0..1_000).map(event).collect();
    send(&api, &events).await.ok();
    let flooded = send(&api, &events).await.problem(429, "rate-limited");
    let wait: u64 = flooded.header("retry-after").parse().unwrap();
    assert!((8..=9).contains(&wait), "{wait}");
    api.create("/v1/flags/a", crate::support::flag()).await;
    let counts = api.get(&format!("{EXPOSURES}/counts")).await.ok();
    assert_eq!(counts.json["items"][0]["count"], 500);
    node.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_what_is_rejected_is_a_flood() {
    let network = MemoryNetwork::new();
    let wrong = vec![json!({"id": "x"}); 1_000];
    let none = json!({"events": vec![json!({"id": "x"}); 1_001]});
    for (body, status) in [(json!({"events": wrong}), 200), (none, 400)] {
        let slow = NodeOptions {
            exposures_rate: 10,
            ..options("n1")
        };
        let node = start(&network, slow, 7).await;
        let api = Api::new(&network, "n1");
        api.ready().await;
        api.create("/v1/environments/prod", json!({})).await;
        assert_eq!(api.post(EXPOSURES, body).await.status, status);
        send(&api, &[event(1)]).await.problem(429, "rate-limited");
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn for_how_long_something_was_tried_is_a_duration() {
    let (node, api) = furnished().await;
    let events = || Some(json!({"events": [event(1)]}));
    let again = [("pennon-tried-for", "90s")];
    let taken = api.send("POST", EXPOSURES, &again, events()).await.ok();
    assert_eq!(taken.json["accepted"], 1);
    let wrong = [("pennon-tried-for", "long")];
    let refused = api.send("POST", EXPOSURES, &wrong, events()).await;
    refused.problem(400, "validation");
    node.shutdown().await;
}
