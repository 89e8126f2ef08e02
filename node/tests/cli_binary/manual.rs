//! The transcripts in the manual's pages on releases, each against a new node. `PENNON_FREEZE=1` rewrites their output.
//!
//! A name before the prompt is the user, who has the token in `NAME.token` if there is one. Times are not compared.

use std::path::Path;
use std::process::Command;

use pennon_evaluator::TokenId;
use serde_json::json;

use crate::support::{Single, eventually, free_address};

/// Runs a command line, and returns its output and errors in their order.
fn shell(node: &Single, directory: &Path, user: &str, command: &str) -> String {
    let binary = env!("CARGO_BIN_EXE_pennon");
    let script = format!("exec 2>&1\npennon() {{ '{binary}' \"$@\"; }}\n{command}");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &script])
        .env_clear()
        .current_dir(directory);
    let token = directory.join(format!("{user}.token"));
    shell.envs(token.exists().then_some(("PENNON_TOKEN_FILE", token)));
    let ran = shell
        .envs([("PENNON_URL", &*node.url), ("USER", user)])
        .output()
        .unwrap();
    let mut output = String::from_utf8(ran.stdout).unwrap();
    for (user, shown) in [("admin", "a7m2q9x4k1t5"), ("checkout", "k3v9x0q2m5t7")] {
        let token = std::fs::read_to_string(directory.join(format!("{user}.token")));
        if let Some(id) = token.ok().and_then(|text| TokenId::of(text.trim())) {
            output = output.replace(id.as_str(), shown);
        }
    }
    output
}

/// The words, without the times of this run.
fn comparable(text: &str) -> Vec<String> {
    let is_date = |word: &str| word.starts_with("20") && word.get(4..5) == Some("-");
    let is_clock = |word: &str| word.len() == 6 && word.ends_with('Z');
    let words = text.split_whitespace();
    words
        .map(|word| {
            if is_date(word) || is_clock(word) {
                "TIME"
            } else {
                word
            }
            .into()
        })
        .collect()
}

/// `before` is called with the number of each transcript of the page.
fn replay(page: &str, before: impl Fn(&Single, usize)) {
    let node = crate::import::node();
    let directory = tempfile::tempdir().unwrap();
    for line in ["env create production", "flag create new-search"] {
        node.run(line).exits(0);
    }
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    for sample in docs
        .join("examples/migration")
        .read_dir()
        .unwrap()
        .flatten()
    {
        std::fs::copy(sample.path(), directory.path().join(sample.file_name())).unwrap();
    }
    let path = docs.join(page);
    let written = std::fs::read_to_string(&path).unwrap();
    let mut parts = written.split("```console\n");
    let mut actual = parts.next().unwrap().to_owned();
    for (number, part) in parts.enumerate() {
        before(&node, number);
        let (transcript, rest) = part.split_once("```").unwrap();
        actual += "```console\n";
        let mut lines = transcript.lines();
        while let Some(line) = lines.next() {
            let Some((user, command)) = line
                .split_once("$ ")
                .filter(|(user, _)| !user.contains(' '))
            else {
                continue;
            };
            let mut command = command.to_owned();
            while command.ends_with('\\') {
                command = format!("{command}\n{}", lines.next().unwrap());
            }
            let output = shell(
                &node,
                directory.path(),
                if user.is_empty() { "author" } else { user },
                &command,
            );
            actual += &format!("{user}$ {command}\n{output}");
        }
        actual += &format!("```{rest}");
    }
    assert!(actual.contains("$ pennon"), "{page} has no transcript");
    if std::env::var_os("PENNON_FREEZE").is_some() {
        return std::fs::write(path, actual).unwrap();
    }
    assert!(
        comparable(&actual) == comparable(&written),
        "{page} should be:\n{actual}"
    );
}

