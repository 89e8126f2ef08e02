//! Imported flags together with schedules, experiments, rollouts and backups.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::import::node;
use crate::support::{Said, Single};

const LATER: &str = "--at 2999-01-01T00:00:00Z";

fn import(node: &Single, options: &str, document: &Value) -> Said {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("flags.json");
    std::fs::write(&file, document.to_string()).unwrap();
    let line = format!("import --yes {options} -f");
    node.run_with(&line, &[file.to_str().unwrap()])
}

fn flagd(state: &str, value: &str) -> Value {
    let variants = json!({"a": value, "b": "other"});
    json!({"flags": {"f": {"state": state, "variants": variants, "defaultVariant": "a"}}})
}

/// 20%, and then `more` strategies.
fn unleash(more: &[Value]) -> Value {
    let share = json!({"name": "flexibleRollout", "parameters": {"rollout": "20"}});
    let strategies = [&[share], more].concat();
    json!({"version": 2, "features": [{"name": "f", "enabled": true, "strategies": strategies}]})
}

fn testers() -> Value {
    json!({"name": "userWithId", "parameters": {"userIds": "ann"}})
}

fn policy(node: &Single, environment: &str) -> Value {
    let got = node.run(&format!("policy get f -e {environment} -o json"));
    got.json()["value"].take()
}

#[test]
fn a_pending_change_that_would_undo_the_vendors_off_fails_the_import() {
    let (node, off) = (node(), flagd("DISABLED", "x"));
    import(&node, "--from flagd -e prod", &off).exits(0);
    node.run(&format!("flag enable f -e prod {LATER}")).exits(0);
    import(&node, "--from flagd -e prod", &off)
        .exits(4)
        .prints("will turn it on");
}

#[test]
fn an_earlier_import_that_still_waits_is_named() {
    let node = node();
    let mut file = flagd("ENABLED", "x");
    import(&node, "--from flagd -e prod", &file).exits(0);
    file["flags"]["f"]["defaultVariant"] = json!("b");
    import(&node, &format!("--from flagd -e prod {LATER}"), &file).exits(0);
    import(&node, "--from flagd -e prod", &flagd("ENABLED", "x"))
        .exits(7)
        .prints("an earlier import waits");
}

#[test]
fn a_scheduled_import_keeps_its_values_from_another_environment() {
    let (node, first) = (node(), flagd("ENABLED", "prod"));
    node.run("env create prod").exits(0);
    import(&node, "--from flagd -e dev", &first).exits(0);
    import(&node, &format!("--from flagd -e prod {LATER}"), &first).exits(0);
    import(&node, "--from flagd -e dev", &flagd("ENABLED", "dev")).exits(0);
    let flag = node.run("flag get f -o json").json();
    assert_eq!(flag["value"]["variants"]["a"], "prod");
}

#[test]
fn force_leaves_a_running_experiment_alone() {
    let (node, file) = (node(), flagd("ENABLED", "x"));
    import(&node, "--from flagd -e prod", &file).exits(0);
    node.run("metric create m --kind conversion").exits(0);
    node.run("experiment start e -e prod --flag f --control a --metric m")
        .exits(0);
    let running = policy(&node, "prod");
    import(&node, "--from flagd -e prod --force", &file)
        .exits(4)
        .prints("managed by experiment e");
    assert_eq!(policy(&node, "prod"), running);
}

#[test]
fn a_split_of_flagd_needs_its_generation_once() {
    let mut file = flagd("ENABLED", "x");
    file["flags"]["f"]["targeting"] = json!({"fractional": [["a", 50], ["b", 50]]});
    for generation in [
        "flagd-before-0.15",
        "flagd-0.15-0.18",
        "flagd-0.19",
        "flagd-v3",
    ] {
        let node = node();
        import(&node, "--from flagd -e prod", &file)
            .exits(2)
            .complains("--sdk must name your version of flagd");
        import(
            &node,
            &format!("--from flagd -e prod --sdk {generation}"),
            &file,
        )
        .exits(0);
        let before = policy(&node, "prod");
        import(&node, "--from flagd -e prod --force", &file).exits(0);
        assert_eq!(policy(&node, "prod"), before, "{generation}");
    }
}

#[test]
fn another_generation_of_flagd_moves_nobody() {
    let (node, mut file) = (node(), flagd("ENABLED", "x"));
    file["flags"]["f"]["targeting"] = json!({"fractional": [["a", 50], ["b", 50]]});
    import(&node, "--from flagd -e prod --sdk flagd-0.19", &file).exits(0);
    let before = policy(&node, "prod");
    import(&node, "--from flagd -e prod --sdk flagd-v2", &file).exits(4);
    assert_eq!(policy(&node, "prod"), before);
}

#[test]
fn the_kill_switch_suspends_a_scheduled_percentage_in_a_generated_segment() {
    let node = node();
    import(&node, "--from unleash -e prod", &unleash(&[testers()])).exits(0);
    node.run(&format!("flag rollout f -e prod on=80 {LATER}"))
        .exits(0);
    node.run("flag disable f -e prod").exits(0);
    node.run("pending list").prints("suspended");
}

#[test]
fn a_promotion_during_a_continued_rollout_keeps_the_earlier_percentage() {
    let node = node();
    for options in ["--from unleash -e staging", "--from unleash -e prod"] {
        import(&node, options, &unleash(&[])).exits(0);
    }
    let before = policy(&node, "prod");
    node.run("rollout start f -e staging --steps 50,60 --every 1h")
        .exits(0);
    crate::support::eventually("the first step", || {
        let rollout = node.run("rollout get f -e staging -o json").json();
        (rollout["value"]["step"] == 1).then_some(())
    });
    node.run("flag promote f --from staging --to prod --yes")
        .exits(0);
    assert_eq!(policy(&node, "prod")["default"], before["default"]);
}

#[test]
fn turning_on_more_subjects_warns_that_they_get_no_variant() {
    let (node, mut file) = (node(), unleash(&[testers()]));
    file["features"][0]["strategies"][0]["variants"] = json!([{"name": "blue", "weight": 1000}]);
    import(&node, "--from unleash -e prod", &file).exits(0);
    node.run("flag rollout f -e prod --rule default on=100")
        .exits(0)
        .complains("variants-not-updated");
}
