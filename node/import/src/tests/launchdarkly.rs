use serde_json::{Value, json};

use super::{imported, listed};
use crate::{Translation, Vendor};

const PAYLOAD: &str = include_str!("forms/launchdarkly-payload.json");
const STREAM: &str = include_str!("forms/launchdarkly-stream.txt");
const REST: &str = include_str!("forms/launchdarkly-rest.json");

fn read(text: &str, environment: Option<&str>) -> Translation {
    imported(Vendor::Launchdarkly, text, &[], environment)
}

/// A flag that serves true, with some fields replaced.
fn flag(fields: &Value) -> Value {
    let mut flag = json!({"on": true, "variations": [true, false], "offVariation": 1, "fallthrough": {"variation": 0}});
    flag.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    flag
}

fn one_flag(fields: &Value) -> Translation {
    read(&json!({"flags": {"f": flag(fields)}}).to_string(), None)
}

#[test]
fn the_payload_serves_targets_rules_segments_prerequisites_and_values() {
    let put = format!(r#"{{"path": "/", "data": {PAYLOAD}}}"#);
    for text in [PAYLOAD, &put] {
        let read = read(text, None);
        read.assert_serves(&json!([
            ["checkout", "ann", {}, true],
            ["checkout", "bob", {}, true],
            ["checkout", "cy", {}, false],
            ["checkout", "cy", {"app": "2.1.0"}, true],
            ["checkout", "eve", {"app": "2.1.0"}, false],
            ["checkout", "cy", {"org.plan": "premium"}, false],
            ["checkout", "cy", {"org.plan": "pro"}, true],
            ["limits", "ann", {}, {"max": 900}],
            ["limits", "cy", {}, {"max": 0}],
            ["greeting", "", {}, "hello"],
        ]));
        assert_eq!(listed(&read.removed), ["old"]);
        assert!(!read.is_partial);
    }
}

#[test]
fn operators_match_as_in_launchdarkly() {
    let table = json!([
        ["in", 5, 5, "5"],
        ["startsWith", "ab", "abc", "cab"],
        ["endsWith", "ab", "cab", "abc"],
        ["contains", "b", "abc", "ac"],
        ["matches", "^a+$", "aa", "ab"],
        ["lessThan", 5, 4, 5],
        ["lessThanOrEqual", 5, 5, 6],
        ["greaterThan", 5, 6, 5],
        ["greaterThanOrEqual", 5, 5, 4],
        [
            "before",
            "2030-01-01T00:00:00Z",
            "2029-01-01T00:00:00Z",
            "2030-01-01T00:00:00Z"
        ],
        [
            "after",
            "2030-01-01T00:00:00Z",
            "2031-01-01T00:00:00Z",
            "2030-01-01T00:00:00Z"
        ],
        ["semVerEqual", "2.0.0", "2.0", "v2.0.0"],
        ["semVerLessThan", "2.0.0", "2.0.0-rc.1", "2.0.0"],
        ["semVerGreaterThan", "2.9.0", "2.10.0", "2.8.0"],
    ]);
    for row in table.as_array().unwrap() {
        for negate in [false, true] {
            let clause =
                json!({"attribute": "a", "op": row[0], "values": [row[1]], "negate": negate});
            let rules = json!([{"variation": 0, "clauses": [clause]}]);
            let read = one_flag(&json!({"rules": rules, "fallthrough": {"variation": 1}}));
            let served =
                [&row[2], &row[3], &Value::Null].map(|a| read.value("f", "u", &json!({"a": a})));
            assert_eq!(served, [!negate, negate, false], "{clause}");
        }
    }
}

#[test]
fn flag_values_alone_are_flags() {
    let read = read("flagValues: {a: true, b: {c: 1}}", None);
    read.assert_serves(&json!([["a", "u", {}, true], ["b", "u", {}, {"c": 1}]]));
}

#[test]
fn a_key_with_two_definitions_is_refused_and_not_called_off() {
    let on = json!({"flags": {"f": flag(&json!({}))}});
    let off = json!({"flags": {"f": flag(&json!({"on": false}))}});
    let both = json!({"flags": off["flags"], "flagValues": {"f": 1}});
    for text in [format!("{on}{off}"), both.to_string()] {
        let read = read(&text, None);
        read.assert_refuses("f", "more than once");
        assert!(read.off.is_empty());
    }
}

#[test]
fn a_stream_gives_the_latest_versions() {
    let read = read(STREAM, None);
    read.assert_serves(&json!([["a", "u", {}, 2]]));
    assert_eq!([listed(&read.off), listed(&read.removed)], [["a"], ["b"]]);
    assert!(!read.is_partial);
}

#[test]
fn a_patch_alone_is_partial_and_assumes_nothing_about_other_objects() {
    let segment =
        json!([{"variation": 1, "clauses": [{"op": "segmentMatch", "values": ["beta"]}]}]);
    for (fields, missing) in [
        (json!({"rules": segment}), "the segment beta"),
        (
            json!({"prerequisites": [{"key": "p", "variation": 0}]}),
            "the prerequisite p",
        ),
    ] {
        let read = read(
            &json!({"path": "/flags/f", "data": flag(&fields)}).to_string(),
            None,
        );
        assert!(read.is_partial);
        read.assert_refuses("f", missing);
        read.assert_refuses("f", "/sdk/latest-all");
    }
}

#[test]
fn a_rest_listing_gives_one_environment() {
    let read = read(REST, Some("production"));
    read.assert_serves(&json!([
        ["nav", "ann", {}, true],
        ["nav", "bob", {}, false]
    ]));
    read.assert_refuses("search", "the segment beta");
    assert_eq!(read.project.as_deref(), Some("web"));
    assert_eq!(
        read.definition("nav").description,
        "New navigation: Top bar"
    );
    assert_eq!(read.definition("nav").tags, ["ui"]);
    for dropped in ["temporary of nav", "variation names", "disabled rules"] {
        read.assert_notes(dropped);
    }
}

#[test]
fn a_rest_summary_is_refused_but_says_what_is_off() {
    let read = read(REST, Some("test"));
    read.assert_refuses("nav", "summary=0");
    read.assert_refuses("search", "summary=0");
    assert_eq!(listed(&read.off), ["nav"]);
}

#[test]
fn several_environments_need_a_choice() {
    for (wanted, expected) in [
        (
            None,
            "it has several environments; choose one of: production, test",
        ),
        (
            Some("prod"),
            r#"it has no environment "prod"; choose one of: production, test"#,
        ),
    ] {
        let why = Vendor::Launchdarkly.read(REST, &[], wanted).unwrap_err();
        assert_eq!(why.to_string(), expected);
    }
}

#[test]
fn only_a_complete_unfiltered_listing_is_whole() {
    let listing: Value = serde_json::from_str(REST).unwrap();
    let page = |at: usize| json!({"_links": listing["_links"], "totalCount": 2, "items": [listing["items"][at]]});
    for (text, is_partial) in [
        (REST.into(), false),
        (format!("{}\n{}", page(0), page(1)), false),
        (page(0).to_string(), true),
        (REST.replace("summary=0", "summary=0&tag=ui"), true),
        (listing["items"][0].to_string(), true),
    ] {
        assert_eq!(
            read(&text, Some("production")).is_partial,
            is_partial,
            "{text}"
        );
    }
}

#[test]
fn only_flags_for_browsers_are_visible_to_them() {
    let availability =
        |browser: bool| json!({"usingEnvironmentId": browser, "usingMobileKey": true});
    for (fields, server_only) in [
        (json!({}), true),
        (json!({"clientSide": false}), true),
        (json!({"clientSide": true}), false),
        (json!({"clientSideAvailability": availability(true)}), false),
        (
            json!({"clientSideAvailability": availability(false), "clientSide": true}),
            true,
        ),
    ] {
        let read = one_flag(&fields);
        assert_eq!(read.definition("f").server_only, server_only, "{fields}");
        assert_eq!(
            read.notes.iter().any(|note| note.contains("server-only")),
            server_only
        );
    }
    assert!(!read(REST, Some("production")).definition("nav").server_only);
}

#[test]
fn off_is_known_for_a_refused_or_malformed_flag() {
    let unknown = json!([{"variation": 0, "clauses": [{"attribute": "a", "op": "near"}]}]);
    for (rules, reason) in [(unknown, "unknown operator"), (json!(7), "malformed")] {
        let read = one_flag(&json!({"on": false, "rules": rules}));
        read.assert_refuses("f", reason);
        assert_eq!(listed(&read.off), ["f"]);
    }
}

#[test]
fn dropped_fields_are_named() {
    read(PAYLOAD, None).assert_notes("not imported: rules.description of checkout");
    let read = one_flag(
        &json!({"clientSide": true, "migration": {"checkRatio": 2}, "trackEvents": false}),
    );
    assert_eq!(listed(&read.notes), ["not imported: migration of f"]);
}
