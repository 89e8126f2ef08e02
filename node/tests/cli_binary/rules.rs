//! Single conditions, the rules of segments, and the question of `always_confirm`.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use rustix::pty;

use crate::support::Single;

fn node(lines: &[&str]) -> Single {
    let node = Single::start();
    for line in ["env create a", "flag create f"].iter().chain(lines) {
        node.run(line).exits(0);
    }
    node
}

#[test]
fn one_condition_changes_and_the_others_stay() {
    let node = node(&[]);
    node.run_with(
        "rule add f -e a --id pilot --serve on --when",
        &["country in DE", "--when", "plan in pro"],
    )
    .exits(0);
    node.run_with("rule edit f pilot -e a --condition", &["country in DE, AT"])
        .prints("country is DE or AT and plan is pro");
    node.run("flag get f -e a")
        .prints(r#"Rule 1 (pilot), for country in "DE", "AT" and plan in "pro": true"#);
    node.run_with("rule edit f 1 -e a --condition", &["age gt x"])
        .complains("--condition: ");
    node.run_with(
        "rule edit f 1 -e a --condition",
        &["a in b", "--when", "a in c"],
    )
    .exits(2);
}

#[test]
fn the_rules_of_a_segment_are_edited_and_its_members_stay() {
    let node = node(&["segment add s u1 -e a"]);
    for when in ["plan in pro", "age gt 3", "tier in x"] {
        node.run_with("rule add --segment s -e a --when", &[when])
            .exits(0);
    }
    node.run_with(
        "rule edit --segment s 1 -e a --condition",
        &["country in DE"],
    )
    .exits(0);
    node.run("rule move --segment s 3 --to 1 -e a").exits(0);
    node.run("rule remove --segment s 3 -e a").exits(0);
    node.run("rule remove --segment s 3 -e a")
        .complains("pennon rule list --segment s");
    node.run("rule edit --segment s 1 -e a --serve on").exits(2);
    node.run("rule list --segment s -e a")
        .prints(r#"1  tier in "x""#)
        .prints(r#"2  plan in "pro" and country in "DE""#);
    node.run("segment get s -e a").prints("u1");
}

#[test]
fn a_flag_lists_those_that_depend_on_it() {
    let node = node(&[
        "flag create g",
        "flag enable f -e a",
        "flag require g f -e a",
    ]);
    node.run("flag get f -e a")
        .prints("Flags that depend on it\n  g\n");
}

#[test]
fn enabling_an_archived_flag_says_that_it_stays_hidden() {
    let node = node(&["flag enable f -e a", "flag archive f"]);
    node.run("flag enable f -e a")
        .exits(0)
        .complains("stays hidden");
}

/// Runs a command on a terminal, and returns whether it succeeded.
fn answering(node: &Single, line: &str, answers: &str) -> bool {
    let keyboard = pty::openpt(pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY).unwrap();
    pty::grantpt(&keyboard).unwrap();
    pty::unlockpt(&keyboard).unwrap();
    let path = pty::ptsname(&keyboard, []).unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY;
    let terminal = rustix::fs::open(path, flags, rustix::fs::Mode::empty()).unwrap();
    let mut keyboard = File::from(keyboard);
    keyboard.write_all(answers.as_bytes()).unwrap();
    Command::new(env!("CARGO_BIN_EXE_pennon"))
        .args(line.split(' '))
        .env_clear()
        .env("PENNON_URL", &node.url)
        .stdin(terminal.try_clone().unwrap())
        .stderr(terminal)
        .stdout(Stdio::null())
        .status()
        .unwrap()
        .success()
}

#[test]
fn a_protected_environment_asks_before_an_enable_or_a_delete_only_with_its_setting() {
    let node = node(&["env edit a --protected true"]);
    assert!(answering(&node, "flag enable f -e a", "n\n"));
    node.run("env edit a --always-confirm true").exits(0);
    assert!(answering(&node, "flag disable f -e a", "n\n"));
    for line in [
        "flag enable f -e a",
        "flag enable f -e a -o json",
        "policy delete f -e a",
        "flag delete f --with-policies",
    ] {
        assert!(!answering(&node, line, "n\n"), "{line}");
    }
    node.run("flag get f -e a").prints("f in a: Turned off");
    assert!(answering(&node, "flag enable f -e a", "y\nlaunch day\n"));
    node.run("policy history f -e a").prints("launch day");
    assert!(answering(&node, "policy delete f -e a --yes", "n\n"));
    node.run("flag enable f -e a").exits(0);
}
