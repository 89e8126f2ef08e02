//! `pennon import` as a command. `scripts/suite conformance` compares its results with the vendors'.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Said, Single, eventually};

pub(crate) fn node() -> Single {
    at_current_level(Single::start())
}

pub(crate) fn at_current_level(node: Single) -> Single {
    eventually("the current feature level", || {
        node.run("cluster status -o json").json()["feature_level"]
            .as_u64()
            .filter(|level| *level == u64::from(pennon_raft_store::level::FEATURE_LEVEL))
    });
    node
}

fn import(node: &Single, options: &str, text: &str) -> Said {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("flags.json");
    std::fs::write(&file, text).unwrap();
    node.run_with(
        &format!("import -e prod {options} -f"),
        &[file.to_str().unwrap()],
    )
}

fn flagd(default: &str) -> String {
    let flag = |targeting: Value| json!({"state": "ENABLED", "variants": {"a": 1, "b": 2}, "defaultVariant": default, "targeting": targeting});
    json!({"flags": {"f": flag(json!({})), "sum": flag(json!({"+": [{"var": "x"}, 1]}))}})
        .to_string()
}

fn value(node: &Single) -> Value {
    node.run("eval f -e prod --subject u -o json").json()["value"].take()
}

#[test]
fn an_import_is_repeatable_and_keeps_a_kill_switch() {
    let node = node();
    let run = |default| import(&node, "--from flagd --yes", &flagd(default));
    run("a")
        .exits(7)
        .prints("1 exact, 0 approximated, 1 refused");
    assert_eq!(value(&node), 1);
    run("a").exits(7).prints("nothing to change");
    run("b").exits(7);
    assert_eq!(value(&node), 2);
    node.run("flag disable f -e prod").exits(0);
    run("b").exits(4).complains("--force");
    assert_eq!(value(&node), Value::Null);
}

