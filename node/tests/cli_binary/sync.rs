//! `pennon sync`, and the records that it shares with `apply`.

#![allow(clippy::print_stdout, reason = "a search reports what it did")]

mod binary;
mod disables;
mod laws;
mod layout;
mod memory;
mod workflow;

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Said, Single, eventually};

const POLICY: &str = "main/environments/prod/policies/a.json";
const SYNC: &str = "sync -f DIR/main --yes";
const APPLY: &str = "apply -f DIR/main --yes --keep";

struct Pipeline {
    node: Single,
    directory: TempDir,
}

impl Pipeline {
    fn empty() -> Self {
        Self {
            node: crate::import::node(),
            directory: TempDir::new().unwrap(),
        }
    }

    /// With the enabled flags `a` and `b` in `prod`, exported to `main`.
    fn new() -> Self {
        let pipeline = Self::empty();
        pipeline.all(&[
            "env create prod",
            "flag create a --project shop",
            "flag create b",
            "flag enable a -e prod",
            "flag enable b -e prod",
            "export -f DIR/main --name main",
        ]);
        pipeline
    }

    /// `DIR` stands for its directory.
    fn run(&self, line: &str) -> Said {
        self.node
            .run(&line.replace("DIR", self.directory.path().to_str().unwrap()))
    }

    #[track_caller]
    fn all(&self, lines: &[&str]) {
        for line in lines {
            self.run(line).exits(0);
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn save(&self, name: &str, value: &Value) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), value.to_string()).unwrap();
    }

    fn commit(&self, name: &str, field: &str, value: Value) {
        let mut file: Value = serde_json::from_slice(&fs::read(self.path(name)).unwrap()).unwrap();
        file[field] = value;
        self.save(name, &file);
    }

    fn remove(&self, flag: &str) {
        for folder in ["flags", "environments/prod/policies"] {
            fs::remove_file(self.path(&format!("main/{folder}/{flag}.json"))).unwrap();
        }
    }

    fn version(&self) -> u64 {
        self.run("env list -o json").exits(0).json()["version"]
            .as_u64()
            .unwrap()
    }

    fn policy(&self, flag: &str) -> Value {
        self.run(&format!("policy get {flag} -e prod -o json"))
            .exits(0)
            .json()["value"]
            .take()
    }

    fn rules(&self) -> Vec<String> {
        let rules = self.policy("a")["rules"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        rules
            .iter()
            .map(|rule| rule["id"].as_str().unwrap().to_owned())
            .collect()
    }

    fn add_by_hand(&self, id: &str) {
        let line = format!("rule add a -e prod --id {id} --serve on --yes --when");
        self.node.run_with(&line, &[&format!("{id} in x")]).exits(0);
    }

    fn approve(&self, key: &str) {
        self.all(&[&format!(
            "pending approve {key} --yes --override --reason test"
        )]);
        eventually("the approved change", || {
            let change = self.run(&format!("pending get {key} -o json")).json();
            (change["value"]["state"] != "active").then_some(())
        });
    }

    fn trim_history(&self) {
        self.all(&[
            r#"setting put history --delete-data --value {"per_object":1,"total":100}"#,
            "setting delete history",
        ]);
    }
}

fn rule(id: &str) -> Value {
    json!({"id": id, "when": [{"attribute": id, "op": "in", "values": ["x"]}], "serve": {"variant": "on"}})
}

#[test]
#[ignore = "slow"]
fn retention_changes_neither_a_sync_nor_an_apply() {
    for job in [SYNC, APPLY] {
        let pipeline = Pipeline::new();
        pipeline.add_by_hand("manual");
        pipeline.commit(POLICY, "rules", json!([rule("committed")]));
        pipeline.all(&[
            job,
            r#"setting put history --delete-data --value {"per_object":1}"#,
        ]);
        for n in 0..12 {
            pipeline.all(&[&format!("flag target a u{n} --serve on -e prod")]);
        }
        pipeline.commit(POLICY, "rules", json!([rule("committed"), rule("later")]));
        pipeline.all(&[job]);
        let mut rules = pipeline.rules();
        rules.sort();
        assert_eq!(rules, ["committed", "later", "manual"]);
        let version = pipeline.version();
        pipeline.all(&[job]);
        assert_eq!(pipeline.version(), version);
    }
}

#[test]
fn a_conflict_stops_everything_and_says_how_to_settle_it() {
    let pipeline = Pipeline::new();
    pipeline.all(&[
        SYNC,
        "flag rollout a on=30 off=70 -e prod --reason incident-7",
    ]);
    pipeline.commit(POLICY, "default", json!({"variant": "off"}));
    pipeline.commit("main/flags/b.json", "description", json!("new"));
    let audit = || pipeline.run("audit -o json").exits(0).json()["items"].take();
    let before = audit();
    let said = pipeline
        .run(SYNC)
        .exits(4)
        .complains("policy a in prod: changed by");
    said.complains("incident-7 (default)")
        .complains("revert the edit and run pennon export");
    pipeline
        .run("sync -f DIR/main --dry-run --markdown")
        .exits(4)
        .prints("incident-7");
    assert_eq!(audit(), before);
}

