//! A confirmation is bound to its review: the state changes while each kind of question waits on a terminal.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::pty;
use serde_json::Value;

use crate::support::{Single, eventually};

/// A command on a terminal.
struct Session {
    child: Child,
    keyboard: File,
    screen: Arc<Mutex<String>>,
}

impl Session {
    fn start(node: &Single, line: &str) -> Self {
        let master = pty::openpt(pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY).unwrap();
        pty::grantpt(&master).unwrap();
        pty::unlockpt(&master).unwrap();
        let path = pty::ptsname(&master, []).unwrap();
        let flags =
            rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
        let terminal = rustix::fs::open(path, flags, rustix::fs::Mode::empty()).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_pennon"))
            .args(line.split(' '))
            .env_clear()
            .env("PENNON_URL", &node.url)
            .env("PENNON_TIMEOUT", "60s")
            .env("NO_COLOR", "1")
            .stdin(terminal.try_clone().unwrap())
            .stdout(Stdio::from(terminal.try_clone().unwrap()))
            .stderr(terminal)
            .spawn()
            .unwrap();
        let keyboard = File::from(master);
        let screen = Arc::new(Mutex::new(String::new()));
        let (mut output, shared) = (keyboard.try_clone().unwrap(), screen.clone());
        std::thread::spawn(move || {
            let mut bytes = [0; 4_096];
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                *shared.lock().unwrap() += &String::from_utf8_lossy(&bytes[..count]);
            }
        });
        Self {
            child,
            keyboard,
            screen,
        }
    }

    /// Waits for the next question, and returns what was printed since the last.
    fn question(&mut self) -> String {
        eventually("a question", || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let mut screen = self.screen.lock().unwrap();
            assert!(!has_ended, "it ended without a question: {screen}");
            screen
                .ends_with("[y/N] ")
                .then(|| std::mem::take(&mut *screen))
        })
    }

    fn answer(&mut self, text: &str) {
        self.keyboard.write_all(text.as_bytes()).unwrap();
    }

    fn succeeds(mut self) -> bool {
        self.child.wait().unwrap().success()
    }
}

/// Flag `f` is at 5% in the protected environment `p`, and on for everyone in `s`.
fn node() -> Single {
    let node = Single::start();
    for line in [
        "env create p",
        "env create s",
        "flag create f",
        "flag enable f -e s",
        "flag rollout f on=5 -e p",
        "flag enable f -e p",
        "metric create m --kind conversion",
        "env edit p --protected true",
    ] {
        node.run(line).exits(0);
    }
    node
}

fn newest_version(node: &Single) -> Value {
    node.run("audit -o json").json()["items"][0]["version"].clone()
}

const ROLLOUT: &str = "rollout start f -e p --steps 10,25,50,100 --every 1h";
const DISABLE: &str = "flag disable f -e p --reason INC-1";
const RAISE: &str = "flag rollout f on=60 -e p";
const CHANGED: &str = "changed the policy f in p";
const PUT: &str = r#"policy put f -e p --value {"enabled":true,"default":{"variant":"off"}}"#;
const EXPERIMENT: &str = "experiment start x --flag f -e p --control off --metric m";

/// Runs `setup`, and `meanwhile` while `command` asks. Its confirmation writes nothing, and shows both texts.
fn check(rows: &[(&[&str], &str, &str, [&str; 2])]) {
    for (setup, command, meanwhile, expected) in rows {
        let node = node();
        let directory = tempfile::tempdir().unwrap();
        let place = |line: &str| line.replace("DIR", directory.path().to_str().unwrap());
        let start = newest_version(&node).to_string();
        for line in *setup {
            node.run(&place(line)).exits(0);
        }
        let command = place(command).replace("START", &start);
        let mut session = Session::start(&node, &format!("{command} --reason why"));
        session.question();
        node.run(meanwhile).exits(0);
        let version = newest_version(&node);
        session.answer("y\n");
        let again = session.question();
        for text in expected {
            assert!(again.contains(text), "{command} lacks {text:?}: {again}");
        }
        assert_eq!(newest_version(&node), version, "{command}");
        session.answer("y\n");
        assert!(session.succeeds(), "{command}");
        assert_ne!(newest_version(&node), version, "{command}");
    }
}

