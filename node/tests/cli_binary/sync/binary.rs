//! The search's steps as commands, with a real node and real directories.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use pennon_editing::present::named;
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::{Value, json};

use super::Pipeline;
use super::laws::{Ended, Objects, Options, PROJECT, Renames, System, policy_of};

const FOLDERS: [&str; 2] = ["flags", "environments/prod/policies"];

pub(super) struct Binary {
    pipeline: Pipeline,
    request: Option<String>,
    renames: Renames,
}

impl Binary {
    pub(super) fn new() -> Self {
        Self {
            pipeline: Pipeline::empty(),
            request: None,
            renames: Renames::default(),
        }
    }

    fn items(&self, line: &str) -> Vec<Value> {
        let listed = self
            .pipeline
            .run(&format!("{line} -o json"))
            .exits(0)
            .json();
        listed["items"].as_array().unwrap().clone()
    }

    fn require_approval(&self, is_required: bool) {
        let line =
            format!("env edit prod --require-approval {is_required} --override --reason test");
        self.pipeline.all(&[&line]);
    }

    fn folder(&self, name: &str, id: &ObjectId) -> PathBuf {
        self.pipeline
            .path(name)
            .join(FOLDERS[usize::from(id.kind() == Kind::Policy)])
    }

    fn check_out(&self, name: &str, files: &Objects) {
        for folder in FOLDERS.map(|folder| self.pipeline.path(name).join(folder)) {
            if folder.exists() {
                fs::remove_dir_all(&folder).unwrap();
            }
        }
        for (id, (version, value)) in files {
            let mut value = value.clone();
            if *version > 0 {
                value["exported_version"] = json!(version);
            }
            fs::create_dir_all(self.folder(name, id)).unwrap();
            fs::write(
                self.folder(name, id).join(format!("{}.json", id.key())),
                value.to_string(),
            )
            .unwrap();
        }
    }
}

impl System for Binary {
    fn objects(&self) -> Objects {
        let kill_switches = self.kill_switches();
        let flags = self
            .items("flag list")
            .into_iter()
            .map(|item| (ObjectId::flag(item["key"].as_str().unwrap()), item));
        let policies = self.items("policy list -e prod").into_iter();
        let all =
            flags.chain(policies.map(|item| (policy_of(item["key"].as_str().unwrap()), item)));
        all.map(|(id, item)| {
            let version = item["version"]
                .as_u64()
                .max(kill_switches.get(&id).copied())
                .unwrap();
            (id, (version, item["value"].clone()))
        })
        .collect()
    }

    fn kill_switches(&self) -> BTreeMap<ObjectId, u64> {
        let items = self.items("kill-switch list -e prod").into_iter();
        items
            .map(|item| {
                (
                    policy_of(item["key"].as_str().unwrap()),
                    item["value"]["version"].as_u64().unwrap(),
                )
            })
            .collect()
    }

    fn version(&self) -> u64 {
        self.pipeline.version()
    }

    fn write(&mut self, values: Vec<(ObjectId, Value)>) {
        // Only an enable lifts a kill switch.
        if let [(policy, value)] = &values[..]
            && value["enabled"] == true
            && self.kill_switches().contains_key(policy)
        {
            return self.switch(policy, true);
        }
        let changes = values.into_iter().map(|(id, value)| {
            pennon_client::api::Change::new(
                named(&id),
                Some(value).filter(|value| !value.is_null()),
                None,
            )
        });
        self.pipeline
            .save("changes.json", &json!(Vec::from_iter(changes)));
        self.pipeline.all(&["change --file DIR/changes.json"]);
    }

    fn switch(&mut self, policy: &ObjectId, is_on: bool) {
        let verb = if is_on { "enable" } else { "disable" };
        let environment = policy.environment().unwrap();
        self.pipeline
            .run(&format!("flag {verb} {} -e {environment}", policy.key()))
            .exits(0);
    }

    fn start_rollout(&mut self, policy: &ObjectId) {
        let line = format!(
            "rollout start {} -e prod --steps 10,100 --every 1d --yes",
            policy.key()
        );
        assert_ne!(self.pipeline.run(&line).code, Some(2));
    }

    fn sync(&mut self, name: &str, files: &Objects, options: Options) -> Ended {
        self.check_out(name, files);
        let mut line = format!("sync -f DIR/{name} --yes -o json");
        let project = format!(" --project {PROJECT}");
        let Options {
            prunes,
            has_project,
            requests_approval,
            is_gated,
        } = options;
        let options = [
            (prunes, " --prune"),
            (has_project, &project),
            (requests_approval, " --request-approval"),
        ];
        line.extend(
            options
                .into_iter()
                .filter(|(is_given, _)| *is_given)
                .map(|(_, option)| option),
        );
        if is_gated || requests_approval {
            self.require_approval(true);
        }
        let said = self.pipeline.run(&line);
        // With 7, the request has the disable of a swap.
        let is_written = matches!(said.code, Some(0 | 7));
        self.request = is_written
            .then(|| said.json()["pending"].as_str().map(String::from))
            .flatten();
        let rejected = self.request.take_if(|_| is_gated);
        if let Some(key) = &rejected {
            self.pipeline.all(&[&format!("pending cancel {key} --yes")]);
        }
        if is_gated || requests_approval {
            self.require_approval(false);
        }
        match said.code {
            _ if rejected.is_some() => Ended::Held,
            _ if is_written => Ended::Written,
            Some(6) => Ended::Held,
            Some(4) if said.err.contains("with changes in the cluster") => Ended::Conflict,
            _ => {
                println!("{}", said.err);
                Ended::Invalid
            }
        }
    }

    fn approve(&mut self) {
        if let Some(key) = self.request.take() {
            self.pipeline.approve(&key);
        }
    }

    fn export(&mut self, name: &str, files: &Objects) -> Objects {
        self.check_out(name, files);
        let (current, former) = self.renames.names(name);
        self.pipeline
            .run(&format!("export -f DIR/{name} --name {current}"))
            .exits(0);
        self.pipeline
            .commit(&format!("{name}/pennon.json"), "was", json!(former));
        // The search turns the requirement on and off by hand.
        let settings = self
            .pipeline
            .path(name)
            .join("environments/prod/environment.json");
        if settings.exists() {
            fs::remove_file(settings).unwrap();
        }
        assert!(!self.pipeline.path(name).join("environments/pr").exists());
        let mut files = Objects::new();
        for id_of in [|key: &str| ObjectId::flag(key), policy_of] {
            for entry in fs::read_dir(self.folder(name, &id_of("any"))).unwrap() {
                let path = entry.unwrap().path();
                let mut value: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
                let version = value
                    .as_object_mut()
                    .unwrap()
                    .shift_remove("exported_version");
                let key = path.file_stem().unwrap().to_str().unwrap();
                files.insert(
                    id_of(key),
                    (
                        version.map_or(0, |version| version.as_u64().unwrap()),
                        value,
                    ),
                );
            }
        }
        files
    }

    fn rename(&mut self, name: &str) {
        self.renames.add(name);
        let (current, former) = self.renames.names(name);
        let manifest = format!("{name}/pennon.json");
        self.pipeline.commit(&manifest, "name", json!(current));
        self.pipeline.commit(&manifest, "was", json!(former));
    }

    fn trim_history(&mut self) {
        self.pipeline.trim_history();
    }

    fn back_up(&mut self) {
        self.pipeline.run("backup DIR/backup --force").exits(0);
    }

    fn restore(&mut self) {
        self.pipeline.run("restore DIR/backup --yes").exits(0);
    }
}