#[test]
fn another_directory_counts_as_manual_and_keeps_its_objects() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, "export -f DIR/urgent --name urgent"]);
    pipeline.commit(
        "urgent/environments/prod/policies/a.json",
        "enabled",
        json!(false),
    );
    pipeline.all(&["sync -f DIR/urgent --yes"]);
    pipeline
        .run(SYNC)
        .exits(0)
        .prints("from the directory urgent");
    assert_eq!(pipeline.policy("a")["enabled"], false);
    pipeline.remove("b");
    pipeline
        .run(&format!("{SYNC} --prune"))
        .exits(0)
        .prints("also has one in urgent");
    assert_eq!(pipeline.policy("b")["enabled"], true);
}

#[test]
fn prune_deletes_only_what_the_directory_owns() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, "flag create drafts", "segment add first ada -e prod"]);
    pipeline.all(&[
        "env create mr-8 --from prod --preview --yes",
        "flag disable b -e mr-8",
    ]);
    pipeline.all(&["flag require a b -e mr-8 --yes", "export -f DIR/other"]);
    assert!(!pipeline.path("other/environments/mr-8").exists());
    pipeline.remove("a");
    pipeline.remove("b");
    fs::remove_file(pipeline.path("main/environments/prod/environment.json")).unwrap();
    pipeline.save(
        "main/flags/c.json",
        &json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"}),
    );
    pipeline
        .run(SYNC)
        .exits(0)
        .prints("no file flag b")
        .prints("deletes no environment");
    let keys = || {
        let flags = pipeline.run("flag list -o json").json()["items"].take();
        Vec::from_iter(
            flags
                .as_array()
                .unwrap()
                .iter()
                .map(|flag| flag["key"].as_str().unwrap().to_owned()),
        )
    };
    pipeline.all(&[&format!("{SYNC} --prune --project shop")]);
    assert_eq!(keys(), ["b", "c", "drafts"]);
    pipeline.all(&[&format!("{SYNC} --prune"), "segment get first -e prod"]);
    assert_eq!(keys(), ["c", "drafts"]);
}

#[test]
fn a_preview_loses_the_prerequisite_of_a_deleted_flag_but_keeps_its_variants() {
    let pipeline = Pipeline::new();
    pipeline.all(&[
        SYNC,
        "env create mr-8 --from prod --preview --yes",
        "flag require a b -e mr-8 --yes",
    ]);
    pipeline.remove("b");
    pipeline.all(&[&format!("{SYNC} --prune")]);
    let policy = pipeline.run("policy get a -e mr-8 -o json").json();
    assert!(!policy.to_string().contains("\"flag\":\"b\""), "{policy}");
    pipeline.commit(
        "main/flags/a.json",
        "variants",
        json!({"off": false, "yes": true}),
    );
    pipeline.commit(POLICY, "default", json!({"variant": "yes"}));
    pipeline.run(SYNC).complains("policy a in mr-8");
}

#[test]
fn a_directory_needs_a_name_and_files() {
    let pipeline = Pipeline::new();
    pipeline.all(&["export -f DIR/nameless"]);
    pipeline
        .run("sync -f DIR/nameless --yes")
        .exits(2)
        .complains("--name NAME");
    pipeline.save("empty/pennon.json", &json!({"name": "main"}));
    pipeline
        .run("sync -f DIR/empty --yes --prune")
        .exits(2)
        .complains("no configuration files");
    pipeline.commit("main/pennon.json", "unfinished", json!(true));
    pipeline.run(SYNC).exits(2).complains("did not finish");
}

#[test]
fn hand_written_files_are_synced_and_exported_into() {
    let pipeline = Pipeline::empty();
    pipeline.save("main/pennon.json", &json!({"name": "main"}));
    pipeline.save(
        "main/flags/a.json",
        &json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"}),
    );
    let glob = json!({"id": "shops", "when": [{"attribute": "host", "op": "in", "values": ["shop-*"]}], "serve": {"variant": "on"}});
    pipeline.save(
        POLICY,
        &json!({"enabled": true, "rules": [glob], "default": {"variant": "off"}}),
    );
    pipeline
        .run(SYNC)
        .exits(0)
        .prints("create environment prod")
        .prints("warning: policy a in prod");
    pipeline.add_by_hand("manual");
    pipeline.all(&["export -f DIR/main", SYNC]);
    assert!(
        fs::read_to_string(pipeline.path(POLICY))
            .unwrap()
            .contains("manual")
    );
}

