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

#[test]
fn values_are_counted_before_they_are_parsed() {
    for text in ["[1,1,1,1]", "- 1\n- 1\n- 1\n- 1", r#"{"data":"[1,1]"}"#] {
        assert_eq!(crate::check_size(text, 4), Ok(()));
        assert!(crate::check_size(text, 3).is_err(), "{text}");
    }
}

#[test]
fn a_page_of_a_listing_says_what_it_lacks_and_merged_pages_are_read() {
    let flag = |key: &str| json!({"key": key, "variations": [{"value": true}]});
    let page = |key: &str| json!({"items": [flag(key)], "totalCount": 2});
    let read = |document: serde_json::Value| {
        let read = Vendor::Launchdarkly
            .read(&document.to_string(), &[], None)
            .unwrap();
        (
            read.flags.len(),
            read.unread
                .is_some_and(|why| why.contains("only 1 of 2 flags")),
        )
    };
    assert_eq!(read(page("a")), (1, true));
    assert_eq!(read(json!([page("a"), page("b")])), (2, false));
    assert_eq!(read(json!([flag("a"), flag("b")])), (2, false));
}

#[test]
fn a_variant_that_depends_on_an_unknown_order_is_refused() {
    for (second, order, is_refused) in [
        ("world", None, true),
        ("world", Some(1), false),
        ("eu", None, false),
    ] {
        let strategy = |id: &str, variant: &str| json!({"id": id, "featureName": "f", "name": "default", "sortOrder": order, "variants": [{"name": variant, "weight": 1000}]});
        let export = json!({
            "features": [{"name": "f"}],
            "featureStrategies": [strategy("b", "eu"), strategy("a", second)],
            "featureEnvironments": [{"featureName": "f", "environment": "production", "enabled": true}]
        });
        let read = Vendor::Unleash
            .read(&export.to_string(), &[], None)
            .unwrap();
        assert_eq!(
            (read.flags["f"].is_err(), read.flags["f/variant"].is_err()),
            (false, is_refused)
        );
    }
}
