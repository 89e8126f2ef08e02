//! Exposures against nodes made by hand: what is sent, how often, and what becomes of it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::net::{Door, Net, Request, Requests, Stream, TokioClock, hello};
use crate::common::states::{environment, state, version};
use pennon_client::{Client, Exposures, Subject};
use pennon_evaluator::ConfigSnapshot;
use pennon_evaluator::wire::{Intent, MEDIA_TYPE_FRAMES, StreamMessage};
use serde_json::{Value, json};

const LONG: Duration = Duration::from_secs(3_600);

fn builder(net: &Net) -> pennon_client::ClientBuilder {
    Client::builder(["http://n1:1", "http://n2:2"])
        .environment("production")
        .connector(net.clone())
        .clock(TokioClock::default())
        .seed(3)
}

/// A state with a flag that asks for exposures, an experiment, and a flag that asks for nothing.
fn snapshot(at: u64) -> StreamMessage {
    let config = |track: bool| {
        let variants = json!({"on": true, "off": false});
        json!({"type": "boolean", "variants": variants, "off_variant": "off", "track": track})
    };
    let plain = json!({"enabled": true, "default": {"variant": "on"}});
    let weights = json!([{"variant": "on", "weight": 1}]);
    let rollout = json!({"weights": weights, "experiment": {"key": "exp"}});
    let rule = json!({"id": "r", "when": [], "serve": {"rollout": rollout}});
    let trial = json!({"enabled": true, "default": {"variant": "off"}, "rules": [rule]});
    let make = |key: &str, track: bool, policy: &Value| {
        state(key, &config(track).to_string(), &policy.to_string(), at)
    };
    let states = vec![
        make("plain", false, &plain),
        make("tracked", true, &plain),
        make("trial", false, &trial),
    ];
    StreamMessage::snapshot(&ConfigSnapshot::new(environment(), version(at), states).unwrap())
}

/// Lets a client have a state.
async fn connect(client: &Client, requests: &mut Requests, at: u64) -> Stream {
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, at));
    stream.send(&snapshot(at));
    client.wait_for(version(at), LONG).await.unwrap();
    stream
}

/// The next batch. Streams that the client opens anew meanwhile are refused.
async fn upload(requests: &mut Requests) -> Request {
    loop {
        let request = requests.recv().await.unwrap();
        if request.path.ends_with("/exposures") {
            return request;
        }
        request.problem(503, "not-fresh-enough", "later");
    }
}

fn events(request: &Request) -> Vec<Value> {
    assert_eq!(request.path, "/v1/environments/production/exposures");
    assert_eq!(request.headers["content-type"], "application/json");
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    body["events"].as_array().unwrap().clone()
}

/// Answers as a node does, the same for each event.
fn answer(request: Request, outcome: &str) {
    let results = events(&request);
    let results = results
        .iter()
        .map(|event| json!({"id": event["id"], "outcome": outcome}));
    let results: Vec<Value> = results.collect();
    let counts = json!({"accepted": results.len(), "duplicate": 0, "rejected": 0});
    let mut body = counts;
    body["results"] = results.into();
    request.json(200, &[], &body.to_string());
}

#[tokio::test(start_paused = true)]
async fn what_a_subject_saw_is_sent_once() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).token("pn_x".to_owned()).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    let user = Subject::new("user-42").with("country", "DE");
    for _ in 0..100 {
        assert!(client.is_enabled("plain", &user) && client.is_enabled("tracked", &user));
        assert_eq!(client.evaluate("trial", &user).variant(), Some("on"));
        assert!(client.pin().is_enabled("trial", &user));
    }
    let request = upload(&mut requests).await;
    assert_eq!(request.headers["authorization"], "Bearer pn_x");
    let mut sent = events(&request);
    let ids = sent.iter_mut().map(|event| event["id"].take().to_string());
    assert_eq!(ids.collect::<BTreeSet<_>>().len(), 2);
    let tracked = json!({"id": null, "flag": "tracked", "variant": "on", "subject_key": "user-42", "version": 5});
    let mut trial = tracked.clone();
    (trial["flag"], trial["experiment"]) = (json!("trial"), json!("exp"));
    assert_eq!(sent, [tracked, trial]);
    answer(request, "accepted");
    client.flush_exposures(LONG).await.unwrap();
    let counters = client.status().exposures;
    assert_eq!((counters.recorded, counters.sent), (2, 2));

    // After the window it is news again.
    tokio::time::sleep(pennon_client::EXPOSURE_WINDOW + Duration::from_secs(2)).await;
    client.is_enabled("tracked", &user);
    assert_eq!(client.status().exposures.recorded, 3);
}

