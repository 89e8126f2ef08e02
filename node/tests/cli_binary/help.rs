//! Completions, schemas and the examples in the help.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Single, run};

fn policy_example() -> String {
    let help = run(&["policy", "put", "--help"], &[]).exits(0).out;
    let (_, rest) = help.split_once("--value '").unwrap();
    rest.split_once('\'').unwrap().0.to_owned()
}

#[test]
fn the_policy_in_the_help_targets_an_email_domain() {
    let node = Single::with_flag();
    node.run_with(
        "policy put web/new:ui --env prod --value",
        &[&policy_example()],
    )
    .exits(0);
    let explain = "explain web/new:ui --env prod --subject u --attr";
    node.run_with(explain, &["email=a@example.com"])
        .exits(0)
        .prints("staff: serves true");
    node.run_with(explain, &["email=a@example.org"])
        .exits(0)
        .prints("10%");
}

#[test]
fn completions_exist_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        run(&["completions", shell], &[])
            .exits(0)
            .prints("segment")
            .prints("if-version");
    }
    run(&["completions", "csh"], &[]).exits(2).complains("bash");
}

#[test]
fn bash_completes_a_verb() {
    let script = r#"eval "$("$0" completions bash)"
        COMP_WORDS=(pennon policy und) COMP_CWORD=2
        _pennon pennon und policy
        echo "${COMPREPLY[@]}""#;
    let output = Command::new("bash")
        .args(["-c", script, env!("CARGO_BIN_EXE_pennon")])
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"undo\n", "{output:?}");
}

#[test]
fn schemas_accept_valid_documents_and_reject_invalid_ones() {
    let policy: Value = serde_json::from_str(&policy_example()).unwrap();
    let flag = json!({"type": "boolean", "variants": {"on": true}, "off_variant": "on"});
    let changes = json!([{"op": "put", "kind": "flag", "key": "f", "value": flag}]);
    for (kind, valid, pointer) in [
        ("flag", flag, "/type"),
        ("policy", policy, "/rules/0/when/0/op"),
        ("segment", json!({"included": ["alice"]}), "/included"),
        ("environment", json!({"protected": true}), "/protected"),
        ("application", json!({"tags": ["shop"]}), "/tags"),
        ("setting", json!({"flags": 10}), "/flags"),
        ("change-set", changes, "/0/op"),
    ] {
        let schema = run(&["schema", kind], &[]).exits(0).json();
        let validator = jsonschema::validator_for(&schema).unwrap();
        assert!(validator.is_valid(&valid), "{kind}: {valid}");
        let mut invalid = valid;
        *invalid.pointer_mut(pointer).unwrap() = json!("nonsense");
        assert!(!validator.is_valid(&invalid), "{kind}: {invalid}");
    }
    run(&["schema", "polcy"], &[]).exits(2).complains("policy");
}

/// The sections of the generated reference: a command and its text.
fn reference() -> Vec<(String, String)> {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
    let page = std::fs::read_to_string(file).unwrap();
    let (commands, _) = page.split_once("\n## Write options").unwrap();
    let page = commands.replace("\n### ", "\n## ");
    let sections = page
        .split("\n## pennon ")
        .filter_map(|text| text.split_once('\n'));
    sections
        .skip(1)
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .collect()
}

#[test]
fn the_help_lists_each_command_once_with_everyday_work_first() {
    let help = run(&["--help"], &[]).exits(0).out;
    let (commands, _) = help.split_once("\nOptions:\n").unwrap();
    assert!(commands.contains("\n\nFlags:\n  flag "), "{help}");
    assert!(commands.find("\nFlags:") < commands.find("\nRunning a cluster:"));
    let mut names = reference();
    names.retain(|(name, _)| !name.contains(' '));
    assert!(names.len() > 40);
    for (name, _) in names {
        assert_eq!(
            commands.matches(&format!("\n  {name} ")).count(),
            1,
            "{name}"
        );
    }
}

