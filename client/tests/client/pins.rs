//! A pin keeps its version, but past the staleness bound it follows kill switches.

use std::time::Duration;

use pennon_client::{Client, Exposures, Pinned, StalePolicy, Subject};
use pennon_client_core::snapshot::readable::{self, Answer};
use pennon_evaluator::wire::{Ages, Intent, SharedFrame, StreamMessage, Visibility};
use pennon_evaluator::{ConfigSnapshot, Version};
use serde_json::{Value, json};

use crate::common::net::{Net, Stream, heartbeat, hello};
use crate::common::states::{environment, state, version};
use crate::common::warnings::take_warnings;

/// The node's staleness bound is ten seconds.
const PAST_THE_BOUND_SECONDS: u64 = 12;

fn kit() -> Value {
    serde_json::from_str(include_str!("../../conformance/pins.json")).unwrap()
}

fn kit_snapshot(name: &str) -> ConfigSnapshot {
    let text = kit()[name].to_string();
    match readable::answer(text.as_bytes(), &environment()).unwrap() {
        Answer::Full(snapshot) => snapshot,
        _ => panic!("the kit has no full snapshot"),
    }
}

fn pin_warnings() -> usize {
    let kit = kit();
    let says = kit["says"].as_str().unwrap();
    let warnings = take_warnings();
    warnings.iter().filter(|text| text.contains(says)).count()
}

fn send_server_only(stream: &Stream, flags: &[&str]) {
    let mut visibility = Visibility::default();
    visibility.server_only = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let frame = SharedFrame::visibility(&visibility).unwrap();
    let ages = Ages::new(Duration::ZERO, Duration::ZERO);
    let mut bytes = frame.header(ages).to_vec();
    bytes.extend_from_slice(frame.body());
    stream.bytes(bytes);
}

/// A client at the kit's `current` snapshot, with pins from before it.
struct Scene {
    client: Client,
    stream: Stream,
    /// Made before the first snapshot.
    early: Pinned,
    /// At the kit's `pinned` snapshot.
    pinned: Pinned,
}

impl Scene {
    async fn start(policy: StalePolicy) -> Scene {
        let (net, mut requests) = Net::new();
        let builder = net.client().stale_policy(policy);
        let client = builder.exposures(Exposures::Off).start().unwrap();
        let early = client.pin();
        let stream = requests.recv().await.unwrap().stream();

        let before = kit_snapshot("pinned");
        stream.send(&hello("A", Intent::Full, before.version().get()));
        send_server_only(&stream, &[]);
        stream.send(&StreamMessage::snapshot(&before));
        client.ready(crate::DEADLINE).await.unwrap();
        let pinned = client.pin();

        let after = kit_snapshot("current");
        stream.send(&StreamMessage::snapshot(&after));
        let arrived = client.wait_for(after.version(), crate::DEADLINE).await;
        arrived.unwrap();
        take_warnings();
        Scene {
            client,
            stream,
            early,
            pinned,
        }
    }

    /// Ages the pins past the bound, while heartbeats keep the client fresh.
    async fn outlive_the_bound(&self) {
        for _ in 0..PAST_THE_BOUND_SECONDS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let next = self.client.version().unwrap().get() + 1;
            self.stream.send(&heartbeat(next));
            let next = Version::new(next).unwrap();
            self.client.wait_for(next, crate::DEADLINE).await.unwrap();
        }
        assert!(self.client.status().is_fresh());
    }
}

/// Asserts that every way of reading the pin gives this value.
fn expect_value(pinned: &Pinned, case: &Value, expected: &Value) {
    let ada = Subject::new("ada");
    let flag = case["flag"].as_str().unwrap();
    assert_eq!(&pinned.json(flag, &ada, Value::Null), expected, "{case}");
    assert_eq!(&json!(pinned.evaluate(flag, &ada))["value"], expected);
    let text = expected.as_str().unwrap_or("default");
    assert_eq!(pinned.page().str(flag, &ada, "default"), text, "{case}");
    assert_eq!(pinned.string(flag, &ada, "default"), text, "{case}");
    if let Some(found) = pinned.all_flags(&ada).get(flag) {
        assert_eq!(&json!(found)["value"], expected, "{case}");
    }
    if let Some(item) = browser_flag(pinned, flag) {
        assert_eq!(&item["value"], expected, "{case}");
    }
}