fn wait_for(node: &Single, what: &str, holds: impl Fn(&serde_json::Value) -> bool) {
    eventually(what, || {
        let all = node.run("pending list --all -o json").exits(0).json();
        all["items"]
            .as_array()
            .unwrap()
            .iter()
            .any(|one| holds(&one["value"]))
            .then_some(())
    });
}

#[test]
fn schedules() {
    replay("schedules.md", |_, _| {});
}

#[test]
fn incidents() {
    replay("incidents.md", |_, _| {});
}

#[test]
fn projects() {
    replay("projects.md", |_, _| {});
}

#[test]
fn everyday() {
    replay("everyday.md", |_, _| {});
}

/// How each job begins, a command that shows its outcome, and what that prints. Without a command, the job prints it.
const OUTCOMES: [(&str, &str, &[&str]); 27] = [
    (
        "Create environments",
        "env list",
        &["production", "staging"],
    ),
    (
        "Create a flag",
        "flag list",
        &["one-page - boolean", "ranking - string"],
    ),
    (
        "Change tags",
        "flag get ranking",
        &["\"search\"", "Ranks results", "\"c\": \"vector\""],
    ),
    ("Give it a", "flag list", &["one-page checkout ada"]),
    (
        "Add a rule",
        "rule list one-page",
        &[
            "1 rule-1 email ends_with",
            "2 rule-2 country in \"DE\" 25% on",
        ],
    ),
    (
        "Change a rule",
        "rule list one-page",
        &["country in \"DE\", \"AT\" 25% on"],
    ),
    (
        "Reorder or remove",
        "rule list one-page",
        &["SERVES 1 rule-1 email ends_with \"@example.com\" on - default"],
    ),
    (
        "Target individuals",
        "policy get one-page",
        &["\"on\", \"subjects\": [ \"user-1\", \"user-2\" ]"],
    ),
    (
        "[Review]",
        "rule list one-page",
        &["default all others off"],
    ),
    (
        "Serve a percentage",
        "flag list",
        &["ada on boolean", "10% on / 90% off"],
    ),
    (
        "Add a prerequisite",
        "policy get ranking",
        &["\"flag\": \"one-page\""],
    ),
    (
        "Undo a change",
        "policy get ranking || true",
        &["there is no policy ranking"],
    ),
    (
        "Find flags",
        "",
        &["SERVES one-page checkout", "SERVES ranking - string"],
    ),
    ("See what one subject", "", &["one-page true on TARGET"]),
    ("[Hide a flag", "flag list", &["string (server-only)"]),
    (
        "Fill a segment",
        "segment get beta",
        &["\"included\": [ \"user-1\" ]"],
    ),
    (
        "Compare, promote",
        "eval one-page -e production -s user-2",
        &["one-page = true"],
    ),
    (
        "Run an [experiment]",
        "experiment list",
        &["ranking-test running 1 ranking purchase"],
    ),
    (
        "Roll out [with",
        "",
        &["running at 25%", "cancelled", "10% on / 90% off"],
    ),
    (
        "[Schedule]",
        "pending list",
        &["scheduled for 20", "Z disable ranking"],
    ),
    (
        "Require [approval]",
        "rule list one-page -e production",
        &["20% on / 80% off"],
    ),
    ("[Import]", "audit --search import", &["create flag"]),
    ("Find [stale", "", &["one-page unknown"]),
    (
        "Archive or delete",
        "flag get old-banner || true",
        &["there is no flag old-banner"],
    ),
    (
        "Follow a change",
        "",
        &["one-page: enabled in staging", "0 of 0 clients"],
    ),
    ("Send [webhooks]", "webhook get chat", &["\"slack\": true"]),
    (
        "Create [tokens]",
        "token list --token-file admin.token",
        &[" admin ", " server production "],
    ),
];

