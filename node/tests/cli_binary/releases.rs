//! Approvals, schedules and rollouts from the command line.

#[test]
fn every_writing_command_meets_the_approval_requirement() {
    let (node, directory) = (crate::import::node(), tempfile::tempdir().unwrap());
    let (files, backup) = (
        directory.path().join("files"),
        directory.path().join("backup"),
    );
    for line in [
        "env create test",
        "env create prod",
        "flag create f",
        "flag enable f -e test",
        "flag disable f -e prod",
    ] {
        node.run(line).exits(0);
    }
    node.run("flag enable f -e prod").exits(0);
    node.run_with("export -f", &[files.to_str().unwrap()])
        .exits(0);
    node.run_with("backup", &[backup.to_str().unwrap()])
        .exits(0);
    node.run(r#"env put prod --value {"require_approval":true}"#)
        .exits(0);
    let disabled = node.run("flag disable f -e prod -o json").exits(0).json()["version"].clone();
    let archived = r#"{"type":"boolean","variants":{"on":true,"off":false},"off_variant":"off","archived":true}"#;
    std::fs::write(files.join("flags/f.json"), archived).unwrap();
    for line in [
        "flag enable f -e prod",
        "flag rollout f -e prod on=10",
        "flag archive f",
        "segment add s -e prod u",
        &format!("undo {disabled}"),
        &format!("apply --yes --keep -f {}", files.display()),
        &format!("restore --yes {}", backup.display()),
    ] {
        node.run(line)
            .exits(6)
            .complains("prod requires approval")
            .complains("--request-approval");
    }

    let id = node
        .run("flag rollout f -e prod on=10 --request-approval -o json")
        .exits(0)
        .json()["pending"]
        .as_str()
        .unwrap()
        .to_owned();
    node.run("pending list --kind approval")
        .exits(0)
        .prints(&id)
        .prints("change policy f in prod");
    node.run(&format!("pending get {id}"))
        .exits(0)
        .prints("10%");
    node.run(&format!("pending approve {id}"))
        .exits(6)
        .complains("their own change");
    node.run(&format!("pending approve {id} --override --reason alone"))
        .exits(0);
    node.run(&format!("pending get {id}"))
        .exits(0)
        .prints("overridden");
}

#[test]
fn schedules_and_rollouts_are_listed_and_stopped() {
    let node = crate::import::node();
    for line in ["env create e", "flag create f"] {
        node.run(line).exits(0);
    }
    node.run("flag enable f -e e --at 2999-01-05T09:00 --dry-run")
        .exits(0)
        .complains("note: 2999-01-05T09:00 is 2999-01-05 09:00:00");
    let id = node
        .run("flag enable f -e e --at 2999-01-05T10:00+01:00 -o json")
        .exits(0)
        .json()["pending"]
        .as_str()
        .unwrap()
        .to_owned();
    node.run("pending list --kind schedule")
        .exits(0)
        .prints("scheduled for 2999-01-05T09:00:00Z");
    node.run("flag disable f -e e").exits(0).complains(&id);
    node.run("pending list --kind schedule")
        .exits(0)
        .prints("suspended");
    node.run(&format!("pending cancel {id}"))
        .exits(0)
        .prints("cancelled");
    node.run("rollout start f -e e --steps 5,1 --every 1h")
        .exits(1)
        .complains("--steps");
    node.run("rollout start f -e e --steps 1,5,100 --every 1h")
        .exits(0);
    node.run("rollout pause f -e e").exits(0).prints("paused");
    let node = node.restart();
    node.run("rollout get f -e e")
        .exits(0)
        .prints("1%, 5%, 100%, one step every 1h");
    node.run("rollout cancel f -e e")
        .exits(0)
        .prints("cancelled");
    assert_eq!(
        node.run("policy get f -e e -o json").exits(0).json()["value"]["enabled"],
        false
    );
}

fn with_flag() -> crate::support::Single {
    let node = crate::import::node();
    for line in ["env create e", "flag create f", "flag enable f -e e"] {
        node.run(line).exits(0);
    }
    node
}

#[test]
fn a_stuck_change_shows_wherever_its_user_looks() {
    let node = with_flag();
    node.run("segment add s -e e u").exits(0);
    node.run("flag rollout f -e e on=50 --at 2999-01-05T09:00Z")
        .exits(0);
    node.run("flag rollout f -e e on=20")
        .exits(0)
        .complains("lapses");
    let rule = r#"{"when":[{"op":"in_segment","values":["s"]}],"serve":{"variant":"on"}}"#;
    let mut policy = node.run("policy get f -e e -o json").json()["value"].take();
    policy["rules"] = serde_json::from_str(&format!("[{rule}]")).unwrap();
    node.run(&format!(
        "policy put f -e e --at 2999-01-06T09:00Z --value {policy}"
    ))
    .exits(0);
    node.run("segment delete s -e e")
        .exits(0)
        .complains("can no longer be applied");
    node.run("flag disable f -e e")
        .exits(0)
        .complains("is suspended");
    node.run("flag enable f -e e")
        .exits(0)
        .complains("stays suspended");
    for state in ["lapsed", "suspended"] {
        node.run("doctor").prints(&format!("is {state}"));
        node.run("pending list --kind schedule")
            .exits(0)
            .prints(state);
        assert!(
            node.run("flag list -e e")
                .exits(0)
                .out
                .to_lowercase()
                .contains(state)
        );
    }
}

#[test]
fn revoking_a_token_names_the_changes_that_it_suspends() {
    let node = with_flag();
    let admin = node
        .run("token create --kind admin")
        .exits(0)
        .out
        .trim()
        .to_owned();
    let run = |token: &str, line: &str| node.run(&format!("{line} --token {token}")).exits(0);
    let writer = run(&admin, "token create --kind writer -e e")
        .out
        .trim()
        .to_owned();
    run(&writer, "flag rollout f -e e on=50 --at 2999-01-05T09:00Z");
    run(&writer, "flag disable f -e e --at 2999-01-06T09:00Z");
    let revoked =
        run(&admin, &format!("token revoke {writer}")).complains("its author was revoked");
    assert!(!revoked.err.contains("disable f"), "{}", revoked.err);
}

#[test]
fn a_member_can_be_scheduled_to_come_and_to_go() {
    let node = with_flag();
    node.run("segment add s -e e other").exits(0);
    node.run("segment add s -e e u --at 2999-01-05T09:00Z")
        .exits(0);
    node.run("segment remove s -e e u --at 2999-01-06T09:00Z")
        .exits(0)
        .prints("scheduled for");
}

#[track_caller]
fn assert_schedules_nothing(node: &crate::support::Single, edit: &str) {
    let pending = || node.run("pending list -o json").exits(0).json()["items"].take();
    let before = pending();
    let line = format!("{edit} --at 2999-01-06T09:00Z");
    node.run(&line)
        .exits(0)
        .prints("nothing to change")
        .complains("warning: nothing was scheduled");
    for options in ["-o json", "-o json --dry-run"] {
        let preview = node.run(&format!("{line} {options}")).exits(0).json();
        let last = preview["warnings"].as_array().unwrap().last().unwrap();
        assert_eq!(last["code"], "nothing-scheduled");
        assert_eq!(preview["changes"], serde_json::json!([]));
    }
    assert_eq!(pending(), before);
}

#[test]
fn a_scheduled_edit_that_changes_nothing_only_warns() {
    assert_schedules_nothing(&with_flag(), "flag rollout f -e e on=100");
}

#[test]
fn a_scheduled_edit_that_repeats_an_earlier_one_only_warns() {
    let node = with_flag();
    node.run("flag rollout f -e e on=50 --at 2999-01-05T09:00Z")
        .exits(0);
    assert_schedules_nothing(&node, "flag rollout f -e e on=50");
}

#[test]
fn disabling_a_negated_prerequisite_says_what_it_turns_on() {
    let node = with_flag();
    node.run("flag create fallback").exits(0);
    let policy = r#"{"enabled":true,"default":{"variant":"on"},"prerequisites":[{"flag":"f","variants":["on"],"negate":true}]}"#;
    node.run(&format!("policy put fallback -e e --value {policy}"))
        .exits(0);
    for line in [
        "flag disable f -e e --at 2999-01-05T09:00Z",
        "flag disable f -e e",
    ] {
        node.run(line).exits(0).complains("turns fallback on");
    }
}

#[test]
fn a_scheduled_edit_starts_from_the_changes_that_are_scheduled_before_it() {
    let node = with_flag();
    node.run("flag rollout f -e e on=10 --bucket-by org --at 2999-01-05T09:00Z")
        .exits(0);
    node.run("flag rollout f -e e on=50 --at 2999-01-06T09:00Z")
        .exits(0)
        .prints("+ Default: serve 50% true / 50% false (bucket_by org)");
    node.run("flag rollout f -e e on=100 --at 2999-01-07T09:00Z")
        .exits(0);
    node.run("flag target f u1 -e e --serve off").exits(0);
    let changes = node.run("pending list --kind schedule").exits(0);
    assert_eq!(changes.out.matches("scheduled for").count(), 3);
}

#[test]
fn a_scheduled_edit_starts_from_changes_that_were_scheduled_out_of_order() {
    let node = with_flag();
    node.run("flag rollout f -e e on=10").exits(0);
    for (percent, day) in [(100, 6), (50, 2)] {
        let line = format!("flag rollout f -e e on={percent} --at 2999-01-0{day}T09:00Z");
        node.run(&line).exits(0);
    }
    for (percent, day) in [(50, 8), (0, 9)] {
        let line = format!("flag rollout f -e e on={percent} --at 2999-01-0{day}T09:00Z");
        node.run(&line).exits(0).prints("scheduled for");
    }
}

#[test]
fn the_effect_of_a_scheduled_change_says_which_other_ones_it_ignores() {
    let node = with_flag();
    node.run("flag create g").exits(0);
    let policy = r#"{"enabled":true,"default":{"variant":"off"},"prerequisites":[{"flag":"f","variants":["on"]}]}"#;
    node.run(&format!("policy put g -e e --value {policy}"))
        .exits(0);
    node.run("flag disable f -e e --at 2999-01-04T09:00Z")
        .exits(0);
    let scheduled = node.run("flag rollout g -e e on=50 --at 2999-01-05T09:00Z -o json");
    let id = scheduled.exits(0).json()["pending"].take();
    node.run(&format!("pending get {}", id.as_str().unwrap()))
        .prints("these figures ignore the pending changes of the policy f in e");
}

#[test]
fn a_write_names_the_pending_changes_that_it_affects() {
    let node = with_flag();
    node.run("segment add staff -e e u").exits(0);
    node.run("flag create g").exits(0);
    node.run_with("rule add g -e e --serve on --when", &["in_segment staff"])
        .exits(0);
    for line in [
        "flag enable g -e e --at 2999-01-05T09:00Z",
        "flag target f u1 -e e --serve on --at 2999-01-05T09:00Z",
    ] {
        node.run(line).exits(0);
    }
    for (line, warning) in [
        ("flag rollout g -e e on=100", "(enable g in e) has changed"),
        ("flag disable g -e e", "is suspended"),
        (
            "flag target f u1 -e e --serve off",
            "lapses: another change wrote the same part",
        ),
        (
            "flag disable f -e e --request-approval --at 2999-01-06T09:00Z",
            "does not run until it is approved",
        ),
        (
            r#"env put e --value {"require_approval":true}"#,
            "will wait for an approval",
        ),
    ] {
        node.run(line).exits(0).complains(warning);
    }
}

#[test]
fn the_lists_say_that_a_request_is_overdue() {
    let node = crate::import::node();
    node.run("env create e").exits(0);
    node.run("flag create f").exits(0);
    let at = jiff::Timestamp::now();
    node.run(&format!(
        "flag enable f -e e --request-approval --at {at:.0}"
    ))
    .exits(0);
    for list in ["pending list", "flag list -e e"] {
        let is_overdue = || node.run(list).exits(0).out.contains("(overdue)");
        crate::support::eventually(list, || is_overdue().then_some(()));
    }
}