#[test]
fn bad_input_changes_nothing() {
    let (node, text) = (node(), flagd("a"));
    import(&node, "--from flagd", &text).complains("--yes");
    import(&node, "--from flagd --yes", &text[..40])
        .exits(2)
        .complains("line 1");
    import(&node, "--from unleash --yes", &text)
        .exits(2)
        .complains("format of flagd");
    node.run("env create prod").exits(0);
    node.run("flag create f").exits(0);
    import(&node, "--from flagd --yes", &text)
        .exits(4)
        .prints("nothing to change")
        .complains("--prefix");
    assert_eq!(
        node.run("audit -o json").json()["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn written_files_apply_and_keep_the_environment() {
    let (node, dir) = (node(), TempDir::new().unwrap());
    node.run(r#"env put prod --value {"name":"Live"}"#).exits(0);
    import(
        &node,
        &format!("--from flagd --out {}", dir.path().display()),
        &flagd("b"),
    )
    .exits(7);
    node.run(&format!("apply --yes -f {}", dir.path().display()))
        .exits(0);
    assert_eq!(value(&node), 2);
    node.run("env get prod").prints("Live");
}

/// A flagd file whose flags serve `variant`. Those in capitals are disabled.
fn flags(keys: &str, variant: &str) -> String {
    let flag = |key: &str| {
        let state = if key == key.to_lowercase() {
            "ENABLED"
        } else {
            "DISABLED"
        };
        (
            key.to_lowercase(),
            json!({"state": state, "variants": {"a": 1, "b": 2}, "defaultVariant": variant}),
        )
    };
    json!({"flags": keys.split(' ').map(flag).collect::<Value>()}).to_string()
}

const YES: &str = "--from flagd --yes";

#[test]
fn a_dropped_flag_fails_the_import_until_it_is_pruned() {
    let node = node();
    import(&node, YES, &flags("f g", "a")).exits(0);
    let report = import(&node, "--from flagd --yes -o json", &flags("g", "a"))
        .exits(7)
        .json();
    assert_eq!(
        (&report["flags"][0]["key"], &report["flags"][0]["status"]),
        (&json!("f"), &json!("dropped"))
    );
    import(&node, "--from flagd --prune --dry-run", &flags("g", "a"))
        .exits(0)
        .prints("1 to delete");
    assert_eq!(value(&node), 1);
    let pruned = import(
        &node,
        "--from flagd --yes --prune -o json",
        &flags("g", "a"),
    )
    .exits(0)
    .json();
    node.run("flag get f").prints("archived");
    node.run(&format!("undo {} --yes", pruned["version"]))
        .exits(0);
    assert_eq!(value(&node), 1);
}

#[test]
fn off_arrives_while_the_rest_waits_for_an_approval() {
    let node = node();
    import(&node, YES, &flags("f g", "a")).exits(0);
    node.run(r#"env put prod --value {"require_approval":true}"#)
        .exits(0);
    let report = import(
        &node,
        "--from flagd --yes --request-approval -o json",
        &flags("F g", "b"),
    )
    .exits(0)
    .json();
    assert!(
        report["pending"].is_string() && report["flags"][1]["differs"] == true,
        "{report}"
    );
    assert_eq!(value(&node), Value::Null);
}

#[test]
fn what_release_0_2_imported_is_adopted_from_the_history() {
    let node = node();
    let flag = json!({"type": "number", "variants": {"a": 1, "b": 2, "caller-default": null}, "off_variant": "caller-default", "tags": ["from-flagd"]});
    node.run("env create prod").exits(0);
    for key in ["f", "g"] {
        for line in [
            format!("flag put {key} --value {flag}"),
            format!(
                r#"policy put {key} -e prod --value {{"enabled":true,"default":{{"variant":"a"}}}}"#
            ),
        ] {
            node.run_with(&line, &["--reason", "imported from flagd"])
                .exits(0);
        }
    }
    node.run("flag disable g -e prod").exits(0);
    import(&node, YES, &flags("f g", "b"))
        .exits(4)
        .prints("kill switch")
        .complains("vendor in: g");
    assert_eq!(value(&node), 2);
}

#[test]
fn a_promotion_is_a_local_edit_and_an_undone_import_is_not() {
    let (node, dir) = (node(), TempDir::new().unwrap());
    let file = dir.path().join("dev.json");
    std::fs::write(&file, flags("f", "b")).unwrap();
    node.run(&format!("import -e dev {YES} -f {}", file.display()))
        .exits(0);
    import(&node, YES, &flags("f", "a")).exits(0);
    let second = import(&node, "--from flagd --yes -o json", &flags("f", "b"))
        .exits(0)
        .json();
    node.run(&format!("undo {} --yes", second["version"]))
        .exits(0);
    import(&node, YES, &flags("f", "a"))
        .exits(0)
        .prints("nothing to change");
    node.run("flag promote f --from dev --to prod --yes")
        .exits(0);
    import(&node, YES, &flags("f", "a"))
        .exits(4)
        .prints("edited in Pennon: default");
    assert_eq!(value(&node), 2);
}

#[test]
fn the_record_survives_a_backup_without_its_history() {
    let (first, second, dir) = (node(), node(), TempDir::new().unwrap());
    let backup = dir.path().join("backup").display().to_string();
    import(&first, YES, &flags("f", "a")).exits(0);
    first.run(&format!("backup {backup}")).exits(0);
    second.run(&format!("restore --yes {backup}")).exits(0);
    import(&second, YES, &flags("f", "b")).exits(0);
    assert_eq!(value(&second), 2);
}

#[test]
fn apply_takes_a_newer_record_for_no_manual_change() {
    let (node, dir) = (node(), TempDir::new().unwrap());
    let root = dir.path().display();
    import(&node, YES, &flags("f", "a")).exits(0);
    node.run(&format!("export -f {root}")).exits(0);
    import(
        &node,
        "--from flagd --yes --force --source renamed",
        &flags("f", "a"),
    )
    .exits(0)
    .prints("2 to update");
    node.run(&format!("diff -f {root}"))
        .exits(0)
        .prints("no differences");
}

#[test]
fn files_are_merged_like_a_cluster() {
    let (node, dir) = (node(), TempDir::new().unwrap());
    let out = format!("--from flagd --out {}", dir.path().display());
    import(&node, &out, &flags("f g h", "a")).exits(0);
    let policy = |key: &str| {
        dir.path()
            .join(format!("environments/prod/policies/{key}.json"))
    };
    let killed = std::fs::read_to_string(policy("g"))
        .unwrap()
        .replacen("true", "false", 1);
    std::fs::write(policy("g"), killed).unwrap();
    import(&node, &format!("{out} --prune"), &flags("f g", "b"))
        .exits(4)
        .complains("vendor in: g");
    assert!(!policy("h").exists());
    node.run("env create prod").exits(0);
    node.run(&format!("apply --yes -f {}", dir.path().display()))
        .exits(0);
    assert_eq!(value(&node), 2);
    node.run("eval g -e prod --subject u").prints("DISABLED");
}

#[test]
fn a_promotion_keeps_the_targets_off_variant_and_ignores_segment_records() {
    let (node, dir) = (node(), TempDir::new().unwrap());
    let file = |off: u8| {
        let clause = json!({"attribute": "key", "op": "segmentMatch", "values": ["beta"]});
        let flag = json!({
            "on": true, "variations": [1, 2], "offVariation": off, "salt": "s",
            "rules": [{"variation": 1, "clauses": [clause]}], "fallthrough": {"variation": 0},
        });
        json!({"flags": {"f": flag, "g": flag}, "segments": {"beta": {"included": ["ann"]}}})
    };
    let dev = dir.path().join("dev.json");
    std::fs::write(&dev, file(0).to_string()).unwrap();
    let options = "--from launchdarkly --yes";
    node.run(&format!("import -e dev {options} -f {}", dev.display()))
        .exits(0);
    import(&node, options, &file(1).to_string()).exits(0);
    node.run("flag promote f --from dev --to prod --yes")
        .exits(0);
    import(&node, options, &file(1).to_string())
        .exits(0)
        .prints("nothing to change");
    node.run("flag disable f -e prod").exits(0);
    assert_eq!(value(&node), 2);
}
