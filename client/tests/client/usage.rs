//! Evaluation counts: the kit's cases, the rules for reports, and the goodbye.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pennon_client::testing::TestClient;
use pennon_client::{Client, ClientBuilder, Clock, Subject};
use pennon_client_core::snapshot::readable::{self, Answer};
use pennon_evaluator::wire::{Intent, MEDIA_TYPE_FRAMES, StreamMessage};
use serde_json::{Value, json};

use crate::common::net::{Door, Net, Request, Requests, Stream, TokioClock, heartbeat, hello};
use crate::common::states::{delta_message, environment, snapshot_message, version};
use crate::common::warnings::take_warnings;

const LONG: Duration = Duration::from_secs(3_600);
/// Longer than a closing client tries.
const QUIET: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct WallClock(TokioClock);

impl Clock for WallClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn time_of_day(&self) -> Option<SystemTime> {
        Some(SystemTime::now())
    }
}

fn kit() -> Value {
    serde_json::from_str(include_str!("../../conformance/usage.json")).unwrap()
}

pub(crate) fn kit_snapshot() -> StreamMessage {
    let text = kit()["snapshot"].to_string();
    match readable::answer(text.as_bytes(), &environment()).unwrap() {
        Answer::Full(snapshot) => StreamMessage::snapshot(&snapshot),
        _ => panic!("the kit has no full snapshot"),
    }
}

fn grant(request: Request, level: &str, at: u64, snapshot: &StreamMessage) -> Stream {
    let headers = [("content-type", MEDIA_TYPE_FRAMES), ("pennon-usage", level)];
    let stream = request.stream_with(http::StatusCode::OK, &headers);
    stream.send(&hello("A", Intent::Full, at));
    stream.send(snapshot);
    stream
}