// I10
#[tokio::test(start_paused = true)]
async fn a_retry_goes_elsewhere_with_the_same_ids() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    client.is_enabled("tracked", &Subject::new("u"));
    let first = upload(&mut requests).await;
    let (sent, node) = (events(&first), first.node.clone());
    first.problem(503, "no-quorum", "no majority");
    let second = upload(&mut requests).await;
    assert_eq!(events(&second), sent);
    assert_ne!(second.node, node);
    second.cut();
    let third = upload(&mut requests).await;
    assert_eq!(events(&third), sent);
    // This one is never answered.
    let fourth = upload(&mut requests).await;
    assert_eq!(events(&fourth), sent);
    answer(third, "accepted"); // too late
    answer(fourth, "duplicate");
    client.flush_exposures(LONG).await.unwrap();
    let counters = client.status().exposures;
    assert_eq!((counters.sent, counters.dropped), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_exposures_is_left_alone_until_the_next_stream() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let stream = connect(&client, &mut requests, 5).await;
    let see = |n: usize| client.is_enabled("tracked", &Subject::new(format!("user-{n}")));
    see(0);
    for status in [404, 405] {
        let request = upload(&mut requests).await;
        events(&request);
        request.problem(status, "not-found", "no such path");
    }
    client.flush_exposures(LONG).await.unwrap();
    see(1);
    client.flush_exposures(LONG).await.unwrap();
    let counters = client.status().exposures;
    assert_eq!((counters.recorded, counters.dropped), (1, 1));
    stream.cut();
    let _stream = connect(&client, &mut requests, 6).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    see(1);
    answer(upload(&mut requests).await, "accepted");
    client.flush_exposures(LONG).await.unwrap();
    assert_eq!(client.status().exposures.sent, 1);
}

#[tokio::test(start_paused = true)]
async fn a_flood_without_nodes_is_bounded_and_counted() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).exposure_capacity(8_192).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    let doors = |door: Door| {
        ["n1:1", "n2:2"]
            .iter()
            .for_each(|node| net.door(node, door))
    };
    doors(Door::Refuses);
    let see = |n: usize| client.is_enabled("tracked", &Subject::new(format!("user-{n}")));
    assert!((0..12_000).all(see));
    let late = client.flush_exposures(Duration::from_secs(5)).await;
    assert!(late.unwrap_err().is_timeout());
    let counters = client.status().exposures;
    assert_eq!(counters.recorded + counters.dropped, 12_000);
    assert!(
        counters.dropped > 3_000 && counters.sent == 0,
        "{counters:?}"
    );

    // What was dropped was not seen as recorded.
    doors(Door::Open);
    let (mut seen, mut sent) = (BTreeSet::new(), 0);
    while seen.len() < 12_000 {
        assert!((0..12_000).all(see));
        let request = upload(&mut requests).await;
        let events = events(&request);
        assert!(events.len() <= 1_000);
        sent += events.len();
        seen.extend(events.iter().map(|event| event["subject_key"].to_string()));
        answer(request, "accepted");
    }
    assert!(sent < 13_000, "{sent}");
}

