//! The contents of exposures, the experiments of prerequisites, and state format 3.

use pennon_evaluator::document::{Document, Policy};
use pennon_evaluator::{Extended, Reason, Snapshot, Subject};
use serde_json::{Value, json};

use crate::common::{World, serving, switch};

/// A policy with one experiment, in which everyone gets `on`. `more` has further fields of its rollout.
fn experiment(more: &Value) -> Value {
    let weights = json!([{"variant": "on", "weight": 1}]);
    let mut rollout = json!({"weights": weights, "experiment": {"key": "x"}});
    for (name, value) in more.as_object().unwrap() {
        rollout[name] = value.clone();
    }
    let rules = json!([{"when": [], "serve": {"rollout": rollout}}]);
    json!({"enabled": true, "rules": rules, "default": {"variant": "off"}})
}

fn with_breakdowns(names: &Value) -> Value {
    experiment(&json!({"experiment": {"key": "x", "breakdowns": names}}))
}

fn world(policy: Value) -> World {
    World::default().with_flag("f", 1, switch(), policy)
}

fn subject(attributes: &Value) -> Subject {
    Subject::from_json("u", attributes.as_object().unwrap()).unwrap()
}

#[test]
fn the_unit_is_the_text_that_was_hashed() {
    let by = |names: Value| json!({"bucket_by": names});
    let longest = "x".repeat(1_024);
    for (rollout, attributes, unit) in [
        (json!({}), json!({"org": "acme"}), None),
        (json!({"algorithm": "unleash"}), json!({}), None),
        (by(json!("org")), json!({"org": "acme"}), Some("acme")),
        (by(json!("org")), json!({"org": 7.0}), Some("7")),
        (
            by(json!("org")),
            json!({"org": u64::MAX}),
            Some("18446744073709551615"),
        ),
        (by(json!("org")), json!({"org": longest}), Some(&*longest)),
        (by(json!("targetingKey")), json!({}), Some("u")),
        (
            by(json!(["org", "team"])),
            json!({"org": "", "team": 3}),
            Some("3"),
        ),
        (by(json!(["org", "subject_key"])), json!({}), Some("u")),
        (
            json!({"bucket_by": "org", "algorithm": "unleash"}),
            json!({"org": ""}),
            // The XXH3-128 hash of no input, from the test vectors of xxHash.
            Some("xxh3:99aa06d3014798d86001c324468d497f"),
        ),
    ] {
        let (snapshot, subject) = (world(experiment(&rollout)).load(), subject(&attributes));
        let exposure = snapshot
            .exposure(snapshot.decide("f", &subject), &subject)
            .unwrap();
        let found = (exposure.experiment, exposure.unit.as_deref());
        assert_eq!(found, (Some("x"), unit), "{rollout} {attributes}");
    }
}

#[test]
fn long_units_are_hashed_whole() {
    let snapshot = world(experiment(&json!({"bucket_by": "org"}))).load();
    let units = ["a", "b"].map(|last| {
        let subject = Subject::new("u").with("org", "x".repeat(1_024) + last);
        let exposure = snapshot.exposure(snapshot.decide("f", &subject), &subject);
        exposure.unwrap().unit.unwrap()
    });
    assert_ne!(units[0], units[1]);
    assert_eq!(units.map(|unit| unit.len()), [37, 37]);
}

#[test]
fn attributes_become_short_texts() {
    let snapshot = world(with_breakdowns(&json!(["a"]))).load();
    for (value, expected) in [
        (json!("DE"), json!({"a": "DE"})),
        (json!(""), json!({"a": ""})),
        (json!(3.0), json!({"a": "3"})),
        (json!(-0.25), json!({"a": "-0.25"})),
        (json!(u64::MAX), json!({"a": "18446744073709551615"})),
        (json!(false), json!({"a": "false"})),
        (json!("€".repeat(22)), json!({"a": "€".repeat(21)})),
        (json!(["DE"]), json!({})),
        (json!(null), json!({})),
    ] {
        let subject = subject(&json!({"a": value, "email": "ada@example.com"}));
        let exposure = snapshot.exposure(snapshot.decide("f", &subject), &subject);
        assert_eq!(json!(exposure.unwrap().attributes), expected);
    }
}

