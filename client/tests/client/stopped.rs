//! A stale read warns once and names the likely cause, unless the background task has reported the staleness.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pennon_client::{Client, ClientBuilder, Exposures, Page, StalePolicy, Subject};
use pennon_evaluator::Freshness;
use pennon_evaluator::wire::Intent;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::common::net::{HandClock, Net, hello};
use crate::common::warnings::take_warnings;
use crate::usage::kit_snapshot;

const PAST_THE_BOUND: Duration = Duration::from_secs(60);
const TASK_IS_LATE: &str = "background task has not run";

/// A node on loopback with the kit's flags. It has its own runtime, so that it outlives the client's.
struct Node {
    runtime: Runtime,
    url: String,
    clock: HandClock,
    events: Arc<AtomicUsize>,
}

impl Node {
    fn start() -> Node {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
        let listener = listener.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (net, mut requests) = Net::new();
        runtime.spawn(async move {
            while let Ok((io, _)) = listener.accept().await {
                net.serve("n1", io);
            }
        });
        let events = Arc::new(AtomicUsize::new(0));
        let received = Arc::clone(&events);
        runtime.spawn(async move {
            let mut streams = Vec::new();
            while let Some(request) = requests.recv().await {
                if request.path.ends_with("/stream") {
                    let stream = request.stream();
                    stream.send(&hello("A", Intent::Full, 1_000));
                    stream.send(&kit_snapshot());
                    streams.push(stream);
                    continue;
                }
                let body: Value = serde_json::from_slice(&request.body).unwrap();
                let events = body["events"].as_array().unwrap();
                received.fetch_add(events.len(), Ordering::SeqCst);
                let accept = |event: &Value| json!({"id": event["id"], "outcome": "accepted"});
                let results = Vec::from_iter(events.iter().map(accept));
                request.json(200, &[], &json!({"results": results}).to_string());
            }
        });
        Node {
            runtime,
            url,
            clock: HandClock::default(),
            events,
        }
    }

    fn client(&self) -> ClientBuilder {
        Client::builder([&self.url])
            .environment("production")
            .clock(self.clock.clone())
            .connect_deadline(crate::DEADLINE)
    }

    /// Asserts that `read` is silent while it is fresh, and then warns once.
    fn expect_one_warning(&self, cause: &str, read: impl Fn(&str, &Subject) -> bool) {
        let ada = Subject::new("ada");
        take_warnings();
        assert!(read("split", &ada));
        assert_eq!(take_warnings(), [""; 0]);

        self.clock.pass(PAST_THE_BOUND);
        for _ in 0..3 {
            assert!(read("split", &ada));
        }
        let warnings = take_warnings();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains(cause), "{warnings:?}");
    }
}

