//! `--live` and `--max-moved`, beside a client with traffic.

use std::sync::mpsc;
use std::time::Duration;

use pennon_client::{Client, Subject};
use serde_json::Value;

use crate::support::{Process, Single, eventually};

/// Reads the flag of `Single::with_flag` for a German and a French subject, until the result is dropped.
fn traffic(node: &Single) -> mpsc::Sender<()> {
    traffic_with(node, None)
}

fn traffic_with(node: &Single, token: Option<&str>) -> mpsc::Sender<()> {
    let (running, stopped) = mpsc::channel();
    let mut builder = Client::builder([&node.url])
        .environment("prod")
        .service("shop");
    let mut review = "rule remove web/new:ui 1 -e prod --dry-run --live 1s -o json".to_owned();
    if let Some(token) = token {
        builder = builder.token(token);
        review += &format!(" --token {token}");
    }
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = runtime.block_on(builder.connect()).unwrap();
        while stopped.recv_timeout(Duration::from_millis(5)) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            for country in ["DE", "FR"] {
                client.is_enabled("web/new:ui", &Subject::new("ada").with("country", country));
            }
        }
    });
    eventually("counts", || {
        let said = node.run(&review).exits(0);
        said.json()["live"]["environments"][0]["flags"][0]["services"][0]["moved_percent"].as_f64()
    });
    running
}

#[test]
fn an_edit_is_written_only_if_it_moves_few_reads() {
    let node = Single::with_flag();
    let _traffic = traffic(&node);
    let edit = |when| {
        node.run_with(
            "rule edit web/new:ui 1 -e prod --max-moved 5% --when",
            &[when],
        )
    };
    let policy = || node.run("policy get web/new:ui -e prod -o json").json();
    let before = policy();
    edit("contry in DE")
        .exits(7)
        .complains("100% lack contry, which rule eu needs")
        .complains("the maximum is 5%");
    assert_eq!(policy(), before);
    node.run(
        "rule remove web/new:ui 1 -e prod --dry-run --live 1s --max-moved 0% --ignore-service shop",
    )
    .exits(0);
    edit("country in DE, AT")
        .exits(0)
        .complains("shop  no change")
        .prints("saved as version");
}

