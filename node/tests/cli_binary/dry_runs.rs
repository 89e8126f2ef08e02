//! `--dry-run` of the commands whose effect the node works out: each shows it, and changes nothing.

use crate::support::{Said, Single, eventually, free_address};

fn node() -> Single {
    let node = crate::import::node();
    for line in [
        "env create prod",
        "flag create f",
        "flag enable f -e prod",
        "flag rollout f -e prod on=0",
        "metric create buy --kind conversion",
    ] {
        node.run(line).exits(0);
    }
    node
}

/// Runs the dry run of a command, which must leave the audit log as it is.
fn dry(node: &Single, line: &str) -> Said {
    let log = || node.run("audit -o json").exits(0).json()["items"].take();
    let before = log();
    let said = node.run(&format!("{line} --dry-run"));
    assert_eq!(log(), before, "{line}");
    said
}

#[test]
fn experiments() {
    let node = node();
    let start = "experiment start x -e prod --flag f --control off --metric buy";
    dry(&node, start)
        .exits(0)
        .prints("experiment x in prod")
        .prints("+ Rule");
    node.run(start).exits(0);
    dry(&node, start).exits(4);
    dry(&node, "experiment stop x -e prod")
        .exits(0)
        .prints("- Rule");
    dry(&node, "experiment ship x on -e prod")
        .exits(0)
        .prints("policy f in prod");
    dry(&node, "experiment ship x nonsense -e prod").exits(1);
}

#[test]
fn rollouts() {
    let node = node();
    let start = "rollout start f -e prod --steps 10,100 --every 1d";
    dry(&node, start)
        .exits(0)
        .prints("a new pending change")
        .prints("10%");
    node.run(start).exits(0);
    eventually("the first step", || {
        let shown = node.run("rollout get f -e prod").out;
        shown.contains("running at 10%").then_some(())
    });
    dry(&node, start).exits(1).complains("cancel it first");
    dry(&node, "rollout pause f -e prod")
        .exits(0)
        .prints("would be paused");
    let cancel = dry(&node, "rollout cancel f -e prod").exits(0);
    cancel.prints("would be cancelled").prints("- Rule");
}

#[test]
fn approvals_and_schedules() {
    let node = node();
    let later = "flag disable f -e prod --at 2999-01-01T00:00:00Z";
    dry(&node, later)
        .exits(0)
        .prints("a new pending change")
        .prints("+ State: off");
    node.run("flag disable f -e prod").exits(0);
    node.run("env edit prod --require-approval true").exits(0);
    let enable = dry(&node, "flag enable f -e prod").exits(0);
    enable
        .prints("+ State: on")
        .complains("[approval-required]");
    let asked = node
        .run("flag enable f -e prod --request-approval -o json")
        .exits(0)
        .json();
    let id = asked["pending"].as_str().unwrap();
    dry(&node, &format!("pending approve {id}"))
        .exits(6)
        .complains("their own change");
    let approve = format!("pending approve {id} --override --reason urgent");
    dry(&node, &approve).exits(0).prints("+ State: on");
    dry(&node, &format!("pending cancel {id}"))
        .exits(0)
        .prints("would be cancelled");
    node.run("pending list --kind approval").exits(0).prints(id);
    node.run("pending list --kind schedule")
        .exits(0)
        .complains("no results");
}