fn perform(client: &Client, page: Page<'_>, case: &Value) {
    let flag = case["flag"].as_str().unwrap();
    let ada = Subject::new("ada");
    match case["getter"].as_str().unwrap() {
        "boolean" => _ = page.is_enabled(flag, &ada),
        "string" => _ = page.str(flag, &ada, ""),
        "integer" => _ = page.integer(flag, &ada, 0),
        "number" => _ = page.number(flag, &ada, 0.0),
        "json" => _ = page.value(flag, &ada, Value::Null),
        "details" => _ = client.evaluate(flag, &ada),
        "record" => client.record_exposure(&page.evaluate(flag, &ada), &ada),
        "all" => _ = client.all_flags(&ada),
        "browser" => _ = page.browser_flags(&ada, None),
        other => panic!("unknown getter {other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn reads_warn_as_the_kit_says() {
    let kit: Value = serde_json::from_str(include_str!("../../conformance/stopped.json")).unwrap();
    for case in kit["cases"].as_array().unwrap() {
        let (net, mut requests) = Net::new();
        let clock = HandClock::default();
        let policy = match case["stale_policy"] == "return-default" {
            true => StalePolicy::ReturnDefault,
            false => StalePolicy::ServeLastGood,
        };
        let builder = net.client().clock(clock.clone()).stale_policy(policy);
        let client = builder.exposures(Exposures::Off).start().unwrap();
        let stream = requests.recv().await.unwrap().stream();
        if case["snapshot"] != "none" {
            stream.send(&hello("A", Intent::Full, 1_000));
            stream.send(&kit_snapshot());
            client.ready(crate::DEADLINE).await.unwrap();
        }
        let pinned = client.pin();
        if case["closed"] == true {
            client.close().await;
        }
        if case["snapshot"] == "stale" {
            clock.pass(PAST_THE_BOUND);
            // A running task wakes up, and reports the staleness.
            tokio::time::sleep(PAST_THE_BOUND).await;
        }

        take_warnings();
        let mut warnings = Vec::new();
        for _ in 0..3 {
            match case["pinned"] == true {
                true => perform(&client, pinned.page(), case),
                false => client.read(|page| perform(&client, page, case)),
            }
            warnings.extend(take_warnings());
            let says = |text: &str, part: &str| text.contains(kit[part].as_str().unwrap());
            let (stopped, others): (Vec<&String>, Vec<&String>) = warnings
                .iter()
                .partition(|text| says(text, "says") && says(text, "cause"));
            let logged = Vec::from_iter(others.iter().map(|text| text.split('"').nth(1)));
            assert_eq!(json!(stopped.len()), case["warnings"], "{case}");
            assert_eq!(json!(logged), case["logged"], "{case}");
        }
    }
}

#[test]
fn a_closed_client_warns_once_for_all_clones() {
    let node = Node::start();
    let client = node.runtime.block_on(node.client().connect()).unwrap();
    node.runtime.block_on(client.close());
    node.expect_one_warning("was closed", |flag, ada| {
        client.clone().is_enabled(flag, ada)
    });
}

#[test]
fn a_client_whose_runtime_has_ended_warns() {
    let node = Node::start();
    let client = Runtime::new().unwrap().block_on(node.client().connect());
    let client = client.unwrap();
    node.expect_one_warning("Tokio runtime", |flag, ada| client.is_enabled(flag, ada));
}

#[test]
fn a_client_whose_runtime_is_not_driven_warns() {
    let node = Node::start();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let client = runtime.block_on(node.client().connect()).unwrap();
    node.expect_one_warning(TASK_IS_LATE, |flag, ada| client.is_enabled(flag, ada));
}

#[test]
fn a_read_leaves_the_task_a_moment_to_report() {
    let node = Node::start();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let client = runtime.block_on(node.client().connect()).unwrap();
    node.clock.pass(Duration::from_millis(10_500));
    take_warnings();
    let found = client.evaluate("split", &Subject::new("ada"));
    assert_eq!(found.freshness(), Freshness::Stale);
    assert_eq!(take_warnings(), [""; 0]);
}

#[test]
fn a_pin_of_a_dropped_client_warns() {
    let node = Node::start();
    let pinned = node
        .runtime
        .block_on(node.client().connect())
        .unwrap()
        .pin();
    node.expect_one_warning("was dropped", |flag, ada| pinned.is_enabled(flag, ada));
}

#[test]
fn a_clone_of_a_dropped_blocking_client_warns() {
    let node = Node::start();
    let clone: Client = node.client().connect_blocking().unwrap().clone();
    node.expect_one_warning("BlockingClient was dropped", |flag, ada| {
        clone.is_enabled(flag, ada)
    });
}

#[test]
fn a_blocking_client_that_was_closed_and_then_dropped_names_the_close() {
    let node = Node::start();
    let blocking = node.client().connect_blocking().unwrap();
    let clone: Client = blocking.clone();
    blocking.close();
    drop(blocking);
    node.expect_one_warning("was closed", |flag, ada| clone.is_enabled(flag, ada));
}

#[test]
fn closing_a_clone_sends_the_events_and_stops_the_blocking_client() {
    let node = Node::start();
    let blocking = node.client().connect_blocking().unwrap();
    let clone: Client = blocking.clone();
    for key in ["ada", "bob", "cy"] {
        clone.track("purchase", &Subject::new(key), None);
    }
    node.runtime.block_on(clone.close());
    assert_eq!(node.events.load(Ordering::SeqCst), 3);
    assert!(!blocking.status().is_connected());
    node.expect_one_warning("was closed", |flag, ada| blocking.is_enabled(flag, ada));
}

#[test]
fn dropping_a_blocking_client_sends_the_events_of_its_clones() {
    let node = Node::start();
    let blocking = node.client().connect_blocking().unwrap();
    let clone: Client = blocking.clone();
    clone.track("purchase", &Subject::new("ada"), None);
    drop(blocking);
    // The drop waits for only two seconds, which a busy machine can exceed.
    let flushed = node.runtime.block_on(clone.flush(crate::DEADLINE));
    assert_eq!(flushed.unwrap().lost, 0);
    assert_eq!(node.events.load(Ordering::SeqCst), 1);
}

#[test]
fn dropping_a_clone_stops_nothing() {
    let node = Node::start();
    let blocking = node.client().connect_blocking().unwrap();
    drop(Client::clone(&blocking));
    node.clock.pass(PAST_THE_BOUND);
    take_warnings();
    blocking.is_enabled("switch", &Subject::new("ada"));
    // The task's timer does not follow this clock, so the read may find that the task is late.
    let mut warnings = take_warnings();
    warnings.retain(|text| !text.contains(TASK_IS_LATE));
    assert_eq!(warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_warnings_about_flags_does_not_hide_it() {
    let flags = crate::no_allocation::connect(&["dark"], false).await;
    let ada = Subject::new("ada");
    for n in 0..300 {
        flags.is_enabled(&format!("typo-{n}"), &ada);
    }
    flags.close().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    take_warnings();
    flags.is_enabled("dark", &ada);
    assert_eq!(take_warnings().len(), 1);

    let later = allocation_counter::measure(|| assert!(flags.is_enabled("dark", &ada)));
    assert_eq!(later.count_total, 0);
}

#[cfg(feature = "openfeature")]
#[tokio::test]
async fn a_provider_of_a_closed_client_warns() {
    use open_feature::provider::FeatureProvider;
    use pennon_client::testing::TestClient;

    let flags = TestClient::new().set("dark", true).set_stale(true);
    let provider = pennon_client::openfeature::Provider::new(flags.client());
    provider.client().close().await;
    take_warnings();
    let context = open_feature::EvaluationContext::default();
    for _ in 0..2 {
        let found = provider.resolve_bool_value("dark", &context).await;
        assert!(found.unwrap().value);
    }
    assert_eq!(take_warnings().len(), 1);
}
