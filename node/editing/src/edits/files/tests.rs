use serde_json::json;

use super::*;

fn rule(id: &str, attribute: &str, variant: &str) -> Value {
    let when = json!([{"attribute": attribute, "op": "in", "values": [id]}]);
    json!({"id": id, "when": when, "serve": {"variant": variant}})
}

fn policy(enabled: bool, rules: &[&Value], default: &str) -> Value {
    json!({"enabled": enabled, "rules": rules, "default": {"variant": default}})
}

fn merge(past: &Past, file: &Value, current: &Value) -> Merged {
    let object = ObjectId::policy("e".parse().unwrap(), "f");
    past.merge(&object, file, true, current)
}

#[test]
fn an_apply_does_not_make_an_unknown_base_known() {
    let (manual, committed) = (rule("manual", "a", "on"), rule("committed", "b", "on"));
    let current = policy(true, &[&manual, &committed], "off");
    let applied = json!({
        "version": 9, "previous_version": 8, "updated_at": "t", "updated_by": "ci", "from_files": true,
        "before": policy(true, &[&manual], "off"), "value": current,
    });
    let past = Past {
        changes: vec![serde_json::from_value(applied).unwrap()],
        ..Past::default()
    };
    let merged = merge(&past, &policy(true, &[&committed], "off"), &current);
    assert_eq!(merged.value, current);
    assert!(merged.has_conflict());
}

#[test]
fn a_conflict_keeps_the_whole_policy_except_for_a_disable() {
    let [base, manual, edited] = ["a", "b", "c"].map(|attribute| rule("staff", attribute, "on"));
    let past = Past::unchanged(policy(true, &[&base], "off"));
    let current = policy(true, &[&manual], "off");
    for enabled in [true, false] {
        let file = policy(enabled, &[&edited, &rule("EU", "region", "off")], "on");
        let merged = merge(&past, &file, &current);
        assert_eq!(merged.value, policy(enabled, &[&manual], "off"));
        let fields = Vec::from_iter(merged.kept.iter().flat_map(|kept| &kept.fields));
        assert_eq!(fields, ["rules", "default"]);
    }
}

#[test]
fn a_rule_that_both_sides_remove_is_no_conflict_with_a_new_one() {
    let [old, kept, new] = [("old", "a"), ("kept", "b"), ("new", "c")]
        .map(|(id, attribute)| rule(id, attribute, "on"));
    let past = Past::unchanged(policy(true, &[&old, &kept], "off"));
    let removed = policy(true, &[&kept], "off");
    for rules in [[&new, &kept], [&kept, &new]] {
        let added = policy(true, &rules, "off");
        for merged in [
            merge(&past, &added, &removed),
            merge(&past, &removed, &added),
        ] {
            assert!(!merged.has_conflict());
            assert_eq!(merged.value, added);
        }
    }
}