#[test]
fn invalid_breakdowns_are_refused() {
    for (names, place) in [
        (json!([]), ""),
        (json!(null), ""),
        (json!("country"), ""),
        (json!(["a", "b", "c", "d"]), ""),
        (json!(["a", 1]), "/1"),
        (json!(["a", "a"]), "/1"),
        (json!([""]), "/0"),
        (json!(["subject_key"]), "/0"),
    ] {
        let faults = Policy::from_json(&with_breakdowns(&names)).unwrap_err();
        let expected = format!("/rules/0/serve/rollout/experiment/breakdowns{place}");
        assert_eq!(faults[0].pointer, expected, "{names}");
    }
}

#[test]
fn a_document_writes_breakdowns_into_the_experiment() {
    let plain = experiment(&json!({}));
    let declared = with_breakdowns(&json!(["country", "platform"]));
    let mut policy = Policy::from_json(&declared).unwrap();
    assert_eq!(policy.rules[0].breakdowns(), ["country", "platform"]);
    assert_eq!(policy.to_json(), declared);
    policy.rules[0].set_breakdowns(Vec::new());
    assert_eq!(policy.to_json_like(&declared), plain);
}

#[test]
fn format_3_is_frozen() {
    let state = world(with_breakdowns(&json!(["os"])))
        .states()
        .unwrap()
        .remove(0);
    let format_1 = state.base.encode();
    let no_options = [0; 25];
    // One rule, at position 0, with one name of two bytes.
    let breakdowns = b"\x01\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0os";
    let bytes = [&[3], &format_1[1..], &no_options, breakdowns].concat();
    assert_eq!(state.encode(), bytes);
    assert_eq!(Extended::decode(&bytes).unwrap(), state);
}

fn requiring(flags: &[(&str, &str)]) -> Value {
    let mut policy = serving("on");
    let one = |(flag, variant): &(&str, &str)| json!({"flag": flag, "variants": [variant]});
    policy["prerequisites"] = flags.iter().map(one).collect();
    policy
}

/// The experiments `f` and `by-org`, the tracked flag `tracked`, and `top` with these prerequisites.
fn with_top(prerequisites: &[(&str, &str)]) -> Snapshot {
    let mut tracked = switch();
    tracked["track"] = json!(true);
    world(experiment(&json!({})))
        .with_flag(
            "by-org",
            1,
            switch(),
            experiment(&json!({"bucket_by": "org"})),
        )
        .with_flag("tracked", 1, tracked, serving("on"))
        .with_flag("middle", 1, switch(), requiring(&[("f", "on")]))
        .with_flag("top", 1, switch(), requiring(prerequisites))
        .load()
}

#[test]
fn only_prerequisites_that_randomized_the_subject_are_exposed() {
    let subject = Subject::new("u");
    for (prerequisites, reason, expected) in [
        (vec![("f", "on")], Reason::Static, vec!["f"]),
        (vec![("f", "off")], Reason::PrerequisiteFailed, vec!["f"]),
        (
            vec![("middle", "on"), ("tracked", "on")],
            Reason::Static,
            vec!["f"],
        ),
        (
            vec![("tracked", "on"), ("by-org", "on")],
            Reason::Static,
            vec![],
        ),
        (
            vec![("tracked", "off"), ("f", "on")],
            Reason::PrerequisiteFailed,
            vec![],
        ),
    ] {
        let snapshot = with_top(&prerequisites);
        let decision = snapshot.decide("top", &subject);
        let mut flags = Vec::new();
        snapshot.prerequisite_exposures(decision, &subject, &|| None, &mut |one| {
            flags.push(snapshot.exposure(one, &subject).unwrap().flag);
        });
        assert_eq!(
            (decision.reason(), &flags),
            (reason, &expected),
            "{prerequisites:?}"
        );
        assert_eq!(decision.any_exposure_due(), !expected.is_empty());
        assert!(!decision.exposure_due());
    }
}

#[test]
fn recognizing_a_repeated_exposure_does_not_allocate() {
    let snapshot = with_top(&[("by-org", "on")]);
    let subject = Subject::new("u").with("org", 7);
    let mut hash = 0;
    let allocations = allocation_counter::measure(|| {
        let decision = snapshot.decide("top", &subject);
        snapshot.prerequisite_exposures(decision, &subject, &|| None, &mut |one| {
            hash = snapshot.exposure_hash(one, &subject);
        });
    });
    let direct = snapshot.exposure_hash(snapshot.decide("by-org", &subject), &subject);
    assert_eq!((allocations.count_total, hash), (0, direct));
}