/// Connects to a node that has the kit's flags, and keeps the stream fresh.
async fn connect(builder: ClientBuilder, requests: &mut Requests, level: &str) -> Client {
    let client = builder.start().unwrap();
    let stream = grant(
        requests.recv().await.unwrap(),
        level,
        1_000,
        &kit_snapshot(),
    );
    tokio::spawn(async move {
        loop {
            stream.send(&heartbeat(1_000));
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    client.ready(LONG).await.unwrap();
    client
}

fn body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap()
}

/// Counts by flag, result and name, and optionally by the default in the code.
type Totals = BTreeMap<String, u64>;

fn add(totals: &mut Totals, counts: &Value, has_defaults: bool) {
    for entry in counts.as_array().unwrap() {
        let text = |field: &str| entry[field].as_str().unwrap_or("-");
        let mut key = format!("{} {} {}", text("flag"), text("result"), text("name"));
        if has_defaults {
            key += &format!(" {}", entry["default"]);
        }
        *totals.entry(key).or_default() += entry["count"].as_u64().unwrap();
    }
}

#[derive(Default)]
struct Received {
    counts: Totals,
    by_default: Totals,
    lost: u64,
    exposures: Vec<Value>,
    goodbyes: usize,
}

/// Drops the client, and accepts all that it sends.
async fn close(client: Client, requests: &mut Requests) -> Received {
    drop(client);
    let mut received = Received::default();
    while let Ok(Some(request)) = tokio::time::timeout(QUIET, requests.recv()).await {
        let body = body(&request);
        if request.path.ends_with("/usage") {
            assert_eq!(received.goodbyes, 0, "a report follows the goodbye");
            let counts = body.get("counts").cloned().unwrap_or(json!([]));
            add(&mut received.counts, &counts, false);
            add(&mut received.by_default, &counts, true);
            received.lost += body["lost"].as_u64().unwrap_or(0);
            received.goodbyes += usize::from(body["closing"] == true);
            request.json(204, &[], "");
            continue;
        }
        let mut results = Vec::new();
        for event in body["events"].as_array().unwrap() {
            results.push(json!({"id": event["id"], "outcome": "accepted"}));
            received.exposures.push(json!({
                "flag": event["flag"],
                "variant": event["variant"],
                "subject_key": event["subject_key"],
            }));
        }
        request.json(200, &[], &json!({"results": results}).to_string());
    }
    received
}

fn perform(client: &Client, read: &Value) {
    let flag = read["flag"].as_str().unwrap();
    let subject = Subject::from_json(
        read["key"].as_str().unwrap(),
        read["attributes"].as_object().unwrap(),
    )
    .unwrap();
    for _ in 0..read["times"].as_u64().unwrap() {
        match read["getter"].as_str().unwrap() {
            "enabled" => _ = client.is_enabled(flag, &subject),
            "boolean" => _ = client.bool(flag, &subject, read["default"] == true),
            "string" => _ = client.string(flag, &subject, ""),
            "integer" => _ = client.integer(flag, &subject, 0),
            "number" => _ = client.number(flag, &subject, 0.0),
            "json" => _ = client.json(flag, &subject, Value::Null),
            "details" => _ = client.evaluate(flag, &subject),
            "record" => client.record_exposure(&client.evaluate(flag, &subject), &subject),
            "all" => _ = client.all_flags(&subject),
            other => panic!("unknown getter {other}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reads_count_record_and_log_as_the_kit_says() {
    for case in kit()["cases"].as_array().unwrap() {
        let why = &case["why"];
        let (net, mut requests) = Net::new();
        let client = connect(net.client().clock(WallClock::default()), &mut requests, "2").await;
        take_warnings();
        for read in case["reads"].as_array().unwrap() {
            perform(&client, read);
        }
        let warnings = take_warnings();
        let logged = Vec::from_iter(warnings.iter().map(|text| text.split('"').nth(1)));
        assert_eq!(json!(logged), case["logged"], "{why}");

        let received = close(client, &mut requests).await;
        let mut expected = Totals::new();
        add(&mut expected, &case["counts"], false);
        assert_eq!(received.counts, expected, "{why}");
        assert_eq!(json!(received.exposures), case["exposures"], "{why}");
        assert_eq!((received.lost, received.goodbyes), (0, 1), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn boolean_reads_count_their_default_as_the_kit_says() {
    for case in kit()["defaults"].as_array().unwrap() {
        let (net, mut requests) = Net::new();
        let client = connect(net.client(), &mut requests, "2").await;
        take_warnings();
        for read in case["reads"].as_array().unwrap() {
            perform(&client, read);
        }
        let warnings = take_warnings();
        let logged = Vec::from_iter(warnings.iter().map(|text| text.split('"').nth(1)));
        assert_eq!(json!(logged), case["logged"], "{}", case["why"]);

        let mut expected = Totals::new();
        add(&mut expected, &case["counts"], true);
        let received = close(client, &mut requests).await;
        assert_eq!(received.by_default, expected, "{}", case["why"]);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_without_a_snapshot_and_of_stale_pins_count_their_default() {
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let ada = Subject::new("ada");
    let early = client.pin();
    client.bool("switch", &ada, true);
    let request = requests.recv().await.unwrap();
    let _stream = grant(request, "2", 1_000, &kit_snapshot());
    client.ready(LONG).await.unwrap();
    // The pin is stale, so it takes this flag from the client's snapshot.
    assert!(!early.bool("disabled", &ada, true));

    let expected = Totals::from([
        ("switch default - true".to_owned(), 1),
        ("disabled variant off true".to_owned(), 1),
    ]);
    assert_eq!(close(client, &mut requests).await.by_default, expected);
}

/// The Rust SDK does not tell a provider the caller's default.
#[cfg(feature = "openfeature")]
#[tokio::test(start_paused = true)]
async fn the_provider_counts_no_default() {
    use open_feature::provider::FeatureProvider;
    let (net, mut requests) = Net::new();
    let client = connect(net.client(), &mut requests, "2").await;
    let provider = pennon_client::openfeature::Provider::new(client.clone());
    let ada = open_feature::EvaluationContext::default().with_targeting_key("ada");
    provider.resolve_bool_value("switch", &ada).await.unwrap();
    drop(provider);
    let expected = Totals::from([("switch variant on null".to_owned(), 1)]);
    assert_eq!(close(client, &mut requests).await.by_default, expected);
}

#[cfg(feature = "openfeature")]
#[tokio::test(start_paused = true)]
async fn the_provider_sets_the_metadata_of_the_kit_and_exposes_no_type_mismatch() {
    use open_feature::provider::FeatureProvider;
    let (net, mut requests) = Net::new();
    let client = connect(net.client(), &mut requests, "2").await;
    let provider = pennon_client::openfeature::Provider::new(client.clone());
    let ada = open_feature::EvaluationContext::default().with_targeting_key("ada");
    assert!(provider.resolve_bool_value("layout", &ada).await.is_err());
    assert_eq!(client.status().exposures.recorded, 0);
    for case in kit()["provider"].as_array().unwrap() {
        let flag = case["flag"].as_str().unwrap();
        let metadata = match case["getter"] == "string" {
            true => {
                provider
                    .resolve_string_value(flag, &ada)
                    .await
                    .unwrap()
                    .flag_metadata
            }
            false => {
                provider
                    .resolve_bool_value(flag, &ada)
                    .await
                    .unwrap()
                    .flag_metadata
            }
        };
        let metadata = metadata.unwrap().values;
        for (name, value) in case["metadata"].as_object().unwrap() {
            assert_eq!(metadata[name], value.as_str().unwrap().into(), "{flag}");
        }
    }
}

#[test]
fn a_getter_of_the_wrong_type_records_no_exposure() {
    let flags = TestClient::new().set("layout", "grid").track("layout");
    assert!(!flags.is_enabled("layout", &Subject::new("ada")));
    assert_eq!(
        flags.value::<Vec<u8>>("layout", &Subject::new("bob"), vec![1]),
        [1]
    );
    assert_eq!(flags.exposures(), []);
}

#[test]
fn warnings_about_flags_are_bounded() {
    let flags = TestClient::new();
    take_warnings();
    for n in 0..5_000 {
        flags.is_enabled(&format!("flag-{n}"), &Subject::new("ada"));
    }
    let warnings = take_warnings();
    assert_eq!(warnings.len(), 257);
    assert!(warnings[256].contains("suppressed"));
}

#[tokio::test(start_paused = true)]
async fn counts_are_exact_across_threads_deltas_snapshots_and_pins() {
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let ada = Subject::new("ada");
    assert!(!client.is_enabled("dark", &ada));
    let stream = grant(
        requests.recv().await.unwrap(),
        "2",
        5,
        &snapshot_message(0, 5),
    );
    client.ready(LONG).await.unwrap();
    let pinned = client.pin();
    let readers = Vec::from_iter((0..20).map(|_| {
        let (client, ada) = (client.clone(), ada.clone());
        std::thread::spawn(move || (0..5_000).all(|_| client.is_enabled("dark", &ada)))
    }));
    stream.send(&delta_message(0, 5, 7));
    client.wait_for(version(7), LONG).await.unwrap();
    stream.send(&snapshot_message(0, 11));
    client.wait_for(version(11), LONG).await.unwrap();
    assert!(readers.into_iter().all(|reader| reader.join().unwrap()));
    assert!(pinned.is_enabled("dark", &ada));

    let counts = close(client, &mut requests).await.counts;
    assert_eq!(counts["dark default -"], 1, "before the first snapshot");
    assert_eq!(counts.values().sum::<u64>(), 100_002);
}

#[tokio::test(start_paused = true)]
async fn reads_of_too_many_unknown_keys_are_a_stated_gap() {
    let (net, mut requests) = Net::new();
    let client = connect(net.client(), &mut requests, "2").await;
    for n in 0..5_000 {
        client.is_enabled(&format!("{n}{}", "é".repeat(100)), &Subject::new("ada"));
    }
    let received = close(client, &mut requests).await;
    assert_eq!((received.counts.len(), received.lost), (100, 4_900));
    assert!(received.counts.keys().all(|key| key.find(' ') <= Some(128)));
}

#[tokio::test(start_paused = true)]
async fn a_report_is_repeated_only_if_the_node_counted_nothing() {
    type Respond = fn(Request);
    let outcomes: [(&str, Respond, bool); 6] = [
        ("429", |request| request.json(429, &[], ""), true),
        ("401", |request| request.json(401, &[], ""), true),
        (
            "a node's 503",
            |request| request.problem(503, "no-quorum", ""),
            true,
        ),
        (
            "a proxy's 503",
            |request| request.json(503, &[], "busy"),
            false,
        ),
        ("502", |request| request.json(502, &[], ""), false),
        ("a timeout", std::mem::forget, false),
    ];
    for (why, respond, is_repeated) in outcomes {
        let (net, mut requests) = Net::new();
        let client = connect(net.client(), &mut requests, "2").await;
        client.is_enabled("by-email", &Subject::new("ada"));
        respond(requests.recv().await.unwrap());
        let next = body(&requests.recv().await.unwrap());
        let count = u64::from(is_repeated);
        let expected = json!([
            {"flag": "by-email", "result": "variant", "name": "off", "default": false, "count": count},
            {"flag": "by-email", "result": "missing_attribute", "name": "email", "count": count},
        ]);
        assert_eq!(next["counts"], expected, "{why}");
        assert_eq!(next["lost"], 1 - count, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_keeps_no_counts_yet_gets_them_too() {
    let (net, mut requests) = Net::new();
    let client = connect(net.client(), &mut requests, "1").await;
    client.is_enabled("switch", &Subject::new("ada"));
    let received = close(client, &mut requests).await;
    assert_eq!(received.counts["switch variant on"], 1);
    assert_eq!((received.lost, received.goodbyes), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn the_goodbye_goes_to_another_node_if_necessary() {
    for door in [Door::Refuses, Door::Hangs] {
        let (net, mut requests) = Net::new();
        net.door("n2:2", Door::Refuses);
        let builder = Client::builder(["http://n1:1", "http://n2:2"]).environment("production");
        let builder = builder.connector(net.clone()).clock(TokioClock::default());
        let client = connect(builder, &mut requests, "2").await;
        net.door("n1:1", door);
        net.door("n2:2", Door::Open);
        client.is_enabled("switch", &Subject::new("ada"));
        let received = close(client, &mut requests).await;
        assert_eq!(received.counts["switch variant on"], 1, "{door:?}");
        assert_eq!((received.lost, received.goodbyes), (0, 1), "{door:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn turning_stale_and_recovering_are_logged_once() {
    let (net, mut requests) = Net::new();
    take_warnings();
    let client = net.client().start().unwrap();
    let snapshot = snapshot_message(0, 5);
    let stream = grant(requests.recv().await.unwrap(), "2", 5, &snapshot);
    client.ready(LONG).await.unwrap();
    net.door("n1:1", Door::Refuses);
    stream.cut();
    tokio::time::sleep(Duration::from_secs(60)).await;
    net.door("n1:1", Door::Open);
    let _stream = loop {
        let request = requests.recv().await.unwrap();
        if request.path.ends_with("/stream") {
            break grant(request, "2", 6, &snapshot_message(0, 6));
        }
    };
    client.fresh(LONG).await.unwrap();
    let mut warnings = take_warnings();
    warnings.retain(|text| !text.starts_with("reconnecting"));
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("are stale") && warnings[1].contains("fresh again"));
}

#[tokio::test(start_paused = true)]
async fn streams_and_reports_name_the_language_service_and_host() {
    let (net, mut requests) = Net::new();
    let builder = net.client().service("caisse é").host("h".repeat(200));
    let builder = builder.service_version("2.4.1+7");
    let client = builder.start().unwrap();
    let check = |request: &Request| {
        let header = |name: &str| request.headers[name].to_str().unwrap();
        assert_eq!(header("pennon-usage"), "2");
        assert_eq!(
            header("user-agent"),
            concat!("pennon-rust/", env!("CARGO_PKG_VERSION"))
        );
        assert_eq!(header("pennon-service"), "caisse%20%C3%A9");
        assert_eq!(header("pennon-service-version"), "2.4.1%2B7");
        assert_eq!(header("pennon-host"), "h".repeat(128));
        header("pennon-client-instance").to_owned()
    };
    let request = requests.recv().await.unwrap();
    let instance = check(&request);
    let _stream = grant(request, "2", 5, &snapshot_message(0, 5));
    client.ready(LONG).await.unwrap();
    drop(client);
    assert_eq!(check(&requests.recv().await.unwrap()), instance);
}

#[tokio::test(start_paused = true)]
async fn new_results_are_reported_early_and_all_counts_every_minute() {
    let (net, mut requests) = Net::new();
    let client = connect(net.client(), &mut requests, "2").await;
    let start = tokio::time::Instant::now();
    let mut times = Vec::new();
    for _ in 0..3 {
        client.is_enabled("switch", &Subject::new("ada"));
        requests.recv().await.unwrap().json(204, &[], "");
        times.push(start.elapsed().as_secs());
    }
    assert!(times[0] <= 2 && (60..70).contains(&times[1]), "{times:?}");
    assert!((60..62).contains(&(times[2] - times[1])), "{times:?}");
}

#[tokio::test(start_paused = true)]
async fn only_an_on_demand_client_sends_the_header() {
    for is_on_demand in [false, true] {
        let (net, mut requests) = Net::new();
        let client = net.client().on_demand(is_on_demand).start().unwrap();
        let is_marked = |request: &Request| {
            request
                .headers
                .get("pennon-on-demand")
                .is_some_and(|value| value == "1")
        };
        let request = requests.recv().await.unwrap();
        assert_eq!(is_marked(&request), is_on_demand);
        let _stream = grant(request, "2", 5, &snapshot_message(0, 5));
        client.ready(LONG).await.unwrap();
        drop(client);
        assert_eq!(is_marked(&requests.recv().await.unwrap()), is_on_demand);
    }
}

#[tokio::test(start_paused = true)]
async fn an_on_demand_flush_waits_for_one_attempt_to_report_all_counts() {
    let (net, mut requests) = Net::new();
    let client = connect(net.client().on_demand(true), &mut requests, "2").await;
    let latency = Duration::from_millis(100);
    for (status, count) in [(204, 1), (429, 1), (204, 2)] {
        client.is_enabled("switch", &Subject::new("ada"));
        let start = tokio::time::Instant::now();
        let flush = async {
            assert_eq!(client.flush(LONG).await.unwrap().lost, 0);
            assert_eq!(start.elapsed(), latency);
        };
        let node = async {
            let report = requests.recv().await.unwrap();
            assert_eq!(body(&report)["counts"][0]["count"], count);
            tokio::time::sleep(latency).await;
            report.json(status, &[], "");
        };
        tokio::join!(flush, node);
    }
}
