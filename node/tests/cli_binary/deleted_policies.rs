//! A pending enable must not reach the subjects that a deleted policy excluded.

use crate::support::{Single, eventually};

const SUSPENDED: &str = "is suspended: the policy f in e is no longer as it was shown";
const UNTARGETED: &str = "+ Default: serve true";
const ENABLE: &str = "flag enable f -e e --at 2999-01-05T09:00Z";

/// A node where `f` is off in `e`, and has a rule.
fn node() -> Single {
    let node = crate::import::node();
    node.run("env create e").exits(0);
    node.run("flag create f").exits(0);
    node.run_with("rule add f -e e --serve off --when", &["country in DE"])
        .exits(0);
    node
}

/// The ID of the pending change that a command creates.
fn pending(node: &Single, line: &str) -> String {
    let created = node.run(&format!("{line} -o json")).exits(0).json();
    created["pending"].as_str().unwrap().to_owned()
}

fn state(node: &Single, id: &str) -> serde_json::Value {
    node.run(&format!("pending get {id} -o json")).json()["value"]["state"].take()
}

#[test]
fn a_deletion_suspends_an_enable_and_no_disable() {
    let node = node();
    let enable = pending(&node, ENABLE);
    let request = pending(&node, "flag enable f -e e --request-approval");
    let disable = pending(&node, "flag disable f -e e --at 2999-01-06T09:00Z");
    let suspension = format!("{enable} (enable f in e) {SUSPENDED}");
    for options in ["--dry-run", "--force"] {
        node.run(&format!("policy delete f -e e {options}"))
            .exits(0)
            .complains(&suspension);
    }
    assert_eq!(
        [&enable, &disable].map(|id| state(&node, id)),
        ["suspended", "active"]
    );
    node.run("doctor").prints(&suspension);
    for id in [enable, request] {
        node.run(&format!("pending get {id}"))
            .exits(0)
            .prints(UNTARGETED);
    }
}

#[test]
fn a_deletion_suspends_a_scheduled_rollout() {
    let node = node();
    let start = "rollout start f -e e --steps 50,100 --every 1h --at 2999-01-05T09:00Z";
    node.run(start).exits(0);
    node.run("policy delete f -e e --force")
        .exits(0)
        .complains(SUSPENDED);
}

#[test]
fn a_deletion_that_the_scheduler_applies_suspends_the_enable() {
    let node = node();
    let enable = pending(&node, ENABLE);
    let now = jiff::Timestamp::now();
    node.run(&format!("policy delete f -e e --at {now:.0}"))
        .exits(0);
    eventually("the suspension", || {
        (state(&node, &enable) == "suspended").then_some(())
    });
}

#[test]
fn resuming_shows_a_difference_until_the_targeting_is_restored() {
    let node = node();
    let version = node.run("policy get f -e e -o json").json()["version"].take();
    let enable = pending(&node, ENABLE);
    node.run("policy delete f -e e --force").exits(0);
    node.run(r#"policy put f -e e --value {"enabled":false,"default":{"variant":"on"}}"#)
        .exits(0);
    let resume = format!("pending resume {enable} --dry-run");
    node.run(&resume).exits(0).complains(UNTARGETED);
    node.run(&format!("policy undo f -e e --to {version}"))
        .exits(0);
    let said = node.run(&resume).exits(0);
    assert!(!said.err.contains(UNTARGETED), "{}", said.err);
}

#[test]
fn deleting_the_flag_suspends_the_enable() {
    let node = node();
    let enable = pending(&node, ENABLE);
    let deleted = node.run("flag delete f --with-policies --force").exits(0);
    assert_eq!(state(&node, &enable), "suspended");
    deleted.complains("is suspended: f was deleted");
}

#[test]
fn a_deferred_deletion_warns_unless_it_follows_the_enable() {
    let node = node();
    node.run(ENABLE).exits(0);
    for (options, warns) in [
        ("--at 2999-01-04T09:00Z", true),
        ("--at 2999-01-06T09:00Z", false),
    ] {
        let said = node
            .run(&format!("policy delete f -e e {options} --dry-run"))
            .exits(0);
        assert_eq!(
            said.err.contains(SUSPENDED),
            warns,
            "{options}: {}",
            said.err
        );
    }
}

#[test]
fn a_deletion_is_told_of_a_lapse_only_where_it_can_happen() {
    let node = node();
    node.run(ENABLE).exits(0);
    let delete = "policy delete f -e e --at 2999-01-07T09:00Z --dry-run";
    node.run(delete)
        .exits(0)
        .complains("if that is applied first, this change lapses");
    node.run("flag disable f -e e --at 2999-01-06T09:00Z")
        .exits(0);
    let said = node.run(delete).exits(0);
    assert!(!said.err.contains("lapse"), "{}", said.err);
}

#[test]
fn an_enable_after_a_scheduled_deletion_shows_that_it_serves_everyone() {
    let node = node();
    node.run("policy delete f -e e --at 2999-01-05T09:00Z")
        .exits(0);
    for (day, is_untargeted) in [("04", false), ("06", true)] {
        let enable = format!("flag enable f -e e --at 2999-01-{day}T09:00Z --dry-run");
        let said = node.run(&enable).exits(0).prints("would be scheduled");
        assert_eq!(
            said.out.contains(UNTARGETED),
            is_untargeted,
            "{day}: {said:?}"
        );
    }
}

#[test]
fn pruning_warns_before_it_writes() {
    let node = node();
    node.run(ENABLE).exits(0);
    // Nothing is pruned from a folder without files.
    node.run("flag create other").exits(0);
    node.run("flag enable other -e e").exits(0);
    let folder = tempfile::tempdir().unwrap();
    let path = [folder.path().to_str().unwrap()];
    node.run_with("export -f", &path).exits(0);
    std::fs::remove_file(folder.path().join("environments/e/policies/f.json")).unwrap();
    for (options, warning) in [
        ("", SUSPENDED),
        (" --at 2999-01-04T09:00Z", SUSPENDED),
        (" --at 2999-01-06T09:00Z", "this change lapses"),
    ] {
        node.run_with(
            &format!("apply --prune --force --dry-run{options} -f"),
            &path,
        )
        .exits(0)
        .complains(warning);
    }
}

#[test]
fn the_dry_run_of_apply_names_the_rollout_of_a_flag_that_it_archives() {
    let node = node();
    node.run("rollout start f -e e --steps 50,100 --every 1h")
        .exits(0);
    let folder = tempfile::tempdir().unwrap();
    let path = [folder.path().to_str().unwrap()];
    node.run_with("export -f", &path).exits(0);
    let file = folder.path().join("flags/f.json");
    let text = std::fs::read_to_string(&file).unwrap();
    let mut flag: serde_json::Value = serde_json::from_str(&text).unwrap();
    flag["archived"] = true.into();
    std::fs::write(file, flag.to_string()).unwrap();
    node.run_with("apply --dry-run -f", &path)
        .exits(0)
        .complains("[left-running]");
}
