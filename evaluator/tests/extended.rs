//! State format 2, beyond the catalogue of decisions.

use pennon_evaluator::{Scheme, Subject};
use serde_json::{Value, json};

use crate::common::{World, switch};

fn when(clause: &Value) -> World {
    let rule = json!({"when": [clause], "serve": {"variant": "on"}});
    World::default().with_flag(
        "f",
        1,
        switch(),
        json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}}),
    )
}

#[test]
fn vendor_buckets_are_frozen() {
    let lines: Vec<_> = include_str!("../testdata/bucket-vendors.jsonl")
        .lines()
        .collect();
    assert_eq!(lines.len(), 180);
    for line in lines {
        let (name, salt, value, total, bucket): (String, String, String, u32, u32) =
            serde_json::from_str(line).unwrap();
        assert_eq!(
            Scheme::named(&name).unwrap().bucket(&salt, &value, total),
            bucket,
            "{line}"
        );
    }
}

#[test]
fn misplaced_options_are_refused() {
    for (op, values, option, value, field) in [
        ("gt", json!([1]), "ignore_case", json!(true), "ignore_case"),
        ("in", json!([1]), "inclusive", json!(true), "inclusive"),
        ("in", json!([1]), "lenient", json!("yes"), "lenient"),
        ("in", json!(null), "lenient", json!(true), "values"),
        (
            "after",
            json!(["2025-02-30"]),
            "lenient",
            json!(true),
            "values/0",
        ),
        (
            "semver_gt",
            json!(["1..2"]),
            "lenient",
            json!(true),
            "values/0",
        ),
    ] {
        let faults = when(&json!({"attribute": "a", "op": op, "values": values, option: value}))
            .states()
            .unwrap_err();
        assert_eq!(faults[0].pointer, format!("/rules/0/when/0/{field}"));
    }
}

#[test]
fn now_comes_from_the_attribute_or_else_the_time_of_the_subject() {
    let snapshot = when(&json!({"attribute": "$now", "op": "after", "values": [5_000]})).load();
    let user = || Subject::new("u");
    for (subject, expected) in [
        (user(), "off"),
        (user().at(5_000), "off"),
        (user().at(5_001), "on"),
        (user().at(5_001).with("$now", 1), "off"),
    ] {
        assert_eq!(
            snapshot.evaluate("f", &subject).to_json("f")["variant"],
            expected
        );
    }
}

#[test]
fn a_borrowed_subject_does_not_allocate() {
    let build = || {
        Subject::borrowed(
            "3f2b8c1e-9d4a-4f6b-8a57-0c1d2e3f4a5b",
            [
                ("email", "firstname.lastname@mail.example.com".into()),
                ("plan", "pro".into()),
                ("country", "DE".into()),
                ("seats", 12.into()),
                ("score", 0.5.into()),
                ("beta", true.into()),
            ],
        )
    };
    assert_eq!(
        allocation_counter::measure(|| drop(std::hint::black_box(build()))).count_total,
        0
    );
    let subject = build();
    assert_eq!(subject.attribute("plan"), Some(&"pro".into()));
    assert_eq!(
        subject.with("plan", "free").attribute("plan"),
        Some(&"free".into())
    );
}