#[test]
fn an_edit_is_reviewed_again() {
    check(&[
        (
            &[],
            "flag rollout f on=25 -e p --live 0s",
            RAISE,
            [CHANGED, "from 60% to 25%"],
        ),
        (
            &[],
            "flag rollout f on=25 -e p --live 0s",
            DISABLE,
            ["INC-1", "Only once it is enabled"],
        ),
        (
            &[],
            "flag rollout f on=25 -e p --live 0s",
            "flag archive f",
            ["changed the flag f", "The new review"],
        ),
        (
            &[],
            "flag promote f --from s --to p --live 0s",
            RAISE,
            [CHANGED, "from 60% to 100%"],
        ),
        (
            &[RAISE],
            "undo --since START -e p --live 0s",
            "flag target f acme --serve on -e p",
            [CHANGED, "acme"],
        ),
    ]);
}

#[test]
fn a_position_never_comes_to_mean_another_rule() {
    for command in [
        "rule remove f 2",
        "rule edit f 2 --serve off",
        "rule move f 1 --to 2",
        "flag rollout f on=50 --rule 2",
    ] {
        let node = node();
        let add = |serve: &str, when: &str| {
            let line = format!("rule add f -e p --serve {serve} --when");
            node.run_with(&line, &[when]).exits(0);
        };
        add("on", "plan in pro");
        add("on", "country in DE");
        let mut session = Session::start(&node, &format!("{command} -e p --live 0s --reason why"));
        session.question();
        add("off", "country in FR");
        let version = newest_version(&node);
        session.answer("y\n");
        let status = eventually("its end", || session.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(4), "{command}");
        assert_eq!(newest_version(&node), version, "{command}");
    }
}

#[test]
fn a_whole_value_or_a_switch_is_reviewed_again() {
    let put = format!("{PUT} --live 0s");
    check(&[
        (&[], &put, RAISE, [CHANGED, "from 60% to 0%"]),
        (&[], "policy delete f -e p", RAISE, [CHANGED, "60"]),
        (&[], "flag delete f --with-policies", RAISE, [CHANGED, "60"]),
        (
            &[RAISE],
            "policy undo f -e p --to START --live 0s",
            "flag rollout f on=70 -e p",
            [CHANGED, "from 70% to 5%"],
        ),
        (
            &["flag disable f -e p"],
            "flag enable f -e p --live 0s",
            RAISE,
            [CHANGED, "from 0% to 60%"],
        ),
        // This writes only the record, because the flag is off already.
        (
            &["flag disable f -e p"],
            "flag enable f -e p --live 0s",
            DISABLE,
            ["f in p was disabled", "INC-1"],
        ),
    ]);
}

#[test]
fn a_release_is_reviewed_again() {
    let step = "rollout advance f -e p";
    let [start, experiment] = [ROLLOUT, EXPERIMENT].map(|line| format!("{line} --live 0s"));
    check(&[
        (
            &[ROLLOUT],
            "rollout advance f -e p --live 0s",
            step,
            [CHANGED, "from 25% to 50%"],
        ),
        (
            &[ROLLOUT],
            "rollout cancel f -e p --keep",
            step,
            [CHANGED, "keep it at 25%"],
        ),
        (
            &[ROLLOUT, "rollout pause f -e p"],
            "rollout resume f -e p",
            step,
            ["changed the", "The new review"],
        ),
        (
            &[],
            &start,
            "flag rollout f on=8 -e p",
            [CHANGED, "from 8% to 10%"],
        ),
        (&[], &experiment, RAISE, [CHANGED, "from 60% to 50%"]),
        (
            &[EXPERIMENT],
            "experiment ship x on -e p --live 0s",
            "flag target f acme --serve off -e p",
            [CHANGED, "individual targets"],
        ),
    ]);
}

