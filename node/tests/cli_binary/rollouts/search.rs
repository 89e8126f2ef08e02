//! Runs random commands on two equal flags, of which only one has a rollout, and compares what they serve (R1 to R7).
//!
//! `pennon-editing` has the larger search in memory. This one adds the real handlers, files, backups and scheduler.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::TcpConnector;
use pennon_client::admin::Admin;
use pennon_evaluator::Subject;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{edit_file, rollout, start, version};
use crate::support::{Single, eventually};

/// The flag with the rollout, and its twin.
const FLAGS: [&str; 2] = ["f", "twin"];
const COMMANDS: usize = 8;

struct Site {
    node: Single,
    directory: TempDir,
    runtime: Runtime,
    admin: Admin,
    /// The version of the latest export and backup.
    saved: Value,
    /// For each flag, the version of its latest typed edit.
    edited: [Value; 2],
    story: Vec<String>,
}

fn subjects() -> Vec<Subject> {
    let mut subjects = Vec::new();
    for country in ["US", "US", "FR", "KP"] {
        for plan in ["free", "pro", "team"] {
            for _ in 0..15 {
                let subject = Subject::new(format!("user-{}", subjects.len()));
                subjects.push(subject.with("country", country).with("plan", plan));
            }
        }
    }
    subjects
}

fn random_change(random: &mut StdRng, policy: &mut Value) {
    let tests_plan = |rule: &&mut Value| rule["when"][0]["attribute"] == "plan";
    let rules = policy["rules"].as_array_mut().into_iter().flatten();
    match (
        random.random_range(0..6),
        rules.into_iter().find(tests_plan),
    ) {
        (0, Some(rule)) => rule["when"][0]["values"] = json!(["pro", "team", "free"]),
        (1, Some(rule)) => rule["when"][0]["values"] = json!(["pro"]),
        (2, Some(rule)) => rule["id"] = "renamed".into(),
        (3, Some(rule)) => rule["serve"] = json!({"variant": "v3"}),
        (4, _) => policy["default"] = json!({"variant": "v3"}),
        _ => policy["targets"] = json!([{"variant": "v3", "subjects": ["user-1"]}]),
    }
}

impl Site {
    fn new(random: &mut StdRng) -> Self {
        let node = crate::import::node();
        for line in [
            "env create a",
            "env create b",
            "metric create m --kind conversion",
        ] {
            node.run(line).exits(0);
        }
        let variants = json!({"off": 0, "v1": 1, "v2": 2, "v3": 3});
        let flag =
            json!({"type": "number", "variants": variants, "off_variant": "off", "salt": "same"});
        let weights = json!([{"variant": "v2", "weight": 10}, {"variant": "v1", "weight": 90}]);
        let serves = [
            json!({"rollout": {"weights": weights}}),
            json!({"variant": "v1"}),
        ];
        let when = json!([{"attribute": "plan", "op": "in", "values": ["pro", "team"]}]);
        let rule = json!({"when": when, "serve": serves.choose(random)});
        let policy = json!({"enabled": true, "rules": [rule], "default": serves.choose(random)});
        for key in FLAGS {
            node.run_with(&format!("flag put {key} --value"), &[&flag.to_string()])
                .exits(0);
            node.run_with(
                &format!("policy put {key} -e a --value"),
                &[&policy.to_string()],
            )
            .exits(0);
        }
        let mut site = Self {
            admin: Admin::new([&node.url], None, Arc::new(TcpConnector)).unwrap(),
            node,
            directory: TempDir::new().unwrap(),
            runtime: Runtime::new().unwrap(),
            saved: Value::Null,
            edited: Default::default(),
            story: Vec::new(),
        };
        site.save();
        site
    }

    fn run(&mut self, line: &str, more: &[&str]) -> bool {
        let line = line.replace("DIR", self.directory.path().to_str().unwrap());
        let said = self.node.run_with(&line, more);
        self.story.push(format!("{line} {more:?}: {:?}", said.code));
        said.code == Some(0)
    }

    /// The twin takes whatever the flag with the rollout has taken.
    fn run_on_both(&mut self, line: &str, more: &[&str]) -> bool {
        for (at, flag) in FLAGS.into_iter().enumerate() {
            let before = version(&self.node);
            if !self.run(&line.replace("FLAG", flag), more) {
                assert_eq!(at, 0, "only the twin refuses: {:#?}", self.story);
                return false;
            }
            let after = version(&self.node);
            if line.starts_with("rule") && after != before {
                self.edited[at] = after;
            }
        }
        true
    }

    fn save(&mut self) {
        assert!(
            self.run("export -f DIR/files --name main --force", &[]),
            "{:#?}",
            self.story
        );
        assert!(self.run("backup DIR/backup --force", &[]));
        self.saved = version(&self.node);
    }

    fn stored(&self, flag: &str) -> Value {
        let line = format!("policy get {flag} -e a -o json");
        self.node.run(&line).json()["value"].take()
    }

    fn served(&self, environment: &str) -> [Vec<Option<String>>; 2] {
        let snapshot = self
            .runtime
            .block_on(self.admin.snapshot(environment, None))
            .unwrap();
        let snapshot = pennon_evaluator::Snapshot::load(snapshot.config()).unwrap();
        FLAGS.map(|flag| {
            let variant = |subject| snapshot.evaluate(flag, subject).variant.map(String::from);
            subjects().iter().map(variant).collect()
        })
    }