#[test]
fn the_short_help_of_daily_commands_fits_on_a_screen() {
    for (name, expected) in [
        ("", "Other commands: app "),
        ("flag", "  disable "),
        ("flag list", "--tag"),
        ("flag enable", "--once"),
        ("flag disable", "--when"),
        ("flag rollout", "--rule"),
        ("rule add", "--serve"),
        ("segment add", "--from-file"),
        ("pending move", "--at <TIME>"),
        ("explain", "--subject"),
        ("undo", "--since"),
        ("sync", "--prune"),
    ] {
        let words = Vec::from_iter(name.split_whitespace().chain(["-h"]));
        let help = run(&words, &[]).exits(0).prints(expected).out;
        assert!(help.lines().count() <= 30, "{help}");
        assert!(!help.contains("--token-file"), "{help}");
    }
}

#[test]
fn every_command_has_a_short_help() {
    for (name, _) in reference() {
        let words = Vec::from_iter(name.split(' ').chain(["-h"]));
        run(&words, &[])
            .exits(0)
            .prints(&format!("More: pennon {name} --help"));
    }
}

#[test]
fn the_short_help_has_the_whole_of_a_long_example() {
    run(&["policy", "put", "-h"], &[])
        .exits(0)
        .prints("    ]}}\n  }'\n\nMore:");
}

#[test]
fn the_topics_have_the_shared_options() {
    for (topic, own, other) in [
        ("gates", "--min-reads <N>", "--url"),
        ("receipts", "--ack <WHAT>", "--max-moved"),
        ("connections", "--ca-file <FILE>", "--ack"),
    ] {
        let help = run(&["help", topic], &[]).exits(0).prints(own).out;
        assert!(!help.contains(other), "{help}");
    }
    run(&["help", "nothing"], &[]).exits(2);
}

/// The commands that change nothing in a cluster's configuration, events, queues or members.
const NOT_WRITING: &[&str] = &[
    // These verbs only read, on any object.
    "list",
    "get",
    "history",
    "diff",
    "status",
    "compare",
    "usage",
    "results",
    "cleanup",
    "manifest",
    "deliveries",
    "eval",
    "explain",
    "watch",
    "clients",
    "audit",
    "replay",
    "doctor",
    "whoami",
    "schema",
    "completions",
    "webhook test",
    // These write local files, or run nodes.
    "export",
    "backup",
    "backup verify",
    "recover",
    "tls create",
    "init",
    "serve",
    "relay",
    "dev",
    // These begin and end the user's own session.
    "login",
    "logout",
];

#[test]
fn every_writing_command_has_a_dry_run_and_an_example() {
    let all = reference();
    let is_group = |name: &str| {
        all.iter()
            .any(|(other, _)| other.starts_with(&format!("{name} ")))
    };
    let mut writing = 0;
    for (name, _) in all.iter().filter(|(name, _)| !is_group(name)) {
        let words = Vec::from_iter(name.split(' ').chain(["--help"]));
        let verb = words[words.len() - 2];
        if NOT_WRITING.contains(&verb) || NOT_WRITING.contains(&name.as_str()) {
            continue;
        }
        let help = run(&words, &[]).exits(0);
        help.prints("  --dry-run")
            .prints(&format!("  pennon {name} "));
        writing += 1;
    }
    assert!(writing > 70, "{writing}");
}

#[test]
fn the_reference_states_shared_options_once() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/cli.md");
    let page = std::fs::read_to_string(file).unwrap();
    for option in [
        "--ack <",
        "--attr-json <",
        "--create`",
        "--request-approval` |  |  | Apply",
        "--url <",
    ] {
        assert_eq!(page.matches(&format!("| `{option}")).count(), 1, "{option}");
    }
}

#[test]
fn the_two_rollout_commands_point_to_each_other() {
    let help = |first, second| crate::support::run(&[first, second, "--help"], &[]).exits(0);
    help("flag", "rollout").prints("rollout start");
    help("rollout", "start").prints("flag rollout");
}
