//! A pending change that enables a flag after its policy is deleted reaches subjects that the policy excluded.

use crate::support::Single;

const WARNING: &str = "will enable f in e without its policy";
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
    node.run(line).exits(0);
    let items = node.run("pending list -o json").json()["items"].take();
    let items = items.as_array().unwrap().iter();
    let latest = items.max_by_key(|item| item["value"]["timeline"][0]["version"].as_u64());
    latest.unwrap()["key"].as_str().unwrap().to_owned()
}

#[test]
fn a_deletion_names_each_enable_and_what_it_waits_for() {
    let node = node();
    let suspended = pending(&node, ENABLE);
    node.run("flag disable f -e e").exits(0);
    let scheduled = pending(&node, ENABLE);
    let requested = pending(&node, "flag enable f -e e --request-approval");
    for options in ["--dry-run", "--force"] {
        let mut said = node
            .run(&format!("policy delete f -e e {options}"))
            .exits(0);
        for subject in [
            format!("{suspended} is suspended; if it is resumed, it"),
            format!("{requested} awaits approval; if it is approved, it"),
            scheduled.clone(),
        ] {
            said = said.complains(&format!("pending change {subject} {WARNING}"));
        }
    }
}

#[test]
fn a_deletion_names_a_scheduled_rollout() {
    let node = node();
    let start = "rollout start f -e e --steps 50,100 --every 1h --at 2999-01-05T09:00Z";
    node.run(start).exits(0);
    node.run("policy delete f -e e --force")
        .exits(0)
        .complains(WARNING);
}

#[test]
fn a_deferred_deletion_warns_unless_it_follows_the_enable() {
    let node = node();
    node.run(ENABLE).exits(0);
    for (options, warns) in [
        ("--at 2999-01-04T09:00Z", true),
        ("--request-approval", true),
        ("--at 2999-01-06T09:00Z", false),
    ] {
        let said = node
            .run(&format!("policy delete f -e e {options} --dry-run"))
            .exits(0);
        assert_eq!(said.err.contains(WARNING), warns, "{options}: {}", said.err);
    }
}

#[test]
fn a_request_is_not_told_that_it_must_lapse() {
    let node = node();
    node.run(ENABLE).exits(0);
    node.run("policy delete f -e e --request-approval")
        .exits(0)
        .complains("if that is applied first, this change lapses");
}

#[test]
fn an_enable_warns_unless_it_precedes_the_scheduled_deletion() {
    let node = node();
    node.run("policy delete f -e e --at 2999-01-05T09:00Z")
        .exits(0);
    for (day, warns) in [("04", false), ("06", true)] {
        let said = node.run(&format!(
            "flag enable f -e e --at 2999-01-{day}T09:00Z --dry-run"
        ));
        let said = said.exits(0).prints("would be scheduled");
        let warned = said
            .err
            .contains("this change will enable the flag without its policy");
        assert_eq!(warned, warns, "{day}: {}", said.err);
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
    node.run_with("apply --prune --force --dry-run -f", &path)
        .exits(0)
        .complains(WARNING);
}