    fn take_random_command(&mut self, random: &mut StdRng) {
        let saved = self.saved.to_string();
        let typed = [
            ("rule add FLAG -e a --serve v3 --when", "country in FR"),
            ("rule add FLAG -e a --serve off --when", "country in KP"),
            ("rule edit FLAG 1 -e a --condition", "plan in pro"),
            ("rule remove FLAG -e a", "1"),
            ("flag rollout FLAG -e a", "v3=100"),
        ];
        let (line, argument) = *typed.choose(random).unwrap();
        match random.random_range(0..16) {
            0 | 1 => drop(self.run_on_both(line, &[argument])),
            2 | 3 => {
                let mut policy = self.stored(FLAGS[0]);
                random_change(random, &mut policy);
                self.run_on_both("policy put FLAG -e a --value", &[&policy.to_string()]);
            }
            4 | 5 => {
                let seed = random.random();
                for flag in FLAGS {
                    edit_file(&self.directory.path().join("files"), flag, |file| {
                        random_change(&mut StdRng::seed_from_u64(seed), file);
                    });
                }
                self.run("sync -f DIR/files --yes", &[]);
            }
            6 => self.save(),
            7 => drop(self.run("restore DIR/backup --yes", &[])),
            8 => drop(self.run_on_both("policy undo FLAG -e a --to", &[&saved])),
            9 => drop(self.run("undo -e a --yes --since", &[&saved])),
            10 if !self.edited[0].is_null() => {
                let [own, twin] = std::mem::take(&mut self.edited).map(|one| one.to_string());
                if self.run("undo --yes", &[&own]) {
                    assert!(self.run("undo --yes", &[&twin]), "{:#?}", self.story);
                }
            }
            11 => drop(self.run_on_both("flag promote FLAG --from a --to b --yes", &[])),
            12 => {
                let variant = ["v1", "v2"].choose(random).unwrap();
                self.run_on_both("flag edit FLAG --remove-variant", &[variant]);
            }
            13 if self.run_on_both(&line.replace("-e a", "-e a --at +2s"), &[argument]) => {
                eventually("the scheduled edits", || {
                    let listed = self.node.run("pending list -o json").json();
                    let mut changes = listed["items"].as_array().unwrap().iter();
                    let waits = |one: &Value| {
                        one["value"]["state"] == "active" && one["value"]["step"] == 0
                    };
                    (!changes.any(waits)).then_some(())
                });
            }
            // The rollout stays open, also at 100%.
            _ if self.has_next_step() => drop(self.run("rollout advance f -e a", &[])),
            _ => {}
        }
    }

    fn has_next_step(&self) -> bool {
        let change = rollout(&self.node);
        change["step"].as_u64()
            < change["rollout"]["steps"]
                .as_array()
                .map(|steps| steps.len() as u64)
    }

    fn is_rolling(&self) -> bool {
        let state = rollout(&self.node)["state"].take();
        ["active", "paused", "suspended"]
            .iter()
            .any(|open| state == *open)
    }

    fn check(&self) {
        let story = &self.story;
        assert_eq!(
            self.stored(FLAGS[0]),
            self.stored(FLAGS[1]),
            "R3: {story:#?}"
        );
        let [copy, bare_copy] = self.served("b");
        assert!(copy == bare_copy, "R3: a copy has a step: {story:#?}");
        let [served, bare] = self.served("a");
        let is_rolling = self.is_rolling();
        for (variant, control) in served.iter().zip(&bare).filter(|(one, other)| one != other) {
            assert!(is_rolling, "R2: {story:#?}");
            let moved = [variant, control].map(Option::as_deref);
            assert_eq!(moved, [Some("v2"), Some("v1")], "R4: {story:#?}");
        }
    }

    /// The command that explains, as of now, a subject who has the variant only through the step.
    fn remember_step(&self) -> String {
        let [served, bare] = self.served("a");
        let at = (0..served.len())
            .find(|at| served[*at] != bare[*at])
            .unwrap();
        let country = ["US", "US", "FR", "KP"][at / 45];
        let plan = ["free", "pro", "team"][at / 15 % 3];
        let time = jiff::Timestamp::now();
        // No later write may have the same millisecond.
        std::thread::sleep(Duration::from_millis(2));
        format!(
            "explain f -e a -o json --subject user-{at} --attr country={country} --attr plan={plan} --as-of {time}"
        )
    }
}

fn search(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let mut site = Site::new(&mut random);
        let rule = ["", "--rule 1"].choose(&mut random).unwrap();
        let options = format!("--variant v2 --guard m --steps 40,100 {rule}");
        site.story.push(format!("seed {seed}: {options}"));
        start(&site.node, &options);
        let explain = site.remember_step();
        if random.random() {
            assert!(site.run("rollout advance f -e a", &[]));
        }
        for _ in 0..COMMANDS {
            site.take_random_command(&mut random);
            site.check();
        }
        if site.is_rolling() {
            assert!(
                site.run("rollout cancel f -e a", &[]),
                "R1: {:#?}",
                site.story
            );
        }
        assert!(!site.is_rolling());
        site.check();
        assert_eq!(
            site.node.run(&explain).json()["variant"],
            "v2",
            "R7: {:#?}",
            site.story
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_command_beside_a_rollout_breaks_a_law() {
    let runs = std::env::var("PENNON_RUNS").map_or(6, |runs| runs.parse().unwrap());
    let first = std::env::var("PENNON_SEED").map_or(0, |seed| seed.parse().unwrap());
    search(first..first + runs);
}