const DISABLE: (&str, &str, &str) = ("g", "/enabled", "false");
const LARGE_MOVE: (&str, &str, &str) = ("h", "/default/variant", r#""off""#);

/// Exports the new flags `g` and `h`, which are on, and puts JSON at a pointer in their policies.
fn commit(node: &Single, edits: &[(&str, &str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path().to_str().unwrap();
    for line in [
        "flag create g",
        "flag enable g -e prod",
        "flag create h",
        "flag enable h -e prod",
        &format!("export -f {files}"),
    ] {
        node.run(line).exits(0);
    }
    for (flag, pointer, value) in edits {
        let path = format!("{files}/environments/prod/policies/{flag}.json");
        let mut policy: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        *policy.pointer_mut(pointer).unwrap() = value.parse().unwrap();
        std::fs::write(path, policy.to_string()).unwrap();
    }
    directory
}

fn is_on(node: &Single) -> bool {
    node.run("policy get g -e prod -o json").json()["value"]["enabled"] == true
}

#[test]
fn a_swap_writes_nothing_before_its_gate_or_approval() {
    let node = Single::with_flag();
    let launch = ("web%2Fnew%3Aui", "/default/variant", r#""on""#);
    let directory = commit(&node, &[DISABLE, launch]);
    let files = directory.path().display();
    let apply = |options| node.run(&format!("apply -f {files} --yes {options}"));
    let waiting = "These disables wait for the rest: policy g in prod";
    apply("--max-moved 5% --live 1s")
        .exits(7)
        .complains("100% of the subjects outside its rules move")
        .complains(waiting);
    apply("--request-approval").exits(0).complains(waiting);
    assert!(is_on(&node));
    // These options were once needed for that, and are still accepted.
    apply("--max-moved 100% --live 1s --evidence --include-future --strict --atomic")
        .exits(0)
        .complains("s: no reads (");
    assert!(!is_on(&node));
}

#[test]
fn a_commit_with_a_conflict_writes_only_its_disables() {
    for option in ["--keep", ""] {
        let node = Single::with_flag();
        let directory = commit(&node, &[DISABLE, LARGE_MOVE]);
        node.run("flag rollout h on=50 -e prod").exits(0);
        let files = directory.path().display();
        node.run(format!("apply -f {files} --yes {option}").trim_end())
            .exits(4)
            .complains("nothing else was applied");
        assert!(!is_on(&node), "{option}");
    }
}

#[test]
fn a_conflict_does_not_undo_a_manual_enable() {
    let node = Single::with_flag();
    node.run("flag create g").exits(0);
    node.run("flag disable g -e prod").exits(0);
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path().display();
    node.run(&format!("export -f {files}")).exits(0);
    node.run("flag enable g -e prod").exits(0);
    node.run(&format!("apply -f {files} --yes"))
        .exits(4)
        .complains("nothing was applied");
    assert!(is_on(&node));
}

#[test]
fn an_atomic_commit_that_only_disables_waits_for_nothing() {
    let node = Single::with_flag();
    let directory = commit(&node, &[DISABLE]);
    let options = "--yes --request-approval --max-moved 0%";
    node.run(&format!(
        "apply -f {} {options}",
        directory.path().display()
    ))
    .exits(0);
    assert!(!is_on(&node));
}

#[test]
fn a_pull_request_gets_the_review_and_the_verdict_as_markdown() {
    let node = Single::with_flag();
    let directory = commit(&node, &[DISABLE, LARGE_MOVE]);
    let run = |line| node.run(&format!("{line} -f {}", directory.path().display()));
    let row = "### `h in prod`\n\n`Goes from 100% to 0% of users. Some users lose it.`";
    run("diff --markdown").exits(7).prints(row);
    run("apply --dry-run --markdown").exits(0).prints(row);
    run("apply --dry-run --markdown --max-moved 5% --live 1s")
        .exits(7)
        .prints(row)
        .prints("does not pass --max-moved");
    assert_eq!(
        run("diff -o json").json()["movers"]["flags"][0]["groups"][0]["direction"],
        "loss"
    );
    run("apply --yes --markdown").exits(2);
    run("apply --dry-run --max-moved 5% --ignore-env prod").exits(0);
    std::fs::write(directory.path().join("flags/g.json"), "{").unwrap();
    run("diff --markdown").exits(2).prints("g.json");
    assert!(is_on(&node));
}

#[test]
fn an_apply_turns_flags_off_before_its_gate() {
    let node = Single::with_flag();
    let _traffic = traffic(&node);
    let directory = commit(&node, &[DISABLE, LARGE_MOVE]);
    let files = directory.path().display();
    let dry = node
        .run(&format!("apply -f {files} --dry-run --live 1s -o json"))
        .exits(0)
        .json();
    assert_eq!(dry["live"]["environments"][0]["flags"][0]["flag"], "h");
    node.run(&format!("apply -f {files} --yes --max-moved 5% --live 1s"))
        .exits(7)
        .complains("error: the commit is only partly applied. Its disables are")
        .complains("to undo that: pennon undo")
        .complains("h in prod: 100% of subjects move");
    let policy = |flag| {
        node.run(&format!("policy get {flag} -e prod -o json"))
            .json()["value"]
            .take()
    };
    assert_eq!(policy("g")["enabled"], false);
    assert_eq!(policy("h")["default"]["variant"], "on");
}

#[test]
fn a_kill_switch_during_the_wait_stays() {
    for (setup, command) in [
        (
            "flag disable web/new:ui -e prod",
            "flag enable web/new:ui -e prod",
        ),
        (
            "flag enable web/new:ui -e test",
            "flag promote web/new:ui --from test --to prod --yes",
        ),
    ] {
        let mut node = Single::with_flag();
        node.run("env create test").exits(0);
        node.run(setup).exits(0);
        let arguments = Vec::from_iter(command.split(' ').chain(["--live", "10m"]));
        let mut waiting = Process::start(&arguments, &[("PENNON_URL", &node.url)]);
        node.process.says("live review started");
        node.run("flag disable web/new:ui -e prod --reason INC-7")
            .exits(0);
        assert_eq!(waiting.ended(), Some(4), "{}", waiting.err());
        assert_eq!(
            node.run("policy get web/new:ui -e prod -o json").json()["value"]["enabled"],
            false
        );
    }
}

#[test]
fn a_request_is_judged_and_does_not_pass_once_it_has_ended() {
    let node = Single::with_flag();
    let _traffic = traffic(&node);
    let request = node
        .run("rule remove web/new:ui 1 -e prod --request-approval -o json")
        .json();
    let id = request["pending"].as_str().unwrap();
    let gate = || {
        node.run(&format!("pending get {id} --max-moved 5%"))
            .exits(7)
    };
    gate().complains("reads moved");
    node.run(&format!("pending cancel {id}")).exits(0);
    gate().complains("is cancelled");
}

#[test]
#[ignore = "slow"]
fn the_gate_of_an_editors_sync_judges_its_request() {
    let node = Single::with_flag();
    let directory = tempfile::tempdir().unwrap();
    let files = directory.path().to_str().unwrap();
    let token = |line: &str| {
        let created = node.run(&format!("token create {line} -o json")).exits(0);
        created.json()["token"].as_str().unwrap().to_owned()
    };
    node.run("env edit prod --require-approval true").exits(0);
    node.run(&format!("export -f {files} --name shop")).exits(0);
    node.run(&format!("sync -f {files} --yes")).exits(0);
    let admin = token("--kind admin");
    let editor = token(&format!("--kind writer -e prod --token {admin}"));
    let _traffic = traffic_with(&node, Some(&admin));
    let mut policies = std::fs::read_dir(format!("{files}/environments/prod/policies")).unwrap();
    let path = policies.next().unwrap().unwrap().path();
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("DE", "CH")).unwrap();
    let sync = |options| {
        node.run(&format!(
            "sync -f {files} --token {editor} --request-approval --live 9s {options}"
        ))
    };
    let open = || {
        let listed = node.run(&format!("pending list --token {admin} -o json"));
        listed.exits(0).json()["items"].as_array().unwrap().len()
    };
    sync("--max-moved 5% --dry-run --markdown")
        .exits(0)
        .prints("the gate passes without the reads of web/new:ui in prod");
    sync("--max-moved 5% --yes")
        .exits(7)
        .complains("is cancelled");
    assert_eq!(open(), 0);
    sync("--max-moved 100% --yes").exits(0);
    assert_eq!(open(), 1);

    // A refusal leaves the earlier request, whether the files repeat it or replace it. (S3)
    sync("--max-moved 5% --yes").exits(7);
    assert_eq!(open(), 1);
    std::fs::write(&path, text.replace("DE", "PL")).unwrap();
    sync("--max-moved 5% --yes").exits(7);
    assert_eq!(open(), 1);
    sync("--max-moved 100% --yes")
        .exits(0)
        .complains("replaced by a later sync");
    assert_eq!(open(), 1);
}
