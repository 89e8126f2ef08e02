use serde_json::{Value, json};

use super::{imported, listed};
use crate::{Sdk, Translation, Vendor};

const LIST: &str = include_str!("forms/flagd-list.json");
const MANIFEST: &str = include_str!("forms/flagd-manifest.yaml");

fn read(text: &str, environment: Option<&str>) -> Translation {
    imported(Vendor::Flagd, text, &[], environment)
}

fn flag(targeting: &Value) -> Value {
    let variants = json!({"a": "a", "b": "b", "default": "default"});
    json!({"state": "ENABLED", "variants": variants, "defaultVariant": "default", "targeting": targeting})
}

fn one_flag(targeting: &Value, sdks: &[Sdk]) -> Translation {
    imported(
        Vendor::Flagd,
        &json!({"flags": {"f": flag(targeting)}}).to_string(),
        sdks,
        None,
    )
}

#[test]
fn conditions_match_as_in_flagd() {
    let x = json!({"var": "x"});
    let table = json!([
        [{"==": [x, 5]}, "5", 6],
        [{"===": [x, 5]}, 5, "5"],
        [{"!=": [x, "a"]}, null, "a"],
        [{"<": [1, x, 3]}, 2, 3],
        [{">=": [x, 3]}, 3, null],
        [{"in": [x, ["a", "b"]]}, "b", "c"],
        [{"in": ["b", x]}, "abc", "ac"],
        [{"starts_with": [x, "ab"]}, "abc", "cab"],
        [{"sem_ver": [x, "~", "1.2.0"]}, "1.2.9", "1.3.0"],
        [{"!": [x]}, 0, 1],
        [{"missing": ["x"]}, null, "a"],
        [{"or": [{"==": [x, "a"]}, {"and": [{">": [x, 1]}, {"<": [x, 3]}]}]}, 2, 3],
    ]);
    for row in table.as_array().unwrap() {
        let read = one_flag(&json!({"if": [row[0], "a", "b"]}), &[]);
        let served = [&row[1], &row[2]].map(|x| read.value("f", "u", &json!({"x": x})));
        assert_eq!(served, ["a", "b"], "{row}");
    }
}

/// The expected results are those of flagd 0.16.1 and of its JavaScript core 4.0.1.
#[test]
fn a_missing_attribute_compares_as_in_the_engine() {
    for (op, constant, expected) in [
        ("==", json!(0), ["b", "a"]),
        ("==", json!(false), ["b", "a"]),
        ("==", json!("0"), ["b", "b"]),
        ("!=", json!(0), ["a", "b"]),
        ("<=", json!(0), ["b", "a"]),
        (">=", json!(0), ["b", "a"]),
        ("<", json!(1), ["a", "a"]),
        (">=", json!(-1), ["a", "a"]),
    ] {
        let targeting = json!({"if": [{op: [{"var": "x"}, constant]}, "a", "b"]});
        let served = [&[][..], &[Sdk::Node]]
            .map(|sdks| one_flag(&targeting, sdks).value("f", "u", &json!({})));
        assert_eq!(served, expected, "{targeting}");
    }
}

#[test]
fn flags_can_be_a_list() {
    let read = read(LIST, None);
    read.assert_serves(&json!([
        ["color", "u", {"email": "ann@example.com"}, "#00f"],
        ["color", "u", {}, "#f00"],
    ]));
    read.assert_refuses("sum", "unsupported expression");
    assert_eq!(listed(&read.off), ["sum"]);
    assert_eq!(read.project.as_deref(), Some("shop"));
}

#[test]
fn a_flag_gets_the_metadata_of_its_set_and_its_own() {
    let file = r#"{
        "metadata": {"flagSetId": "shop", "team": "web", "tier": 1, "version": "3"},
        "flags": {"color": {
            "state": "ENABLED", "variants": {"a": "a"}, "defaultVariant": "a",
            "metadata": {"tier": 2.5, "beta": true}
        }}
    }"#;
    let read = read(file, None);
    let color = read.flags["color"].as_ref().unwrap();
    assert_eq!(
        serde_json::json!(color.flag.as_ref().unwrap().metadata),
        serde_json::json!({"team": "web", "tier": 2.5, "beta": true})
    );
    let notes = &color.notes;
    let names_reserved = |note: &String| note.contains("metadata version is not imported");
    assert!(notes.iter().any(names_reserved), "{notes:?}");
}

#[test]
fn a_manifest_gives_the_flags_of_all_its_resources() {
    let read = read(MANIFEST, None);
    read.assert_serves(&json!([
        ["banner", "u", {}, true],
        ["quota", "u", {"plan": "pro"}, 9],
        ["quota", "u", {}, 1],
    ]));
    read.assert_notes("Service/web");
    assert_eq!(read.project.as_deref(), Some("api+ui"));
}

#[test]
fn other_kubernetes_forms_hold_definitions_too() {
    let definition = json!({"flags": {"f": flag(&json!({}))}});
    let resource =
        json!({"apiVersion": "v1", "kind": "FeatureFlag", "spec": {"flagSpec": definition}});
    for document in [
        json!({"apiVersion": "v1", "kind": "List", "items": [resource]}),
        json!({"apiVersion": "v1", "kind": "FeatureFlagConfiguration", "spec": {"featureFlagSpec": definition.to_string()}}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"flags.json": definition.to_string(), "port": "80"}}),
    ] {
        read(&document.to_string(), None).assert_serves(&json!([["f", "u", {}, "default"]]));
    }
}

