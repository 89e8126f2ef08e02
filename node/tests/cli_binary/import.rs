//! `pennon import` as a command. `scripts/conformance` compares its results with the vendors'.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Said, Single, eventually};

pub(crate) fn node() -> Single {
    let node = Single::start();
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
        .exits(0)
        .prints("1 exact, 0 approximated, 1 refused");
    assert_eq!(value(&node), 1);
    run("a").exits(0).prints("nothing to change");
    run("b").exits(0);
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
        .complains("--from flagd");
    node.run("flag create f").exits(0);
    import(&node, "--from flagd --yes", &text)
        .exits(4)
        .complains("nothing was changed");
    assert_eq!(
        node.run("audit -o json").json()["items"]
            .as_array()
            .unwrap()
            .len(),
        1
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
    .exits(0);
    node.run(&format!("apply --yes -f {}", dir.path().display()))
        .exits(0);
    assert_eq!(value(&node), 2);
    node.run("env get prod").prints("Live");
}
