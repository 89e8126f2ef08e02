//! Typed documents: their notation, and the warnings for clauses with options.

use pennon_evaluator::document::{Document, Flag, Policy, Rule, Segment, Serve};
use pennon_evaluator::lint::{self, Documents};
use pennon_evaluator::{Extended, FlagConfig, FlagKey, SegmentKey};
use serde_json::{Value, json};

use crate::common::switch;

/// Every option, and every default spelled out.
fn verbose() -> Value {
    json!({
        "default": {"variant": "off", "rollout": null},
        "enabled": true,
        "targets": [],
        "prerequisites": [{"flag": "g", "variants": ["on"], "negate": true}],
        "rules": [
            {"id": null, "when": [{"attribute": "a", "op": "exists", "negate": false}], "serve": {"variant": "on"}},
            {"when": [
                {"attribute": "b", "op": "contains", "values": ["X"], "ignore_case": true, "whole_items": true},
                {"attribute": "c", "op": "after", "values": ["2030-01-01"], "lenient": true, "inclusive": true, "if_missing": true}
            ], "serve": {"rollout": {
                "bucket_by": ["subject_key"], "algorithm": "murmur3-v1", "if_missing": "on",
                "weights": [{"variant": "on", "weight": 1}],
                "experiment": {"key": "x", "layer": {"key": "l", "range": [0, 10]}, "holdout": "h"}
            }}},
            {"when": [], "serve": {"rollout": {
                "bucket_by": ["org", "team"], "algorithm": "unleash", "salt": "", "weights": [{"variant": "on", "weight": 1}]
            }}}
        ]
    })
}

fn survives<D: Document + PartialEq + std::fmt::Debug>(written: &Value) {
    let document = D::from_json(written).unwrap();
    assert_eq!(D::from_json(&document.to_json()).unwrap(), document);
    assert_eq!(
        document.to_json_like(written).to_string(),
        written.to_string()
    );
}

#[test]
fn a_document_survives_being_written_and_read() {
    survives::<Policy>(&verbose());
    let share = json!({"share": 1, "of": 2, "if_missing": true, "algorithm": "launchdarkly"});
    survives::<Segment>(
        &json!({"excluded": ["u"], "included": [], "rules": [{"when": [], "rollout": share}]}),
    );
    survives::<Flag>(&json!({
        "key": "f", "type": "json", "variants": {"z": null, "a": [1]}, "off_variant": "z", "description": "d",
        "tags": ["t"], "salt": "s", "on_stale": "default", "archived": true, "track": true,
        "server_only": true
    }));
}

#[test]
fn an_edit_keeps_the_notation_of_the_other_parts() {
    let written = verbose();
    let mut policy = Policy::from_json(&written).unwrap();
    policy.rules.rotate_left(1);
    policy
        .rules
        .insert(0, Rule::new(Vec::new(), Serve::Variant("off".into())));
    policy.prerequisites.clear();
    let mut expected = written.clone();
    let rules = expected["rules"].as_array_mut().unwrap();
    rules.rotate_left(1);
    rules.insert(0, json!({"when": [], "serve": {"variant": "off"}}));
    expected["prerequisites"] = json!([]);
    assert_eq!(policy.to_json_like(&written), expected);
}

#[test]
fn an_edit_in_place_means_what_the_document_says() {
    let written = verbose();
    let mut policy = Policy::from_json(&written).unwrap();
    policy.default = policy.rules[2].serve.clone();
    policy.rules[2].serve = policy.rules[1].serve.clone();
    policy.rules[1].serve = Serve::Variant("on".into());
    policy.rules[1].when[0].ignore_case = false;
    policy.rules[0].when[0].negate = true;
    assert_eq!(
        Policy::from_json(&policy.to_json_like(&written)).unwrap(),
        policy
    );
}

#[test]
fn only_a_rule_without_clauses_layer_or_holdout_matches_everyone() {
    for (experiment, expected) in [
        (json!(null), true),
        (json!({"key": "x"}), true),
        (json!({"key": "x", "holdout": "h"}), false),
        (
            json!({"key": "x", "layer": {"key": "l", "range": [0, 10]}}),
            false,
        ),
    ] {
        let rule =
            json!({"when": [], "serve": {"rollout": {"weights": [], "experiment": experiment}}});
        assert_eq!(
            Rule::from_json(&rule).unwrap().matches_everyone(),
            expected,
            "{rule}"
        );
    }
}

struct Alone;

impl Documents for Alone {
    fn segment(&self, _: &SegmentKey) -> Option<Segment> {
        None
    }

    fn flag(&self, _: &FlagKey) -> Option<(FlagConfig, Policy)> {
        None
    }
}

fn config() -> FlagConfig {
    Extended::<FlagConfig>::parse(&"f".parse().unwrap(), &switch().to_string())
        .unwrap()
        .base
}

fn with_clauses(when: Value) -> Value {
    let rule = json!({"when": when, "serve": {"variant": "on"}});
    json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}})
}

fn clause(attribute: &str, op: &str, value: impl Into<Value>, options: &[&str]) -> Value {
    let mut clause = json!({"attribute": attribute, "op": op, "values": [value.into()]});
    options.iter().for_each(|name| clause[name] = true.into());
    clause
}

#[test]
fn clauses_with_options_get_warnings_that_respect_the_options() {
    let range = |from, to, options: &[&str]| {
        vec![
            clause("t", "after", from, options),
            clause("t", "before", to, options),
        ]
    };
    let cases = [
        (
            vec![clause("signup", "after", 1_893_456_000, &["lenient"])],
            "time-unit",
        ),
        (
            vec![clause("signup", "after", "1893456000", &["lenient"])],
            "time-unit",
        ),
        (
            vec![clause("signup", "after", "2030-01-01", &["lenient"])],
            "",
        ),
        (
            vec![clause(
                "email",
                "ends_with",
                "*@example.com",
                &["ignore_case"],
            )],
            "literal-wildcard",
        ),
        (
            vec![clause("country", "in", "DE ", &["if_missing"])],
            "stray-characters",
        ),
        (
            vec![clause("subject_key", "in", 42, &["if_missing"])],
            "type-mismatch",
        ),
        (vec![clause("subject_key", "in", 42, &["lenient"])], ""),
        (
            vec![clause("app_version", "gte", 2.1, &[])],
            "version-as-number",
        ),
        (vec![clause("app_version", "gte", 21, &[])], ""),
        (
            vec![
                clause("n", "gt", "5", &["lenient"]),
                clause("n", "lt", "10", &["lenient"]),
            ],
            "",
        ),
        (
            vec![
                clause("n", "gt", "10", &["lenient"]),
                clause("n", "lt", "5", &["lenient"]),
            ],
            "never-matches",
        ),
        (
            range("2030-01-01", "2020-01-01", &["lenient"]),
            "never-matches",
        ),
        (range("2020-01-01", "2030-01-01", &["lenient"]), ""),
        (
            range("2030-01-01", "2030-01-01", &["lenient", "inclusive"]),
            "",
        ),
        (
            range("2030-01-01", "2020-01-01", &["lenient", "if_missing"]),
            "",
        ),
    ];
    for (when, expected) in cases {
        let written = with_clauses(when.into());
        let policy = Policy::from_json(&written).unwrap();
        let warnings = lint::check_policy(&config(), &policy, None, &Alone);
        let codes: String = warnings.into_iter().map(|one| one.code).collect();
        assert_eq!(codes, expected, "{written}");
    }
}
