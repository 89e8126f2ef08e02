//! Deciding a flag allocates nothing.
//!
//! What must hold: from the second evaluation on a thread on, no path of an evaluation allocates:
//! decided, not found, stale, by default, owned or pinned, with an exposure that was recorded before.
//! (The first one makes the thread known to
//! the cell that holds the state.)

use std::time::Duration;

use crate::common::net::{HandClock, Net, hello};
use crate::common::states::{environment, snapshot_message, state, version};
use pennon_client::{Client, StalePolicy, Subject};
use pennon_evaluator::ConfigSnapshot;
use pennon_evaluator::wire::{Intent, StreamMessage};

fn read_everything(client: &Client, subject: &Subject) -> usize {
    let mut seen = 0;
    for flag in ["at", "dark", "odd", "nobody"] {
        seen += usize::from(client.is_enabled(flag, subject));
        seen += usize::from(client.bool(flag, subject, true));
        seen += usize::from(client.number(flag, subject, 0.0) > 0.0);
        seen += usize::from(client.integer(flag, subject, 0) > 0);
        let evaluation = client.evaluate(flag, subject);
        seen += evaluation.variant().map_or(0, str::len);
        seen += evaluation.rule_id().map_or(0, str::len);
        seen += evaluation.value().map_or(0, |value| value.as_json().len());
        seen += evaluation.reason().as_str().len();
        seen += usize::from(evaluation.age().is_some());
        seen += usize::from(client.for_subject(subject).bool(flag, true));
        let page = client.pin();
        seen += page.evaluate(flag, subject).variant().map_or(0, str::len);
    }
    seen + usize::from(client.version().is_some())
}

/// A client whose flags are all on. A test client would allocate, because it lists its reads.
pub(crate) async fn connect(flags: &[&str], track: bool) -> Client {
    let config = format!(
        r#"{{"type":"boolean","variants":{{"on":true}},"off_variant":"on","track":{track}}}"#
    );
    let policy = r#"{"enabled":true,"default":{"variant":"on"}}"#;
    let states = flags.iter().map(|flag| state(flag, &config, policy, 1));
    let snapshot = ConfigSnapshot::new(environment(), version(1), states.collect()).unwrap();
    let (net, mut requests) = Net::new();
    let client = net.client().start().unwrap();
    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 1));
    stream.send(&StreamMessage::snapshot(&snapshot));
    client.ready(crate::DEADLINE).await.unwrap();
    client
}

#[tokio::test(start_paused = true)]
async fn an_exposure_allocates_the_first_time_only() {
    let flags = connect(&["dark"], true).await;
    let subject = Subject::new("user-42");
    let count = || {
        let counted = allocation_counter::measure(|| {
            std::hint::black_box(read_everything(&flags, &subject));
        });
        counted.count_total
    };
    assert!(count() > 0);
    assert_eq!((count(), flags.status().exposures.recorded), (0, 1));
    // Nor does one that finds no room.
    let full = (0..33_000).map(|n| Subject::new(format!("{n:1000}")));
    full.for_each(|other| assert!(flags.is_enabled("dark", &other)));
    assert!(flags.status().exposures.dropped > 0);
    let subject = Subject::new("one more");
    let counted = allocation_counter::measure(|| {
        std::hint::black_box(flags.is_enabled("dark", &subject));
    });
    assert_eq!(counted.count_total, 0);
}

#[tokio::test]
async fn an_evaluation_allocates_nothing() {
    let (net, mut requests) = Net::new();
    let clock = HandClock::default();
    let client = Client::builder(["http://n1:1"])
        .environment("production")
        .connector(net)
        .clock(clock.clone())
        .stale_policy(StalePolicy::ServeLastGood)
        .start()
        .unwrap();
    let subject = Subject::new("user-42").with("country", "DE");
    let count = |client: &Client| {
        allocation_counter::measure(|| {
            std::hint::black_box(read_everything(client, &subject));
        })
    };
    read_everything(&client, &subject);
    assert_eq!(count(&client).count_total, 0, "not ready");

    let stream = requests.recv().await.unwrap().stream();
    stream.send(&hello("A", Intent::Full, 5));
    stream.send(&snapshot_message(0, 5));
    client.ready(Duration::from_secs(30)).await.unwrap();
    let fresh = read_everything(&client, &subject);
    assert!(fresh > 50, "{fresh}");
    assert_eq!(count(&client).count_total, 0, "fresh");

    clock.pass(Duration::from_secs(60));
    assert!(read_everything(&client, &subject) < fresh);
    assert_eq!(count(&client).count_total, 0, "stale");
    // The counter does count.
    let string = allocation_counter::measure(|| {
        std::hint::black_box(client.json("at", &subject, serde_json::json!({"a": 1})));
    });
    assert!(string.count_total > 0);
}

#[tokio::test(start_paused = true)]
async fn the_first_read_of_a_known_flag_allocates_nothing() {
    let flags = connect(&["first", "a-flag-with-a-key-that-is-long"], false).await;
    let subject = Subject::new("user-42");
    assert!(flags.is_enabled("first", &subject));
    let counted = allocation_counter::measure(|| {
        std::hint::black_box(flags.is_enabled("a-flag-with-a-key-that-is-long", &subject));
    });
    assert_eq!(counted.count_total, 0);
}
