//! What all vendors share: the syntax of files, and limits.

use serde_json::json;

use super::{imported, listed};
use crate::Vendor;

const MANIFEST: &str = include_str!("forms/flagd-manifest.yaml");
const STREAM: &str = include_str!("forms/launchdarkly-stream.txt");
const CLIENT: &str = include_str!("forms/unleash-client.json");

#[test]
fn a_byte_order_mark_and_crlf_change_nothing() {
    for (vendor, text) in [
        (Vendor::Flagd, MANIFEST),
        (Vendor::Launchdarkly, STREAM),
        (Vendor::Unleash, CLIENT),
    ] {
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let [clean, saved] =
            [text, &saved].map(|text| format!("{:?}", imported(vendor, text, &[], None)));
        assert_eq!(clean, saved);
    }
}

#[test]
fn an_unusable_file_says_why() {
    for (vendor, text, expected) in [
        (Vendor::Flagd, " \n# nothing\n", "it is empty"),
        (Vendor::Flagd, r#"{"flags": {"a" 1}}"#, "invalid JSON"),
        (
            Vendor::Flagd,
            r#"{"flags": {}, "flags": {}}"#,
            "invalid JSON",
        ),
        (Vendor::Flagd, "flags: [", "invalid YAML"),
        (
            Vendor::Flagd,
            "apiVersion: v1\nkind: Service",
            "FeatureFlag resources",
        ),
        (
            Vendor::Flagd,
            "apiVersion: v1\nkind: FeatureFlag\nmetadata: {name: a}",
            "FeatureFlag/a",
        ),
        (Vendor::Flagd, CLIENT, "format of unleash"),
        (Vendor::Unleash, MANIFEST, "format of flagd"),
        (Vendor::Unleash, STREAM, "format of launchdarkly"),
        (
            Vendor::Unleash,
            r#"{"toggles": []}"#,
            "/api/client/features",
        ),
        (Vendor::Launchdarkly, &STREAM[..STREAM.len() - 5], "event 4"),
        (
            Vendor::Launchdarkly,
            r#"{"a": {"value": true, "variation": 0}}"#,
            "/sdk/latest-all",
        ),
    ] {
        let why = vendor.read(text, &[], None).unwrap_err().to_string();
        assert!(why.contains(expected), "{text}: {why}");
    }
}

#[test]
fn a_project_without_flags_is_read() {
    for (vendor, text) in [
        (Vendor::Flagd, r#"{"flags": {}}"#),
        (Vendor::Launchdarkly, r#"{"flags": {}, "segments": {}}"#),
        (Vendor::Unleash, r#"{"features": []}"#),
    ] {
        let read = imported(vendor, text, &[], None);
        assert!(read.flags.is_empty() && !read.is_partial, "{text}");
    }
}

#[test]
fn yaml_aliases_are_bounded_by_bytes_across_documents() {
    let document = |aliases: usize| {
        format!(
            "flags: {{}}\na: &a {}\nb: [{}]\n---\n",
            "x".repeat(100_000),
            "*a,".repeat(aliases)
        )
    };
    assert!(Vendor::Flagd.read(&document(90), &[], None).is_ok());
    let why = Vendor::Flagd
        .read(&document(90).repeat(3), &[], None)
        .unwrap_err();
    assert!(why.to_string().contains("invalid YAML"), "{why}");
}

#[test]
fn an_oversized_value_refuses_only_its_flag_unless_the_cluster_allows_it() {
    let payload = json!({"type": "string", "value": "x".repeat(67_400)});
    let variants = json!([{"name": "x", "weight": 1000, "payload": payload}]);
    let text = json!({"features": [
        {"name": "big", "enabled": true, "variants": variants},
        {"name": "small", "enabled": true},
    ]});
    let read = imported(Vendor::Unleash, &text.to_string(), &[], None);
    read.assert_refuses("big/variant", "65536 bytes");
    read.assert_refuses("big/variant", "limits setting");
    read.assert_serves(&json!([
        ["big", "ann", {}, true],
        ["small", "ann", {}, true]
    ]));

    let mut read = Vendor::Unleash.read(&text.to_string(), &[], None).unwrap();
    read.limits.variant_value_len_max = 128 << 10;
    read.validate();
    assert!(read.flags["big/variant"].is_ok());
}

#[test]
fn an_environment_that_the_file_cannot_confirm_is_noted() {
    let read = imported(Vendor::Launchdarkly, STREAM, &[], Some("staging"));
    read.assert_notes("may not be from staging");
    assert_eq!(listed(read.flags.keys()), ["a"]);
}