#[test]
fn sync_takes_over_from_apply_and_changes_nothing() {
    let pipeline = Pipeline::new();
    pipeline.commit(POLICY, "rules", json!([rule("committed")]));
    pipeline.all(&[APPLY, "flag delete b --with-policies --yes"]);
    pipeline.add_by_hand("manual");
    pipeline.trim_history();
    let before = pipeline.policy("a");
    pipeline
        .run(&format!("{SYNC} --prune"))
        .exits(0)
        .prints("nothing to apply");
    assert_eq!(pipeline.policy("a"), before);
    pipeline.run("flag get b").exits(3);
    let records = pipeline.run("applied-file list -o json").json()["items"].take();
    let records = records.as_array().unwrap();
    assert!(
        records
            .iter()
            .all(|one| one["key"].as_str().unwrap().starts_with("main "))
    );
    let with_value = records
        .iter()
        .filter(|one| !one["value"]["value"].is_null());
    let keys = Vec::from_iter(with_value.map(|one| one["key"].as_str().unwrap()));
    assert_eq!(
        keys,
        ["main flag b", "main policy prod a", "main policy prod b"]
    );
}

#[test]
fn a_write_from_files_without_a_record_invalidates_only_that_of_apply() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, APPLY]);
    let has = |name: &str| {
        pipeline
            .node
            .run_with("applied-file get --", &[&format!("{name} flag b")])
            .code
            == Some(0)
    };
    assert!(has("-") && has("main"));
    let mut flag = pipeline.run("flag get b -o json").json()["value"].take();
    flag["description"] = "older".into();
    let change = json!([{"op": "put", "kind": "flag", "key": "b", "value": flag}]);
    let admin = pennon_cli::remote::connection::CliContext::admin(
        std::slice::from_ref(&pipeline.node.url),
        None,
        std::time::Duration::from_secs(60),
    )
    .unwrap();
    let post = pennon_client::api::WriteOperation::applies_files(
        pennon_client::api::ops::PostChanges::new(&change),
        true,
    );
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(admin.call(post))
        .unwrap();
    assert!(!has("-") && has("main"));
}

#[test]
fn an_approval_carries_the_records_and_merges_a_manual_change() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, "env edit prod --require-approval true"]);
    pipeline.commit("main/flags/a.json", "track", json!(true));
    let request = || {
        pipeline
            .run(&format!("{SYNC} --request-approval -o json"))
            .exits(0)
            .json()
    };
    let key = request()["pending"].as_str().unwrap().to_owned();
    assert_eq!(request()["pending"], key);
    let change = pipeline.run(&format!("pending get {key} -o json")).json();
    assert_eq!(change["value"]["writes"].as_array().unwrap().len(), 1);
    let audit = pipeline.run("audit --kind pending -o json").prints(&key);
    assert!(!audit.out.contains("applied-file"));
    pipeline.all(&["flag edit a --owner ada"]);
    pipeline.approve(&key);
    pipeline
        .run(SYNC)
        .exits(0)
        .prints("nothing to apply")
        .prints("(owner)");
}

#[test]
fn a_restored_cluster_continues_the_pipeline() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.add_by_hand("manual");
    pipeline.all(&["backup DIR/backup"]);
    let pipeline = Pipeline {
        node: crate::import::node(),
        directory: pipeline.directory,
    };
    pipeline.all(&["restore DIR/backup --yes"]);
    pipeline.commit(POLICY, "enabled", json!(false));
    pipeline.all(&[SYNC, "export -f DIR/main", SYNC]);
    assert_eq!(pipeline.policy("a")["enabled"], false);
    assert_eq!(pipeline.rules(), ["manual"]);
    pipeline.run("diff -f DIR/main").exits(0);
}

#[test]
fn an_export_that_no_run_has_followed_is_applied_after_a_restore() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC, "backup DIR/backup", "flag disable a -e prod"]);
    pipeline.add_by_hand("manual");
    pipeline.all(&[
        "flag create c",
        "export -f DIR/main",
        "flag edit b --owner ada",
        "restore DIR/backup --yes",
        SYNC,
    ]);
    assert_eq!(pipeline.policy("a")["enabled"], false);
    assert_eq!(pipeline.rules(), ["manual"]);
    pipeline.all(&["flag get c", "diff -f DIR/main"]);
}

#[test]
fn a_restore_keeps_the_manual_changes_between_an_export_and_its_backup() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.add_by_hand("exported");
    pipeline.all(&["export -f DIR/main"]);
    pipeline.add_by_hand("kept");
    pipeline.all(&["backup DIR/backup"]);
    pipeline.add_by_hand("lost");
    pipeline.all(&["restore DIR/backup --yes"]);
    pipeline.run(SYNC).exits(0).prints("restored from a backup");
    assert_eq!(pipeline.rules(), ["exported", "kept"]);
}

