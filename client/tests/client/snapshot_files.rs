//! The test client with the real rules of a snapshot file, and its list of reads.

use std::time::{Duration, SystemTime};

use pennon_client::testing::TestClient;
use pennon_client::{Freshness, Subject};
use pennon_client_core::cache::{self, Identity};
use pennon_client_core::testing::State;
use serde_json::{Value, json};

use crate::common::states::environment;

/// The snapshot of the kit, as `jq` would save it.
fn file() -> String {
    let kit: Value = serde_json::from_str(include_str!("../../conformance/usage.json")).unwrap();
    serde_json::to_string_pretty(&kit["snapshot"]).unwrap()
}

fn load() -> TestClient {
    TestClient::from_snapshot(file()).unwrap()
}

fn ada() -> Subject {
    Subject::new("ada")
}

#[test]
fn the_rules_of_the_file_apply_and_are_fresh() {
    let flags = load();
    assert!(flags.is_enabled("by-email", &ada().with("age", 30)));
    assert!(!flags.is_enabled("by-email", &ada().with("age", 3)));
    assert!(flags.is_enabled("in-segment", &ada()));
    assert!(flags.is_enabled("launched", &ada()), "a rule tests $now");
    let found = flags.evaluate("switch", &ada());
    assert_eq!(found.freshness(), Freshness::Fresh);
    assert_eq!(found.snapshot_version().unwrap().get(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn it_closes_without_waiting() {
    let flags = load();
    assert!(flags.is_enabled("child", &ada()));
    let start = tokio::time::Instant::now();
    flags.close().await;
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(flags.exposures()[0].experiment.as_deref(), Some("layouts"));
}

#[test]
fn a_file_loads_however_it_was_saved() {
    let windows = format!("\u{feff}{}\r\n", file().replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    let state = State::from_snapshot(file().as_bytes()).unwrap();
    let identity = Identity {
        environment: environment(),
        application: Some("shop".to_owned()),
    };
    let held = state.hold(state.load().unwrap());
    let cache = cache::encode(&held, &identity, SystemTime::now()).unwrap();
    for bytes in [windows.into_bytes(), utf16, cache] {
        let flags = TestClient::from_snapshot(bytes).unwrap();
        assert!(flags.is_enabled("switch", &ada()));
    }
}

#[test]
fn the_error_for_another_file_names_the_cause() {
    let edited = file().replacen("@example.com", "@example.org", 1);
    let cases: [(&[u8], &str); 5] = [
        (b"", "no JSON object"),
        (b"{\0}\0", "save it as UTF-8"),
        (
            br#"{"status":401,"detail":"no token"}"#,
            "an error response: no token",
        ),
        (br#"{"flags":[]}"#, r#"field "environment""#),
        (
            edited.as_bytes(),
            "does not match the state that the cluster compiled",
        ),
    ];
    for (bytes, cause) in cases {
        let error = TestClient::from_snapshot(bytes).unwrap_err();
        assert!(error.is_settings());
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn a_value_from_code_replaces_only_its_flag() {
    let flags = load().set("switch", false).set("extra", 7);
    assert!(!flags.bool("switch", &ada(), true));
    assert_eq!(flags.integer("extra", &ada(), 0), 7);
    assert_eq!(flags.integer("rows", &ada(), 0), 10);
}

#[test]
fn a_flag_of_the_file_follows_a_prerequisite_that_is_set_from_code() {
    let flags = load();
    for (layout, expected) in [("list", false), ("grid", true), ("new", false)] {
        flags.set("layout", layout);
        assert_eq!(flags.is_enabled("child", &ada()), expected, "{layout}");
    }
    flags.set_for("ada", "layout", "grid");
    flags.set_for("bob", "layout", "grid");
    assert!(flags.is_enabled("child", &ada()));
    assert!(!flags.is_enabled("child", &Subject::new("eve")));
}

#[test]
fn a_flag_of_the_file_can_be_removed_and_set_again() {
    let flags = load().remove("layout");
    assert_eq!(flags.string("layout", &ada(), "none"), "none");
    assert!(!flags.is_enabled("child", &ada()));
    flags.set("layout", "grid");
    assert!(flags.is_enabled("child", &ada()));
}

#[test]
fn each_read_of_one_flag_is_listed_with_its_attributes() {
    let flags = load();
    let user = ada()
        .with("age", 30)
        .with("id", u64::MAX)
        .with("ratio", 0.5)
        .with("roles", ["admin"]);
    flags.is_enabled("child", &user);
    flags.all_flags(&user);
    flags.pin().evaluate("misspelled", &ada());
    flags.for_subject(&Subject::new("bob")).integer("rows", 0);
    let attributes = json!({"age": 30, "id": u64::MAX, "ratio": 0.5, "roles": ["admin"]});
    let expected = json!([
        {"flag": "child", "subject_key": "ada", "attributes": attributes},
        {"flag": "misspelled", "subject_key": "ada", "attributes": {}},
        {"flag": "rows", "subject_key": "bob", "attributes": {}},
    ]);
    assert_eq!(json!(flags.reads()), expected);
}

#[test]
fn only_the_latest_reads_are_kept() {
    let flags = TestClient::new();
    for n in 0..10_001 {
        flags.is_enabled("switch", &Subject::new(n.to_string()));
    }
    let reads = flags.reads();
    assert_eq!((reads.len(), reads[0].subject_key.as_str()), (10_000, "1"));
}