#[test]
fn a_key_in_two_resources_needs_a_choice() {
    let dev = MANIFEST
        .replace("prod", "dev")
        .replace("ENABLED", "DISABLED");
    let text = format!("{MANIFEST}---\n{dev}");
    let both = read(&text, None);
    both.assert_refuses("banner", "dev/ui");
    assert!(both.off.is_empty());
    assert_eq!(listed(&read(&text, Some("dev")).off), ["banner", "quota"]);
    assert_eq!(
        listed(read(&text, Some("prod/ui")).flags.keys()),
        ["banner"]
    );
}

/// The expected variants are those of flagd 0.16.1 and of its JavaScript core 4.0.1.
#[test]
fn a_split_by_a_missing_or_empty_attribute_follows_the_engine() {
    let split = json!({"fractional": [{"var": "email"}, ["a", 50], ["b", 50]]});
    let flagd = "baababab";
    for (sdks, attributes, expected) in [
        (&[][..], json!({}), flagd),
        (&[Sdk::FlagdV2], json!({}), flagd),
        (&[Sdk::FlagdV2], json!({"email": ""}), "aaaaaaaa"),
        (&[Sdk::FlagdV2, Sdk::Node], json!({}), "dddddddd"),
        (&[Sdk::FlagdV2, Sdk::Node], json!({"email": ""}), "aaaaaaaa"),
    ] {
        let read = one_flag(&split, sdks);
        let initial = |n| {
            read.value("f", &format!("user-{n}"), &attributes)
                .as_str()
                .unwrap()[..1]
                .to_owned()
        };
        assert_eq!(
            (0..8).map(initial).collect::<String>(),
            expected,
            "{sdks:?} {attributes}"
        );
    }
    one_flag(&split, &[]).assert_serves(&json!([["f", "", {}, "default"]]));
    one_flag(&split, &[Sdk::FlagdV3, Sdk::Python]).assert_serves(&json!([[
        "f",
        "u",
        {},
        "default"
    ]]));
}

/// The expected variants are from the same two engines.
#[test]
fn cat_turns_a_missing_attribute_into_the_text_of_the_engine() {
    let shares = (0..20).map(|n| json!([if n % 2 == 0 { "a" } else { "b" }, 1]));
    let hashed = json!({"cat": [{"var": "$flagd.flagKey"}, {"var": "email"}]});
    let split = json!({"fractional": Value::from_iter([hashed].into_iter().chain(shares))});
    for (sdks, expected) in [(&[][..], "b"), (&[Sdk::Node], "a")] {
        one_flag(&split, sdks).assert_serves(&json!([["f", "u", {}, expected]]));
    }
}

#[test]
fn references_are_bounded_by_bytes_and_refuse_only_their_flag() {
    let mut evaluators = json!({
        "long": {"==": [{"var": "x"}, "x".repeat(200_000)]},
        "cycle": {"!": [{"$ref": "cycle"}]},
        "e0": true,
    });
    for n in 1..30 {
        let half = json!({"$ref": format!("e{}", n - 1)});
        evaluators[format!("e{n}")] = json!({"and": [half, half]});
    }
    let uses = |name: &str, times: usize| {
        flag(&json!({"if": [{"or": vec![json!({"$ref": name}); times]}, "a"]}))
    };
    let flags = json!({"wide": uses("long", 10_000), "cyclic": uses("cycle", 1), "doubling": uses("e29", 1), "z": uses("e2", 1)});
    let read = read(
        &json!({"flags": flags, "$evaluators": evaluators}).to_string(),
        None,
    );
    for flag in ["wide", "cyclic", "doubling"] {
        read.assert_refuses(flag, "$ref");
    }
    read.assert_serves(&json!([["z", "u", {}, "a"]]));
}

#[test]
fn references_are_bounded_across_flags() {
    let flags: Value = (0..200)
        .map(|n| (format!("f{n:03}"), flag(&json!({"$ref": "long"}))))
        .collect();
    let text = json!({"flags": flags, "$evaluators": {"long": "x".repeat(1 << 20)}});
    let read = read(&text.to_string(), None);
    assert!(read.flags["f100"].is_ok());
    read.assert_refuses("f199", "split the file");
}

#[test]
fn flattening_is_bounded_by_bytes() {
    let long = json!({"==": [{"var": "x"}, "x".repeat(1 << 20)]});
    let branches: Value = (0..1_000)
        .flat_map(|n| [json!({"===": [{"var": "y"}, n]}), json!("a")])
        .collect();
    one_flag(&json!({"if": [long, {"if": branches}]}), &[]).assert_refuses("f", "too large");
}

#[test]
fn an_unknown_default_variant_is_not_exact() {
    for (default, is_exact) in [
        (json!("typo"), false),
        (json!("a"), true),
        (json!(null), true),
    ] {
        let mut flag = flag(&json!({}));
        flag["defaultVariant"] = default.clone();
        let read = read(&json!({"flags": {"f": flag}}).to_string(), None);
        let approximations = &read.flags["f"].as_ref().unwrap().approximations;
        assert_eq!(approximations.is_empty(), is_exact, "{default}");
    }
}