fn browser_flag(pinned: &Pinned, flag: &str) -> Option<Value> {
    let page = pinned.browser_flags(&Subject::new("ada"), None);
    let page: Value = serde_json::from_str(&page).unwrap();
    let items = page["flags"].as_array().unwrap();
    items.iter().find(|item| item["key"] == flag).cloned()
}

#[tokio::test(start_paused = true)]
async fn a_fresh_pin_keeps_every_value() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    for case in kit()["cases"].as_array().unwrap() {
        expect_value(&scene.pinned, case, &case["fresh"]);
    }
    assert_eq!(pin_warnings(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_stale_pin_reads_as_the_kit_says_and_warns_once() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    scene.outlive_the_bound().await;
    for case in kit()["cases"].as_array().unwrap() {
        expect_value(&scene.pinned, case, &case["stale"]);
        let flag = case["flag"].as_str().unwrap();
        let found = scene.pinned.evaluate(flag, &Subject::new("ada"));
        let version = match case["from"] == "current" {
            true => scene.client.version(),
            false => scene.pinned.version(),
        };
        assert_eq!(found.snapshot_version(), version, "{case}");
    }
    assert_eq!(pin_warnings(), 1);
    let pinned_version = kit_snapshot("pinned").version();
    assert_eq!(scene.pinned.version(), Some(pinned_version));
}

#[tokio::test(start_paused = true)]
async fn a_kill_switch_takes_precedence_over_the_stale_policy() {
    let scene = Scene::start(StalePolicy::ReturnDefault).await;
    scene.outlive_the_bound().await;
    assert!(!scene.pinned.bool("sale", &Subject::new("ada"), true));
}

#[tokio::test(start_paused = true)]
async fn a_pin_from_before_the_first_snapshot_follows_kill_switches() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    let ada = Subject::new("ada");
    assert!(!scene.early.bool("sale", &ada, true));
    assert!(!scene.early.bool("steady", &ada, false));
    assert_eq!(pin_warnings(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_browser_gets_no_current_value_of_a_flag_that_became_server_only() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    send_server_only(&scene.stream, &["layout"]);
    scene.outlive_the_bound().await;
    assert!(browser_flag(&scene.pinned, "sale").is_some());
    assert_eq!(browser_flag(&scene.pinned, "layout"), None);
}

#[tokio::test(start_paused = true)]
async fn a_kill_switch_outlives_the_client() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    scene.outlive_the_bound().await;
    scene.client.close().await;
    drop(scene.client);
    assert!(!scene.pinned.bool("sale", &Subject::new("ada"), true));
}

#[tokio::test(start_paused = true)]
async fn a_fresh_pin_of_an_earlier_version_allocates_nothing() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    let ada = Subject::new("ada");
    assert!(scene.pinned.is_enabled("grandchild", &ada));
    let read = || assert!(scene.pinned.is_enabled("grandchild", &ada));
    assert_eq!(allocation_counter::measure(read).count_total, 0);
}

#[tokio::test(start_paused = true)]
async fn the_flags_of_a_subject_follow_kill_switches_only_once_they_are_stale() {
    let scene = Scene::start(StalePolicy::ServeLastGood).await;
    let ada = Subject::new("ada");
    let request = scene.client.for_subject(&ada);
    assert!(request.is_enabled("steady"));

    let flag = r#"{"type":"boolean","variants":{"off":false},"off_variant":"off"}"#;
    let policy = r#"{"enabled":false,"default":{"variant":"off"}}"#;
    let next = scene.client.version().unwrap().get() + 1;
    let states = vec![state("steady", flag, policy, next)];
    let disabled = ConfigSnapshot::new(environment(), version(next), states).unwrap();
    scene.stream.send(&StreamMessage::snapshot(&disabled));
    let arrived = scene.client.wait_for(version(next), crate::DEADLINE).await;
    arrived.unwrap();
    assert!(request.is_enabled("steady"));

    scene.outlive_the_bound().await;
    assert!(!request.bool("steady", true));
    assert_eq!(pin_warnings(), 1);
}