/// Runs the commands in the page's first table from top to bottom, and checks what each job achieves.
#[test]
fn everyday_jobs() {
    let receiver = free_address();
    let url = format!("http://{receiver}/");
    let node = Single::start_with(&[("PENNON_WEBHOOK_ALLOW", &url)]);
    let node = crate::import::at_current_level(node);
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    std::fs::write(here.join("users.csv"), "name,id\nAda,user-1\n").unwrap();
    std::fs::copy(
        docs.join("examples/migration/unleash.json"),
        here.join("unleash.json"),
    )
    .unwrap();
    let page = std::fs::read_to_string(docs.join("everyday.md")).unwrap();
    let (table, _) = page.split_once("\n## ").unwrap();
    let jobs = Vec::from_iter(table.split("\n| ").skip(2));
    assert_eq!(jobs.len(), OUTCOMES.len());
    let first = |line: &str, field: &str| {
        let item = node.run(line).exits(0).json()["items"][0][field].take();
        item.to_string().replace('"', "")
    };
    let run = |command: &str| {
        let words = command.split(' ').map(|word| match word {
            "VERSION" => first("audit -o json", "version"),
            "ID" => first("pending list --kind approval -o json", "key"),
            "URL" => url.clone(),
            word => word.into(),
        });
        let line = Vec::from_iter(words).join(" ");
        let user = if line.contains(" approve ") {
            "approver"
        } else {
            "author"
        };
        let output = shell(
            &node,
            here,
            user,
            &format!("export PENNON_ENV=staging; {line} && echo DONE"),
        );
        assert!(output.ends_with("DONE\n"), "{line}\n{output}");
        assert!(!output.contains("nothing to change"), "{line}");
        Vec::from_iter(output.split_whitespace()).join(" ")
    };
    let mut missing = Vec::new();
    for (job, (name, probe, expected)) in jobs.into_iter().zip(OUTCOMES) {
        assert!(job.starts_with(name), "{job}");
        let commands = job.split('`').filter(|span| span.starts_with("pennon "));
        let mut output = String::from_iter(commands.map(run));
        if !probe.is_empty() {
            output = run(&format!("pennon {probe}"));
        }
        let absent = expected.iter().filter(|text| !output.contains(**text));
        missing.extend(absent.map(|text| format!("{name}: {text:?} is not in: {output}")));
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn importing_events() {
    replay("importing-events.md", |_, _| {});
}

#[test]
fn migration() {
    for page in ["README", "launchdarkly", "unleash", "flagd", "replay"] {
        replay(&format!("migration/{page}.md"), |_, _| {});
    }
}

#[test]
fn approvals() {
    replay("approvals.md", |_, _| {});
}

/// Imports new subjects for the running rollout. Of each variant, so many out of ten succeed.
fn traffic(node: &Single, subjects: std::ops::Range<u32>, successes: [u32; 2]) {
    let status = node
        .run("rollout status new-search -e production -o json")
        .exits(0)
        .json();
    let experiment = format!("rollout-{}", status["value"]["timeline"][0]["version"]);
    let mut lines = String::new();
    for n in subjects {
        for (variant, successes) in ["off", "on"].into_iter().zip(successes) {
            let id = format!("{variant}-{n}");
            let seen = json!({"id": id, "subject_key": id, "flag": "new-search", "variant": variant, "experiment": experiment});
            lines += &format!("{seen}\n");
            if n % 10 < successes {
                lines += &format!(
                    "{}\n",
                    json!({"id": id, "subject_key": id, "metric": "search-ok"})
                );
            }
        }
    }
    let file = tempfile::Builder::new()
        .suffix(".jsonl")
        .tempfile()
        .unwrap();
    std::fs::write(&file, lines).unwrap();
    node.run_with(
        "events import -e production -f",
        &[file.path().to_str().unwrap()],
    )
    .exits(0);
}

#[test]
fn rollouts() {
    replay("rollouts.md", |node, number| match number {
        1 => traffic(node, 0..200, [5, 5]),
        2 => {
            // Under 1,000 events are one request, so the guard sees all of them or none.
            traffic(node, 200..440, [8, 0]);
            wait_for(node, "the rollback", |change| change["receipt"].is_object());
        }
        _ => {}
    });
}