#[tokio::test(start_paused = true)]
async fn what_is_left_is_sent_when_the_client_is_dropped() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let stream = connect(&client, &mut requests, 5).await;
    assert!((0..1_500).all(|n| client.is_enabled("tracked", &Subject::new(format!("user-{n}")))));
    let mut watch = client.status_watch();
    drop(client);
    stream.closed().await;
    while watch.next().await.is_some() {}
    for count in [1_000, 500] {
        let request = upload(&mut requests).await;
        assert_eq!(events(&request).len(), count);
        answer(request, "accepted");
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_is_told_or_nothing_is_recorded_when_that_is_asked_for() {
    for (mode, expected) in [(Exposures::Explicit, 1), (Exposures::Off, 0)] {
        let (net, mut requests) = Net::new();
        let client = builder(&net).exposures(mode).start().unwrap();
        let _stream = connect(&client, &mut requests, 5).await;
        let user = Subject::new("u");
        let plain = client.evaluate("plain", &user);
        assert!(client.is_enabled("tracked", &user) && !plain.exposure_due());
        client.record_exposure(&plain, &user);
        client.record_exposure(&plain, &user);
        assert_eq!(client.status().exposures.recorded, expected, "{mode:?}");
    }
}

fn see(client: &Client, subjects: std::ops::Range<usize>) {
    for n in subjects {
        assert!(client.is_enabled("tracked", &Subject::new(format!("user-{n}"))));
    }
}

/// Answers every upload with this outcome.
fn answer_all(mut requests: Requests, outcome: &'static str) {
    tokio::spawn(async move {
        loop {
            answer(upload(&mut requests).await, outcome);
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_never_yields_loses_nothing() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    answer_all(requests, "accepted");
    see(&client, 0..20_000);
    assert_eq!(client.flush(LONG).await.unwrap().lost, 0);
    assert_eq!(client.status().exposures.sent, 20_000);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_filling_is_emptied_without_waiting_for_the_timer() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).exposure_capacity(100).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    answer_all(requests, "accepted");
    for round in 0..50 {
        see(&client, round * 60..(round + 1) * 60);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(client.flush(LONG).await.unwrap().lost, 0);
    assert_eq!(client.status().exposures.sent, 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_flush_reports_each_loss_once() {
    for (outcome, lost) in [("accepted", 5), ("rejected", 15)] {
        let (net, mut requests) = Net::new();
        let client = builder(&net).exposure_capacity(10).start().unwrap();
        let _stream = connect(&client, &mut requests, 5).await;
        answer_all(requests, outcome);
        see(&client, 0..15);
        assert_eq!(client.flush(LONG).await.unwrap().lost, lost);
        assert_eq!(client.flush(LONG).await.unwrap().lost, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_client_goes_on_uploading_while_nodes_accept_batches() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let _stream = connect(&client, &mut requests, 5).await;
    see(&client, 0..4_000);
    drop(client);
    for _ in 0..4 {
        let request = tokio::time::timeout(LONG, upload(&mut requests)).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        answer(request.unwrap(), "accepted");
    }
}

#[test]
fn events_that_are_left_when_the_runtime_ends_are_lost() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().unwrap()
    };
    let (net, _requests) = Net::new();
    let client = runtime().block_on(async {
        let client = builder(&net).start().unwrap();
        client.track("purchase", &Subject::new("ada"), None);
        client
    });
    assert_eq!(runtime().block_on(client.flush(LONG)).unwrap().lost, 1);
}

#[tokio::test(start_paused = true)]
async fn all_flags_records_no_exposures_and_marks_no_flag_as_used() {
    let (net, mut requests) = Net::new();
    let client = builder(&net).start().unwrap();
    let user = Subject::new("ada");
    assert!(client.all_flags(&user).is_empty());
    let headers = [("content-type", MEDIA_TYPE_FRAMES), ("pennon-usage", "2")];
    let request = requests.recv().await.unwrap();
    let stream = request.stream_with(http::StatusCode::OK, &headers);
    stream.send(&hello("A", Intent::Full, 5));
    stream.send(&snapshot(5));
    client.ready(LONG).await.unwrap();

    let all = client.all_flags(&user);
    let variants = all.iter().map(|(flag, found)| (&**flag, found.variant()));
    let expected = ["plain", "tracked", "trial"].map(|flag| (flag, Some("on")));
    assert_eq!(Vec::from_iter(variants), expected);
    assert_eq!(client.status().exposures.recorded, 0);
    assert!(client.is_enabled("plain", &user));
    // The reads of all flags count as `bulk`, and may come in a report of their own.
    let mut used = Vec::new();
    while used.is_empty() {
        let request = requests.recv().await.unwrap();
        let report: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
        let counts = report["counts"].as_array().unwrap().iter();
        let reads = counts.filter(|entry| entry["result"] != "bulk");
        used.extend(reads.map(|entry| entry["flag"].clone()));
        request.json(204, &[], "");
    }
    assert_eq!(used, ["plain"]);

    client.record_exposure(&all["trial"], &user);
    assert_eq!(client.status().exposures.recorded, 1);
}
