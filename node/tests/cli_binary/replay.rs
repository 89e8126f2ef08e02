//! `pennon replay` against a node.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Said, Single};

fn with_file(node: &Single, line: &str, text: &str) -> Said {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    node.run_with(line, &["-f", file.path().to_str().unwrap()])
}

/// The rollout is the one of LaunchDarkly's SDK tests: `userKeyA` is at 42.2%, `userKeyB` at 67.1%.
fn node() -> Single {
    let node = crate::import::node();
    let shares = json!([{"variation": 0, "weight": 42_200}, {"variation": 1, "weight": 57_800}]);
    let flag = json!({"on": true, "salt": "saltyA", "variations": ["a", "b"], "offVariation": 0,
        "fallthrough": {"rollout": {"variations": shares}}});
    let flags = json!({"flags": {"hashKey": flag}}).to_string();
    with_file(&node, "import --from launchdarkly -e prod --yes", &flags).exits(0);
    node
}

fn line(flag: &str, key: &str, value: &str) -> String {
    let context = json!({"kind": "user", "key": key});
    format!(
        "{}\n",
        json!({"flag": flag, "context": context, "value": value})
    )
}

const REPLAY: &str = "replay --from launchdarkly -e prod";

#[test]
fn the_vendors_bucketing_is_replayed_and_a_difference_is_explained() {
    let node = node();
    let log = line("hashKey", "userKeyA", "a") + &line("hashKey", "userKeyB", "b");
    with_file(&node, REPLAY, &log)
        .exits(0)
        .prints("2 evaluations against prod")
        .prints("no differences");
    let log = log + &line("hashKey", "userKeyB", "a");
    with_file(&node, REPLAY, &log)
        .exits(7)
        .prints("hashKey: 1 of 3 differ")
        .prints(r#"line 3, subject "userKeyB": logged "a", Pennon serves "b" (SPLIT)"#)
        .prints("bucket");
    let report = with_file(&node, &format!("{REPLAY} -o json"), &log)
        .exits(7)
        .json();
    assert_eq!(report["flags"]["hashKey"]["example"]["served"], "b");
}

#[test]
fn a_replay_leaves_no_events_usage_or_waiting_receipts() {
    let node = node();
    let mut flag = node.run("flag get hashKey -o json").json()["value"].take();
    flag["track"] = true.into();
    node.run_with("flag put hashKey --value", &[&flag.to_string()])
        .exits(0);
    with_file(&node, REPLAY, &line("hashKey", "userKeyA", "a")).exits(0);
    assert_eq!(node.run("events export -e prod").exits(0).out, "");
    let usage = node
        .run("flag list -e prod --unused 30d -o json")
        .exits(0)
        .json();
    assert_eq!(usage["items"][0]["key"], "hashKey");
    assert_eq!(usage["items"][0]["last_used_at"], Value::Null);
    node.run("flag disable hashKey -e prod --ack delivered --timeout 5s")
        .exits(0);
}

#[test]
fn text_from_the_log_cannot_steer_the_terminal() {
    let text = "\u{1b}[2J\u{9b}\u{202e}\nno differences";
    let log = line(text, text, text) + &line("hashKey", text, text);
    let out = with_file(&node(), REPLAY, &log).exits(7).out;
    assert!(!out.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{out:?}");
    assert!(!out.contains("\nno differences"), "{out:?}");
}

#[test]
fn mistakes_do_not_pass() {
    let node = node();
    let log = line("hashKey", "userKeyA", "a");
    with_file(&node, REPLAY, "")
        .exits(2)
        .complains("has no evaluations");
    with_file(&node, "replay -e prodd", &log)
        .exits(3)
        .complains("mean prod?");
    with_file(&node, &format!("{REPLAY} --prefix web."), &log)
        .exits(7)
        .complains("--prefix");
    node.run("replay -e prod -f /nonexistent")
        .exits(2)
        .complains("cannot be read");
}

#[test]
fn a_gzip_pipe_is_read_and_a_closed_output_keeps_the_verdict() {
    let node = node();
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let script = format!("printf %s \"$2\" | gzip | \"$0\" {REPLAY} -f - --url \"$1\"");
    let log = line("hashKey", "userKeyA", "b");
    let arguments = ["-c", &script, env!("CARGO_BIN_EXE_pennon"), &node.url, &log];
    let status = Command::new("sh").args(arguments).stdout(closed).status();
    assert_eq!(status.unwrap().code(), Some(7));
}