#[test]
fn change_sets() {
    let node = node();
    let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    let line = format!("change -f {}", file.path().display());
    let delete = |more: &str| {
        let item =
            format!(r#"[{{"op":"delete","kind":"policy","environment":"prod","key":"f"{more}}}]"#);
        std::fs::write(&file, item).unwrap();
        dry(&node, &line)
    };
    delete("").exits(0).prints("- State: on");
    delete(r#","expected_version":1"#).exits(4);
}

#[test]
fn webhook_queues() {
    let receiver = free_address();
    let url = format!("http://{receiver}/");
    let node = Single::start_with(&[("PENNON_WEBHOOK_ALLOW", &url)]);
    let node = crate::import::at_current_level(node);
    node.run(&format!("webhook create chat {url}")).exits(0);
    node.run("flag create f").exits(0);
    let ids = || {
        let listed = node.run("webhook deliveries chat -o json").exits(0).json();
        let items = listed["items"].as_array().unwrap().iter();
        Vec::from_iter(items.map(|one| one["id"].as_str().unwrap().to_owned()))
    };
    let id = eventually("an undelivered event", || ids().pop());
    dry(&node, &format!("webhook discard chat {id}"))
        .exits(0)
        .prints("would discard 1 event");
    dry(&node, &format!("webhook redeliver chat {id}"))
        .exits(0)
        .prints("would send 1 event");
    dry(&node, "webhook enable chat")
        .exits(0)
        .prints("would send");
    dry(&node, "webhook discard chat unknown").exits(3);
    assert!(ids().contains(&id));
}

fn with_enabled_flag() -> Single {
    let node = crate::import::node();
    for line in ["env create e", "flag create f", "flag enable f -e e"] {
        node.run(line).exits(0);
    }
    node
}

#[test]
fn a_review_says_in_words_what_happens_to_an_experiment() {
    let node = with_enabled_flag();
    node.run("metric create m --kind conversion").exits(0);
    let start = "experiment start x -e e --flag f --control off --metric m";
    let review = node.run(&format!("{start} --dry-run")).exits(0);
    review.prints("+ phase 1: 50% false / 50% true, running");
    node.run(start).exits(0);
    let review = node.run("experiment stop x -e e --dry-run").exits(0);
    let text = review.prints("+ phase 1: 50% false / 50% true, ended").out;
    assert!(!text.contains('{'), "{text}");
    node.run("flag rollout f on=70 --rule 1 -e e --dry-run")
        .complains("this begins phase 2 of experiment x in e;");
    node.run("policy delete f -e e --dry-run")
        .complains("note: this ends experiment x in e\n");
}

#[test]
fn the_dry_run_of_an_edit_warns_of_a_missing_approval() {
    let node = with_enabled_flag();
    node.run("env edit e --require-approval true").exits(0);
    let edit = "flag rollout f on=5 -e e";
    let review = node.run(&format!("{edit} --dry-run")).exits(0);
    review.complains("[approval-required]");
    node.run(edit).exits(6);
}

#[test]
fn apply_and_import_fail_where_their_writes_would() {
    let (node, directory) = (node(), tempfile::tempdir().unwrap());
    let root = directory.path().display();
    node.run(&format!("export -f {root}/files")).exits(0);
    let policy = r#"{"enabled": true, "default": {"variant": "nope"}}"#;
    let file = format!("{root}/files/environments/prod/policies/f.json");
    std::fs::write(file, policy).unwrap();
    let flagd = r#"{"flags": {"g": {"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "on"}}}"#;
    std::fs::write(format!("{root}/flagd.json"), flagd).unwrap();
    node.run(r#"setting put limits --value {"flags":1}"#)
        .exits(0);
    let apply = format!("apply --force --yes -f {root}/files");
    let import = format!("import --from flagd -e prod --yes -f {root}/flagd.json");
    for (line, fault) in [(apply, "policies/f.json /default"), (import, "flags")] {
        dry(&node, &line).exits(1).complains(fault);
        node.run(&line).exits(1).complains(fault);
    }
}

#[test]
fn apply_names_the_experiment_that_it_ends() {
    let (node, directory) = (node(), tempfile::tempdir().unwrap());
    let root = directory.path().display();
    node.run(&format!("export -f {root}")).exits(0);
    let flag = r#"{"type": "boolean", "variants": {"on": true}, "off_variant": "on"}"#;
    for n in 0..50 {
        std::fs::write(format!("{root}/flags/g{n}.json"), flag).unwrap();
    }
    node.run("experiment start x -e prod --flag f --control off --metric buy")
        .exits(0);
    let apply = format!("apply --force --yes -f {root}");
    for said in [dry(&node, &apply), node.run(&apply)] {
        said.exits(0).prints("removes the rule of experiment x");
    }
}
