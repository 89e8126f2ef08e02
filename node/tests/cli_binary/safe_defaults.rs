//! Nothing is turned on, taken away, deleted or leaked as a side effect.

mod kill_switches;
mod privacy;
mod readers;
mod stored_data;
mod table;
mod visibility;

use std::path::PathBuf;

use jepsen_like_tests::DEADLINE;
use jepsen_like_tests::http1::{Answer, Call};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Said, Single, eventually};

/// More than a node keeps unless a retention says so.
const EVENTS: usize = 10_500;

/// A node with the environments `prod` and `staging`, and a directory for its files.
struct Company {
    node: Single,
    directory: TempDir,
    runtime: tokio::runtime::Runtime,
}

impl Company {
    fn new() -> Self {
        let node = Single::start_with(&[("PENNON_EXPOSURES_HELD", "10000")]);
        Self::on(crate::import::at_current_level(node))
    }

    /// One whose upgrade can still be taken back.
    fn at_the_floor() -> Self {
        let floor = pennon_raft_store::level::FLOOR.to_string();
        Self::on(Single::start_with(&[("PENNON_MAX_FEATURE_LEVEL", &floor)]))
    }

    fn on(node: Single) -> Self {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let company = Self {
            node,
            directory: TempDir::new().unwrap(),
            runtime: runtime.enable_all().build().unwrap(),
        };
        company.all(&["env create prod", "env create staging"]);
        company
    }

    /// `DIR` stands for its directory, and `~` for a space within an argument.
    fn run(&self, line: &str) -> Said {
        let line = line.replace("DIR", self.directory.path().to_str().unwrap());
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace('~', " ")));
        let words = Vec::from_iter(words.iter().map(String::as_str));
        self.node.run_with("", &words)
    }

    #[track_caller]
    fn all(&self, lines: &[&str]) {
        for line in lines {
            self.run(line).exits(0);
        }
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} -o json")).exits(0).json()
    }

    fn send(&self, call: &Call) -> Answer {
        let address = self.node.url.trim_start_matches("http://");
        self.runtime.block_on(call.to(address, DEADLINE)).unwrap()
    }

    fn get(&self, path: &str) -> Value {
        self.send(&Call::get(format!("/v1/{path}"))).json()
    }

    fn version(&self) -> u64 {
        self.get("environments")["version"].as_u64().unwrap()
    }

    /// What `prod` serves, or null.
    fn served(&self, flag: &str) -> Value {
        let path = format!("/v1/environments/prod/evaluate/{flag}?consistency=linearizable");
        let call = Call::post(path, &json!({"subject_key": "u"})).header("Pennon-Trial", "true");
        self.send(&call).json()["value"].take()
    }

    fn is_hidden(&self, flag: &str) -> bool {
        self.get(&format!("flags/{flag}"))["value"]["server_only"] == true
    }

    /// A client of the service polls, and reports a read of the flag.
    fn read(&self, service: &str, application: Option<&str>, flag: &str) {
        let scope = application.map_or(String::new(), |key| format!("&app={key}"));
        let poll = Call::get(format!(
            "/v1/environments/prod/snapshot?client={service}-1{scope}"
        ));
        let counts = json!([{"flag": flag, "result": "variant", "name": "on", "count": 3}]);
        let report = Call::post(
            "/v1/environments/prod/usage",
            &json!({"flags": [flag], "counts": counts}),
        );
        for call in [poll, report] {
            let call = call
                .header("Pennon-Service", service)
                .header("Pennon-Usage", "2");
            let answer = self.send(&call);
            assert!(answer.status.is_success(), "{}", answer.shown());
        }
    }

    /// Raises the retention of `prod`, and stores more events than a node keeps by default.
    fn store_events(&self, flag: &str) {
        self.all(&[r#"retention put prod --value {"events":100000}"#]);
        eventually("the retention", || {
            let status = self.json("events status -e prod").to_string();
            status.contains("100000").then_some(())
        });
        let at = jiff::Timestamp::now().to_string();
        let events = Vec::from_iter((0..EVENTS).map(|n| {
            json!({"id": format!("e{n}"), "at": at, "subject_key": format!("u{n}"),
                "flag": flag, "variant": "on", "version": 1})
        }));
        for batch in events.chunks(500) {
            let body = json!({"events": batch});
            let answer = self.send(&Call::post("/v1/environments/prod/events", &body));
            assert!(answer.status.is_success(), "{}", answer.shown());
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn file(&self, name: &str) -> Value {
        serde_json::from_str(&std::fs::read_to_string(self.path(name)).unwrap()).unwrap()
    }

    /// Null removes the field.
    fn edit_file(&self, name: &str, field: &str, value: Value) {
        let mut file = self.file(name);
        file[field] = value;
        let fields = file.as_object_mut().unwrap();
        fields.retain(|_, value| !value.is_null());
        std::fs::write(self.path(name), file.to_string()).unwrap();
    }
}