#[test]
fn a_restore_is_planned_again() {
    check(&[(
        &["backup DIR/b", RAISE],
        "restore DIR/b",
        "flag create g",
        ["The new review", "delete 1"],
    )]);
}

#[test]
fn files_are_planned_again() {
    let node = node();
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    node.run(&format!("export -f {root} --name shop")).exits(0);
    let file = directory.path().join("environments/p/policies/f.json");
    let mut value: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let policy = match value.get("value") {
        Some(_) => &mut value["value"],
        None => &mut value,
    };
    policy["default"] = serde_json::json!({"variant": "on"});
    std::fs::write(&file, value.to_string()).unwrap();

    let mut session = Session::start(&node, &format!("sync -f {root} --live 0s"));
    assert!(session.question().contains("from 5% to 100% of users"));
    node.run("flag target f acme --serve off -e p").exits(0);
    session.answer("y\n");
    let again = session.question();
    assert!(
        again.contains(CHANGED) && again.contains("individual targets come first"),
        "{again}"
    );
    session.answer("y\n");
    assert!(session.succeeds());
    node.run("flag get f -e p")
        .prints("acme")
        .prints("Everyone");
}

#[test]
fn a_stop_asks_nothing() {
    let node = node();
    node.run(ROLLOUT).exits(0);
    let off =
        r#"policy put f -e s --value {"enabled":false,"default":{"variant":"on"}} --max-moved 0%"#;
    node.run("env edit s --protected true").exits(0);
    for line in [
        "rollout pause f -e p",
        "rollout cancel f -e p",
        DISABLE,
        off,
    ] {
        let mut session = Session::start(&node, line);
        // A question would be declined.
        session.answer("n\n");
        assert!(session.succeeds(), "{line}");
    }
}

#[test]
fn json_is_one_document_with_the_sentence_and_the_warnings() {
    let node = node();
    let blocked_last = r#"policy put f -e p --value {"enabled":true,"default":{"variant":"off"},"rules":[{"when":[{"attribute":"plan","op":"in","values":["pro"]}],"serve":{"variant":"on"}},{"when":[{"attribute":"country","op":"in","values":["FR"]}],"serve":{"variant":"off"}}]}"#;
    for options in ["--at +1d", "--dry-run", ""] {
        let written = node
            .run(&format!("{blocked_last} {options} -o json"))
            .exits(0)
            .json();
        assert!(
            written["movers"]["sentence"]
                .as_str()
                .unwrap()
                .contains("from 5% to 0%")
        );
        assert!(
            written["warnings"]
                .to_string()
                .contains("incomplete-exclusion"),
            "{written}"
        );
    }
    node.run("flag create g").exits(0);
    let enabled = node.run("flag enable f g -e p -o json").exits(0).json();
    assert_eq!(enabled["items"].as_array().unwrap().len(), 2);
}

#[test]
fn an_undo_and_its_cancellation_are_one_version() {
    let node = node();
    let since = newest_version(&node);
    node.run("flag target f acme --serve on -e p").exits(0);
    node.run(ROLLOUT).exits(0);
    node.run("flag create g").exits(0);
    node.run(&ROLLOUT.replace(" f ", " g ")).exits(0);
    let before = newest_version(&node).as_u64().unwrap();
    let undone = node
        .run(&format!("undo --since {since} -e p --yes -o json"))
        .exits(0)
        .json();
    assert_eq!(undone["version"], before + 1);
    let mut diffs = undone["diffs"].as_array().unwrap().iter();
    assert!(diffs.all(|diff| diff["object"]["kind"] == "policy"));
    node.run("rollout get f -e p").prints("cancelled");
    node.run("flag get f -e p").prints("Default: 5% true");
    assert!(!node.run("policy get f -e p").out.contains("acme"));
}
