use serde_json::{Value, json};

use super::{imported, listed};
use crate::{Translation, Vendor};

const CLIENT: &str = include_str!("forms/unleash-client.json");
const STATE: &str = include_str!("forms/unleash-state.json");
const BATCH: &str = include_str!("forms/unleash-batch.json");
const ADMIN: &str = include_str!("forms/unleash-admin.json");

fn read(text: &str, environment: Option<&str>) -> Translation {
    imported(Vendor::Unleash, text, &[], environment)
}

fn variant(name: &str) -> Value {
    json!({"name": name, "enabled": name != "disabled"})
}

#[test]
fn the_client_api_and_an_edge_backup_serve_strategies_variants_and_dependencies() {
    let backup = format!(r#"[["development", {{"features": []}}], ["production", {CLIENT}]]"#);
    let red =
        json!({"name": "red", "enabled": true, "payload": {"type": "string", "value": "#f00"}});
    for text in [CLIENT, &backup] {
        let read = read(text, Some("production"));
        read.assert_serves(&json!([
            ["banner", "ann", {"country": "NO"}, true],
            ["banner", "ann", {"country": "SE"}, false],
            ["banner/variant", "ann", {"country": "NO"}, red],
            ["banner/variant", "ann", {}, variant("disabled")],
            ["child", "ann", {"country": "NO", "age": "18"}, true],
            ["child", "ann", {"country": "NO", "age": "17"}, false],
            ["child", "ann", {"age": "18"}, false],
        ]));
        assert_eq!(read.project.as_deref(), Some("shop+web"));
        assert!(!read.is_partial);
    }
}

#[test]
fn constraints_match_as_in_unleash() {
    let table = json!([
        ["IN", "a", "a", "b"],
        ["NOT_IN", "a", "b", "a"],
        ["STR_CONTAINS", "b", "abc", "ABC"],
        ["STR_STARTS_WITH", "ab", "abc", "cab"],
        ["STR_ENDS_WITH", "ab", "cab", "abc"],
        ["NUM_EQ", "5", "5.0", "6"],
        ["NUM_LT", "5", "4", "5"],
        ["NUM_GTE", "5", "5", "x"],
        [
            "DATE_AFTER",
            "2030-01-01T00:00:00Z",
            "2031-01-01T00:00:00Z",
            "2029-01-01T00:00:00Z"
        ],
        ["SEMVER_GT", "2.9.0", "2.10.0", "3.0"],
        ["REGEX", "^a+$", "aa", "ab"],
    ]);
    for row in table.as_array().unwrap() {
        for inverted in [false, true] {
            let constraint = json!({"contextName": "a", "operator": row[0], "value": row[1], "values": [row[1]], "inverted": inverted});
            let strategies = json!([{"name": "default", "constraints": [constraint]}]);
            let text =
                json!({"features": [{"name": "f", "enabled": true, "strategies": strategies}]});
            let read = read(&text.to_string(), None);
            let served = [&row[2], &row[3]].map(|a| read.value("f", "u", &json!({"a": a})));
            assert_eq!(served, [!inverted, inverted], "{constraint}");
        }
    }
}

#[test]
fn a_refused_feature_refuses_its_variant_flag_and_can_be_off() {
    let read = read(CLIENT, None);
    read.assert_refuses("custom", "custom strategy");
    read.assert_refuses("custom/variant", "custom strategy");
    assert_eq!(listed(&read.off), ["custom"]);
}

#[test]
fn projects_types_and_segment_names_are_kept_or_named() {
    let read = read(CLIENT, None);
    for flag in ["banner", "banner/variant"] {
        assert_eq!(
            read.definition(flag).tags,
            ["project:shop", "type:kill-switch"]
        );
    }
    assert_eq!(read.definition("banner").description, "Sale");
    read.assert_notes(r#""Nordics" is unleash-7"#);
}

#[test]
fn a_state_export_joins_the_tables_of_one_environment() {
    let production = read(STATE, Some("production"));
    production.assert_serves(&json!([
        ["banner", "bob", {}, false],
        ["banner/variant", "bob", {"country": "NO"}, variant("plain")],
        ["banner/variant", "ann", {"country": "NO"}, variant("vip")],
    ]));
    assert_eq!(production.definition("banner").tags, ["ui"]);
    assert_eq!(listed(&production.removed), ["old", "old/variant"]);
    assert!(!production.is_partial);
    production.assert_notes("strategies.title of banner");
    production.assert_notes("no dependencies");
    assert_eq!(listed(&read(STATE, Some("development")).off), ["banner"]);
}

#[test]
fn older_state_exports_have_variants_on_the_feature() {
    let text = json!({
        "version": 2,
        "features": [{"name": "f", "variants": [{"name": "a", "weight": 1000}]}],
        "featureStrategies": [{"featureName": "f", "environment": ":global:", "strategyName": "default"}],
        "featureEnvironments": [{"featureName": "f", "environment": ":global:", "enabled": true}],
    });
    read(&text.to_string(), None).assert_serves(&json!([["f/variant", "u", {}, variant("a")]]));
}

#[test]
fn a_batch_export_is_partial_and_lacks_segments_and_unselected_parents() {
    let read = read(BATCH, None);
    read.assert_serves(&json!([
        ["child", "ann", {}, true],
        ["child", "bob", {}, false]
    ]));
    read.assert_refuses(
        "orphan",
        "its parent unselected; import the response of GET /api/client",
    );
    read.assert_refuses(
        "segmented",
        "its constraints; import the response of GET /api/client",
    );
    assert_eq!(listed(&read.off), ["segmented"]);
    assert!(read.is_partial);
}

#[test]
fn the_admin_list_is_refused_and_only_disabled_features_are_off() {
    for (environment, off) in [("production", "b"), ("development", "a")] {
        let read = read(ADMIN, Some(environment));
        read.assert_refuses("a", "/api/client/features");
        read.assert_refuses("b", "/api/client/features");
        assert_eq!(listed(&read.off), [off]);
        assert!(read.is_partial && read.removed.is_empty());
    }
}

#[test]
fn one_feature_of_the_admin_api_has_its_strategies() {
    let strategies = json!([{"name": "userWithId", "parameters": {"userIds": "ann"}}]);
    let text = json!({"name": "f", "environments": [{"name": "e", "enabled": true, "strategies": strategies}]});
    read(&text.to_string(), None)
        .assert_serves(&json!([["f", "ann", {}, true], ["f", "bob", {}, false]]));
}

#[test]
fn a_feature_without_a_state_is_not_taken_for_off() {
    let read = read(r#"{"features": [{"name": "f"}]}"#, None);
    read.assert_refuses("f", "whether it is enabled");
    assert!(read.off.is_empty());
}

#[test]
fn an_edge_bootstrap_file_serves_its_variants() {
    let text = r#"{"a": {"enabled": true, "variant": "x"}, "b": {"enabled": false, "variant": "y"}, "c": {"enabled": true}}"#;
    read(text, None).assert_serves(&json!([
        ["a/variant", "u", {}, variant("x")],
        ["b", "u", {}, false],
        ["b/variant", "u", {}, variant("disabled")],
        ["c", "u", {}, true],
    ]));
}

#[test]
fn filters_and_events_without_a_hydration_are_partial() {
    let hydration = json!({"type": "hydration", "features": [{"name": "a", "enabled": true}]});
    let removal = json!({"type": "feature-removed", "featureName": "a"});
    for (text, is_partial, is_removed) in [
        (
            json!({"features": [], "query": {"namePrefix": "web"}}),
            true,
            false,
        ),
        (
            json!({"features": [], "query": {"tag": [["simple", "ui"]]}}),
            true,
            false,
        ),
        (json!({"events": [removal]}), true, true),
        (json!({"events": [hydration, removal]}), false, true),
        (json!({"events": [removal, hydration]}), false, false),
    ] {
        let read = read(&format!("event: unleash-updated\ndata: {text}\n"), None);
        assert_eq!(
            (read.is_partial, read.removed.contains("a")),
            (is_partial, is_removed),
            "{text}"
        );
    }
}

#[test]
fn a_name_that_is_no_key_is_escaped_and_keeps_its_buckets() {
    let rollout =
        |parameters: Value| json!([{"name": "flexibleRollout", "parameters": parameters}]);
    let text = json!({"features": [
        {"name": "a(b)", "enabled": true, "strategies": rollout(json!({"rollout": "50"}))},
        {"name": "same", "enabled": true, "strategies": rollout(json!({"rollout": "50", "groupId": "a(b)"}))},
    ]});
    let read = read(&text.to_string(), None);
    let caveats = &read.flags["a:28b:29"].as_ref().unwrap().approximations;
    assert_eq!(
        listed(caveats),
        ["a(b) is not a valid key, so clients must ask for a:28b:29"]
    );
    for key in (0..20).map(|n| n.to_string()) {
        assert_eq!(
            read.value("a:28b:29", &key, &json!({})),
            read.value("same", &key, &json!({}))
        );
    }
}
