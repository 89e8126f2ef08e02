//! Single conditions, the rules of segments, and the question of a protected environment.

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

fn variant(node: &Single, attributes: &str) -> serde_json::Value {
    let line = format!("eval f -e a --subject u -o json {attributes}");
    node.run(&line).json()["variant"].clone()
}

#[test]
fn a_repeated_block_moves_before_a_rule_that_passes_it() {
    let node = node(&["flag rollout f on=0 -e a", "flag enable f -e a"]);
    let block = || node.run_with("rule add f -e a --serve off --when", &["country in FR"]);
    block().exits(0);
    node.run_with(
        "rule add f -e a --serve on --position 1 --when",
        &["tier in vip"],
    )
    .exits(0);
    assert_eq!(variant(&node, "--attr country=FR --attr tier=vip"), "on");
    block().complains_or_prints("moves to position 1");
    assert_eq!(variant(&node, "--attr country=FR --attr tier=vip"), "off");
    block().complains_or_prints("so none is added");
}

#[test]
fn a_decimal_with_a_trailing_zero_is_also_a_number() {
    let node = node(&["flag rollout f on=0 -e a", "flag enable f -e a"]);
    for when in ["price in 9.90, 10.00, 100.", "app_version in 1.10"] {
        node.run_with("rule add f -e a --serve on --when", &[when])
            .exits(0);
    }
    for (attribute, expected) in [
        ("price=9.9", "on"),
        ("price=10", "on"),
        ("price=1", "off"),
        ("price=100", "off"),
        ("app_version=1.1", "off"),
    ] {
        let served = variant(&node, &format!("--attr {attribute}"));
        assert_eq!(served, expected, "{attribute}");
    }
}

#[test]
fn a_moved_bound_claims_neither_a_gain_nor_a_loss_that_nobody_has() {
    let node = node(&["flag rollout f on=0 -e a", "flag enable f -e a"]);
    node.run_with("rule add f -e a --serve on --when", &["age >= 18"])
        .exits(0);
    for (condition, expected) in [
        ("age >= 21", "Takes it from some users where age is ≥ 18."),
        (
            "age >= 16",
            "Gives it to some users where age is ≥ 16. No loss was found.",
        ),
    ] {
        let edited = node.run_with("rule edit f 1 -e a -o json --condition", &[condition]);
        assert_eq!(edited.json()["movers"]["sentence"], expected);
    }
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
fn several_flags_are_edited_and_enabled_by_one_command() {
    let node = node(&["flag create g", "flag edit f g --owner ada"]);
    node.run("flag enable f typo g -e a").exits(3);
    node.run("policy get f -e a").exits(3);
    node.run("flag enable f g -e a --at +1d").exits(0);
    node.run("flag enable f g -e a").exits(0);
    for flag in ["f", "g"] {
        node.run(&format!("flag get {flag}")).prints("ada");
        node.run(&format!("eval {flag} -e a --subject u"))
            .prints("true");
        node.run(&format!("pending list -e a --flag {flag}"))
            .prints("scheduled");
    }
    node.run("flag edit f g --remove-tag x")
        .complains("cannot edit f");
}

#[test]
fn a_variant_in_use_names_every_environment() {
    let node = node(&["env create b", "flag enable f -e a", "flag enable f -e b"]);
    node.run("flag edit f --remove-variant on")
        .complains("policy f in a, policy f in b;");
}

#[test]
fn a_split_shows_its_attribute() {
    let node = node(&["flag rollout f -e a on=10,off=90 --bucket-by team"]);
    node.run("rule list f -e a").prints(" by team");
}

#[test]
fn a_moved_rule_has_a_title_in_words() {
    let node = node(&[]);
    for when in ["a in x", "b in y"] {
        node.run_with("rule add f -e a --serve on --when", &[when])
            .exits(0);
    }
    node.run("rule move f 2 --to 1 -e a --at +1d").exits(0);
    node.run("pending list").prints("reorder the rules");
}

#[test]
fn the_end_of_a_trial_names_the_customer() {
    let node = node(&[
        "flag target f acme globex -e a --serve on",
        "flag target f acme -e a --remove --at +1d",
    ]);
    node.run("pending list").prints("stop targeting acme");
    node.run("flag enable f -e a").complains("all targeted");
}

#[test]
fn deleting_an_environment_names_all_obstacles() {
    let node = node(&[
        "metric create m --kind conversion",
        "rollout start f -e a --steps 5,100 --every 1d --guard m",
        "env edit a --protected true",
    ]);
    node.run("env delete a --with-policies --yes")
        .complains("is protected")
        .complains("the guarded rollout a-");
    node.run("experiment list -e a").prints("A guard");
}

#[test]
fn an_experiment_on_a_new_boolean_says_what_it_does() {
    let node = node(&["metric create m --kind conversion"]);
    node.run("experiment start x --flag f --control false --metric m -e a")
        .complains("also turns it on");
    node.run("experiment ship x on -e a --dry-run")
        .prints("shipped: true");
    node.run("experiment ship x on -e a").exits(0);
    node.run("experiment list -e a").prints("shipped true");
}

#[test]
fn an_error_names_its_option() {
    let node = node(&[]);
    for (line, text) in [
        ("flag disable f -e a --at 2020-01-01T00:00Z", "--at: "),
        ("flag rollout f -e a on=1 --at 2020-01-01T00:00Z", "--at: "),
        ("flag rollout f -e a on=1 --rule x", "--rule: "),
        (
            "env edit a --staleness-bound 1h",
            "--staleness-bound: must be from 1s",
        ),
    ] {
        node.run(line).complains(text);
    }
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
fn a_protected_environment_asks_before_an_enable_or_a_delete() {
    let node = node(&[
        "env edit a --protected true",
        "flag edit f --add-tag t",
        r#"app put shop --value {"tags":["t"]}"#,
    ]);
    node.run("flag enable f -e a").exits(0);
    assert!(answering(&node, "flag disable f -e a", "n\n"));
    for line in [
        "flag enable f -e a",
        "flag enable f -e a -o json",
        "policy delete f -e a",
        "flag delete f --with-policies",
        "app delete shop",
    ] {
        assert!(!answering(&node, line, "n\n"), "{line}");
    }
    node.run("flag get f -e a").prints("f in a: Turned off");
    assert!(answering(&node, "flag enable f -e a", "y\nlaunch day\n"));
    node.run("policy history f -e a").prints("launch day");
    assert!(answering(&node, "policy delete f -e a --yes", "n\n"));
    node.run("flag enable f -e a").exits(0);
}
