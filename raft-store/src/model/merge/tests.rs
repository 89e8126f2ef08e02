use serde_json::{Value, json};

#[test]
fn separate_changes_merge_and_overlapping_ones_conflict() {
    let all = json!({"when": [], "serve": {"variant": "on"}});
    let trial = json!({
        "when": [{"attribute": "plan", "op": "in", "values": ["pro"]}],
        "serve": {"rollout": {
            "weights": [{"variant": "on", "weight": 5000}, {"variant": "off", "weight": 5000}],
            "experiment": {"key": "trial"},
        }},
    });
    for case in [
        json!([[], [1, 2], [3, all], [3, 1, 2, all]]),
        json!([[1], [1, 2], [1, trial], [1, 2, trial]]),
        json!([[1], [1, 2], [3, 1], [3, 1, 2]]),
        json!([[1], [1, 2], [1, 3], [1, 3, 2]]),
        json!([[1, 2], [1], [1, 2, 3], [1, 3]]),
        json!([[1], [2], [3, 1], [3, 2]]),
        json!([[1], [2], [3], null]),
        json!([[1, 2], [2, 1], [1, 2, 3], [2, 1, 3]]),
        json!([[1, 2], [2, 1], [1, 3, 2], null]),
        json!([[1, 2, 3], [2, 1, 3], [1, 3, 2], null]),
        json!([["a", "b"], ["c"], ["b", "d"], ["d", "c"]]),
        json!([1, 2, 3, null]),
    ] {
        let side = |at: usize| json!({"enabled": at < 2, "field": case[at]});
        assert_eq!(
            super::merge(&side(0), &side(1), &side(2)),
            (!case[3].is_null()).then(|| side(3)),
            "{case}"
        );
    }
}

/// Each rule is `COUNTRIES=VARIANT`, with an optional `#ID`.
fn rules(text: &str) -> Value {
    let rule = |text: &str| {
        let parts = Vec::from_iter(text.split(['=', '#']));
        let when = json!([{"attribute": "country", "op": "in", "values": Vec::from_iter(parts[0].split(','))}]);
        let mut rule = json!({"when": when, "serve": {"variant": parts[1]}});
        if let Some(id) = parts.get(2) {
            rule["id"] = json!(id);
        }
        rule
    };
    text.split_whitespace().map(rule).collect()
}

/// Each list is `SUBJECTS=VARIANT`.
fn targets(text: &str) -> Value {
    let list = |text: &str| {
        let (subjects, variant) = text.split_once('=').unwrap();
        json!({"variant": variant, "subjects": Vec::from_iter(subjects.split(','))})
    };
    text.split_whitespace().map(list).collect()
}

#[test]
fn edits_of_different_rules_apply_in_either_order() {
    for case in [
        ["DE=a FR=a", "DE,AT=a FR=a", "DE=a FR=b", "DE,AT=a FR=b"],
        ["DE=a FR=a", "IT=b FR=a", "DE=a ES=b", "IT=b ES=b"],
        ["DE=a FR=a", "FR=a", "DE=a FR=b", "FR=b"],
        ["DE=a FR=a", "US=a DE=a FR=a", "DE=b FR=a", "US=a DE=b FR=a"],
        ["DE=a FR=a", "FR=a DE=a", "DE=b FR=a", "FR=a DE=b"],
        ["DE=a", "DE,AT=a", "DE=b", "DE,AT=b"],
        ["DE=a#x", "FR=a#x", "DE=b#x", "FR=b#x"],
        ["DE=a", "DE=a#x", "DE=b", "DE=b#x"],
        ["DE=a", "DE=a FR=a", "DE=b FR=a", "DE=b FR=a"],
        [
            "DE=a#x FR=a#y",
            "FR=a#y",
            "FR=a#rollout-7",
            "FR=a#rollout-7",
        ],
    ] {
        let [base, one, other, both] = case.map(rules);
        assert_eq!(
            super::merge_field("rules", &base, &one, &other).as_ref(),
            Some(&both),
            "{case:?}"
        );
        assert_eq!(
            super::merge_field("rules", &base, &other, &one),
            Some(both),
            "{case:?}"
        );
    }
}

#[test]
fn ambiguous_or_overlapping_edits_of_rules_conflict() {
    for case in [
        ["DE=a", "DE=b", "DE=c"],
        ["DE=a", "DE,AT=a", "DE,CH=a"],
        ["DE=a", "", "DE=b"],
        ["DE=a", "FR=a", "DE=b"],
        ["DE=a FR=a", "FR=a IT=b", "FR=a"],
        ["DE,AT=a", "DE=a AT=a", "DE,AT=b"],
        ["DE=a", "DE=a#rollout-7", "DE,AT=a"],
        ["DE=a#x", "DE=a#rollout-7", ""],
        ["DE=a#x", "DE,AT=a#rollout-7", ""],
        ["DE=a#x", "DE,AT=a#y", ""],
        ["", "DE=a#x", "FR=a#x"],
    ] {
        let [base, one, other] = case.map(rules);
        assert_eq!(
            super::merge_field("rules", &base, &one, &other),
            None,
            "{case:?}"
        );
        assert_eq!(
            super::merge_field("rules", &base, &other, &one),
            None,
            "{case:?}"
        );
    }
}

#[test]
fn targets_merge_by_subject() {
    for (case, merged) in [
        (["x=a", "", "x,y=a"], Some("y=a")),
        (["", "x=a", "y=a"], Some("y,x=a")),
        (["x,y=a", "y=a x=b", "x=a"], Some("x=b")),
        (["x=a", "x,y=a", "x,y,z=a"], Some("x,y,z=a")),
        (["x=a", "", "x=b"], None),
        (["", "x=a", "x=b"], None),
    ] {
        let [base, edited, current] = case.map(targets);
        assert_eq!(
            super::merge_field("targets", &base, &edited, &current),
            merged.map(targets),
            "{case:?}"
        );
    }
}