#[test]
fn a_dry_run_that_lacks_an_approval_would_cancel_no_request() {
    let pipeline = Pipeline::new();
    pipeline.all(&[
        "env edit prod --require-approval true",
        "export -f DIR/main",
        SYNC,
    ]);
    pipeline.commit(POLICY, "rules", json!([rule("first")]));
    pipeline.all(&[&format!("{SYNC} --request-approval")]);
    pipeline.commit(POLICY, "rules", json!([rule("second")]));
    let said = pipeline.run("sync -f DIR/main --dry-run").exits(0);
    assert!(!said.err.contains("would cancel"), "{}", said.err);
    pipeline
        .run("sync -f DIR/main --dry-run --request-approval")
        .complains("would cancel")
        .complains("replaced by a later sync");
}

#[test]
fn records_reach_no_audit_and_no_token_that_cannot_read_their_objects() {
    let pipeline = Pipeline::new();
    pipeline.all(&["env create staging", "export -f DIR/main", SYNC]);
    pipeline.add_by_hand("secret");
    assert!(
        !pipeline
            .run("audit -o json")
            .exits(0)
            .out
            .contains("applied-file")
    );
    let token = |line: &str| {
        pipeline
            .run(&format!("token create {line} -o json"))
            .exits(0)
            .json()["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let admin = token("--kind admin");
    let staging = token(&format!("--kind writer -e staging --token {admin}"));
    let listed = pipeline
        .run(&format!("applied-file list -o json --token {staging}"))
        .exits(0);
    assert!(
        !listed
            .prints("main environment staging")
            .out
            .contains(" prod")
    );
    let get = format!("applied-file get --token {staging}");
    pipeline
        .node
        .run_with(&get, &["main policy prod a"])
        .complains("does not cover");
}

#[test]
fn apply_fails_for_a_folder_that_it_leaves_alone() {
    let pipeline = Pipeline::new();
    pipeline.all(&["segment add first ada -e prod"]);
    pipeline.commit(POLICY, "rules", json!([rule("committed")]));
    pipeline
        .run(&format!("{APPLY} --prune"))
        .exits(4)
        .prints("its objects stay: first");
    assert_eq!(pipeline.rules(), ["committed"]);
}

#[test]
fn an_export_keeps_a_removal_and_leaves_out_what_another_directory_owns() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.remove("b");
    pipeline
        .run("export -f DIR/main")
        .exits(0)
        .prints("not applied yet flag b");
    assert!(!pipeline.path("main/flags/b.json").exists());
    pipeline.save("team/pennon.json", &json!({"name": "team"}));
    pipeline.save(
        "team/environments/prod/segments/beta.json",
        &json!({"included": ["ada"]}),
    );
    pipeline.all(&["sync -f DIR/team --yes"]);
    pipeline
        .run("export -f DIR/team")
        .exits(0)
        .complains("other directories own them: 5 objects");
    assert!(!pipeline.path("team/flags").exists());
}

#[test]
fn a_shared_file_can_be_removed_and_brought_back() {
    let pipeline = Pipeline::new();
    pipeline.all(&[
        SYNC,
        "export -f DIR/urgent --name urgent",
        "sync -f DIR/urgent --yes",
        "flag disable a -e prod",
    ]);
    let file = fs::read(pipeline.path(POLICY)).unwrap();
    fs::remove_file(pipeline.path(POLICY)).unwrap();
    pipeline.all(&[&format!("{SYNC} --prune")]);
    fs::write(pipeline.path(POLICY), file).unwrap();
    pipeline
        .run(SYNC)
        .exits(0)
        .prints("keep policy a in prod: disabled");
}

#[test]
fn a_team_deletes_its_flag_through_the_gate_while_a_preview_has_it() {
    let pipeline = Pipeline::new();
    pipeline.all(&["flag disable a -e prod", "export -f DIR/main", SYNC]);
    pipeline.all(&[
        "env create mr-8 --from prod --preview --yes",
        "flag enable a -e mr-8",
    ]);
    let token = |line: &str| {
        pipeline
            .run(&format!("token create {line} -o json"))
            .exits(0)
            .json()["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let admin = token("--kind admin");
    let team = token(&format!(
        "--kind writer --project shop -e prod --token {admin}"
    ));
    pipeline.all(&[
        &format!("flag edit a --owner ada --token {team}"),
        &format!("export -f DIR/main --token {admin}"),
    ]);
    let job = format!("{SYNC} --project shop --prune --max-moved 5% --live 1s --token {team}");
    pipeline.all(&[&job]);
    pipeline.remove("a");
    pipeline.all(&[&job]);
    pipeline
        .run(&format!("policy get a -e mr-8 --token {admin}"))
        .exits(3);
}
