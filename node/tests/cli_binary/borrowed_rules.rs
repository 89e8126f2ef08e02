//! A rollout with `--rule` renames that rule until it ends.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Single, eventually};

/// A node where `f` has the rule `pilot` in `a`.
fn node() -> Single {
    let node = crate::import::node();
    for line in ["env create a", "flag create f", "flag enable f -e a"] {
        node.run(line).exits(0);
    }
    add_pilot(&node, "on=10", "country in DE");
    node
}

fn add_pilot(node: &Single, serve: &str, when: &str) {
    let line = format!("rule add f -e a --id pilot --serve {serve} --when");
    node.run_with(&line, &[when]).exits(0);
}

fn rules(node: &Single) -> Vec<Value> {
    let policy = node.run("policy get f -e a -o json").json();
    policy["value"]["rules"].as_array().unwrap().clone()
}

fn is_borrowed(node: &Single) -> bool {
    let is_of_rollout = |rule: &Value| rule["id"].to_string().contains("rollout-");
    rules(node).iter().any(is_of_rollout)
}

fn borrow(node: &Single) {
    node.run("rollout start f -e a --rule pilot --steps 50,100 --every 1h")
        .exits(0);
    eventually("the first step", || is_borrowed(node).then_some(()));
}

#[test]
fn a_rollout_ends_although_another_rule_has_taken_the_name() {
    for (end, serves) in [
        ("cancel f", "10% true"),
        ("cancel f --keep", "50% true"),
        ("advance f", "true"),
    ] {
        let node = node();
        borrow(&node);
        add_pilot(&node, "off", "country in US");
        node.run(&format!("rollout {end} -e a")).exits(0);
        eventually(end, || (!is_borrowed(&node)).then_some(()));
        let ids = Vec::from_iter(rules(&node).iter().map(|rule| rule["id"].clone()));
        assert_eq!(ids, [json!("pilot"), Value::Null], "{end}");
        node.run("rule list f -e a")
            .prints(&format!("country in \"DE\"  {serves}"));
    }
}

#[test]
fn a_rollout_ends_although_another_rule_has_the_name_of_its_position() {
    for end in ["cancel f", "cancel f --keep", "advance f"] {
        let node = node();
        borrow(&node);
        add_pilot(&node, "off", "country in US");
        node.run_with(
            "rule add f -e a --id rule-3 --serve on --when",
            &["plan in pro"],
        )
        .exits(0);
        node.run(&format!("rollout {end} -e a")).exits(0);
        eventually(end, || (!is_borrowed(&node)).then_some(()));
        let ids = Vec::from_iter(rules(&node).iter().map(|rule| rule["id"].clone()));
        assert_eq!(ids, ["pilot", "rule-3", "rule-3-2"], "{end}");
    }
}

#[test]
fn an_edit_by_the_old_name_says_what_became_of_it() {
    let node = node();
    borrow(&node);
    for line in [
        "rule remove f pilot -e a",
        "flag rollout f on=0 --rule pilot -e a",
    ] {
        node.run(line)
            .exits(3)
            .complains("has renamed it to rollout-");
    }
    let other = node.run("rule remove f other -e a").exits(3);
    assert!(!other.err.contains("renamed"), "{}", other.err);
}

#[test]
fn a_lapsed_removal_is_offered_again_under_the_rules_own_name() {
    let node = node();
    node.run("rule remove f pilot -e a --at +1d").exits(0);
    borrow(&node);
    node.run("doctor").prints("pennon rule remove f pilot ");
}

#[test]
fn a_file_that_removes_a_rewritten_and_borrowed_rule_is_a_conflict() {
    let (node, directory) = (node(), tempfile::tempdir().unwrap());
    let root = directory.path().display();
    node.run(&format!("export -f {root} --name main")).exits(0);
    node.run_with("rule edit f pilot -e a --when", &["plan in pro"])
        .exits(0);
    borrow(&node);
    let path = directory.path().join("environments/a/policies/f.json");
    let mut file: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    file["rules"] = json!([]);
    fs::write(&path, file.to_string()).unwrap();
    for job in ["sync", "apply --keep --strict"] {
        node.run(&format!("{job} -f {root} --yes")).exits(4);
    }
}
