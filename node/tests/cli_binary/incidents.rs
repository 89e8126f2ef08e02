//! Kill switches against files, imports, restores and undos, and an environment at an earlier time.

mod lifts;
mod partial;
mod periods;
mod schedules;
mod warnings;

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Said, Single, eventually};

const POLICY: &str = "environments/prod/policies/f.json";

/// A node with the flags `f` and `g`, which are on in `prod`, and a repository of it.
struct Site {
    node: Single,
    directory: TempDir,
}

impl Site {
    fn new() -> Self {
        let site = Self {
            node: crate::import::node(),
            directory: TempDir::new().unwrap(),
        };
        site.all(&[
            "env create prod",
            "flag create f --tag web",
            "flag create g --tag web",
            "flag enable f -e prod",
            "flag enable g -e prod",
            "export -f DIR/files",
        ]);
        site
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

    fn apply(&self, options: &str) -> Said {
        self.run(&format!("apply -f DIR/files --yes {options}"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join("files").join(name)
    }

    fn commit(&self, name: &str, field: &str, value: Value) {
        let mut file: Value =
            serde_json::from_str(&std::fs::read_to_string(self.file(name)).unwrap()).unwrap();
        file[field] = value;
        file.as_object_mut()
            .unwrap()
            .retain(|_, value| !value.is_null());
        std::fs::write(self.file(name), file.to_string()).unwrap();
    }

    fn policy(&self, flag: &str) -> Value {
        self.run(&format!("policy get {flag} -e prod -o json"))
            .exits(0)
            .json()["value"]
            .take()
    }

    fn is_on(&self, flag: &str) -> bool {
        self.policy(flag)["enabled"] == true
    }

    fn version(&self, line: &str) -> u64 {
        self.run(&format!("{line} -o json")).exits(0).json()["version"]
            .as_u64()
            .unwrap()
    }

    /// The open pending changes.
    fn pending(&self) -> Vec<Value> {
        self.run("pending list -o json").exits(0).json()["items"]
            .as_array()
            .unwrap()
            .clone()
    }
}

fn rule(country: &str) -> Value {
    json!({"when": [{"attribute": "country", "op": "in", "values": [country]}], "serve": {"variant": "off"}})
}

#[test]
fn a_disable_of_a_flag_that_is_off_holds_back_its_file() {
    let site = Site::new();
    site.commit(POLICY, "enabled", json!(false));
    site.apply("--keep --strict").exits(0);
    assert_eq!(
        site.run("kill-switch list -e prod -o json").exits(0).json()["items"],
        json!([])
    );
    site.all(&[
        "export -f DIR/files",
        "flag disable f -e prod --reason INC-1",
    ]);
    site.commit(POLICY, "enabled", json!(true));
    site.commit(POLICY, "rules", json!([rule("DE")]));
    site.apply("").exits(4);
    site.apply("--keep --strict")
        .exits(4)
        .prints("not applied")
        .prints("INC-1");
    assert_eq!(
        (site.is_on("f"), &site.policy("f")["rules"]),
        (false, &Value::Null)
    );
    for line in ["flag list -e prod", "explain f -e prod --subject u"] {
        site.run(line).exits(0).prints("INC-1");
    }
    site.apply("--force").exits(4).complains("INC-1");
    assert!(!site.is_on("f"));
}

#[test]
fn an_undo_leaves_a_later_kill_switch_even_by_force() {
    let site = Site::new();
    let first = site.version("flag disable f -e prod");
    site.run("flag disable f -e prod --reason INC-3").exits(0);
    site.run(&format!("undo {first}"))
        .exits(4)
        .complains("INC-3");
    site.run(&format!("undo {first} --force")).exits(4);
    assert!(!site.is_on("f"));
}

#[test]
fn a_commit_lands_beside_a_manual_rule_and_drift_fails_nothing() {
    let site = Site::new();
    site.node
        .run_with("rule add f -e prod --serve off --when", &["country in FR"])
        .exits(0);
    site.commit(POLICY, "rules", json!([rule("DE")]));
    site.apply("--keep --strict").exits(0).prints("keep");
    assert_eq!(site.policy("f")["rules"].as_array().unwrap().len(), 2);
    site.commit(POLICY, "rules", json!([]));
    site.apply("--keep --strict").exits(0);
    assert_eq!(site.policy("f")["rules"], json!([rule("FR")]));

    site.run("flag rollout f -e prod on=10").exits(0);
    site.commit(POLICY, "default", json!({"variant": "off"}));
    site.apply("--keep").exits(4).prints("not applied");
}

#[test]
fn under_approval_off_arrives_at_once_and_a_request_follows_its_files() {
    let site = Site::new();
    site.all(&[
        "env edit prod --require-approval true",
        "export -f DIR/files",
    ]);
    let apply = || site.apply("--keep --strict --request-approval").exits(0);
    site.commit(POLICY, "enabled", json!(false));
    site.commit(POLICY, "rules", json!([rule("DE")]));
    apply().complains("still to apply: policy f in prod");
    assert!(!site.is_on("f") && site.policy("f")["rules"].is_null());
    let first = site.pending();
    apply();
    assert_eq!(site.pending(), first);
    site.commit(POLICY, "rules", json!([rule("FR")]));
    apply().complains("replaced by a later apply");
    assert!(site.pending().len() == 1 && site.pending() != first);
    site.commit(POLICY, "rules", Value::Null);
    apply().complains("no longer have this change");
    assert_eq!(site.pending().len(), 0);
}

#[test]
fn an_emptied_folder_is_pruned_only_if_the_repository_owns_it() {
    let site = Site::new();
    let segments = site.file("environments/prod/segments");
    std::fs::create_dir_all(&segments).unwrap();
    std::fs::write(segments.join("s.json"), r#"{"included": ["u"]}"#).unwrap();
    site.apply("").exits(0);
    std::fs::remove_dir_all(segments).unwrap();
    let said = site
        .apply("--prune")
        .exits(4)
        .prints("its objects stay: s.");
    assert!(!said.out.contains("no differences"), "{said:?}");
    site.run("segment get s -e prod").exits(0);
    site.commit("pennon.json", "owns", json!(["environments/*/segments"]));
    site.apply("--prune").exits(0);
    site.run("segment get s -e prod").exits(3);
}

#[test]
fn put_warns_of_an_outdated_file() {
    let site = Site::new();
    let path = site.directory.path().join("f.json");
    std::fs::write(path, site.run("policy get f -e prod -o json").exits(0).out).unwrap();
    site.run("flag rollout f -e prod on=10").exits(0);
    site.run("policy put f -e prod -f DIR/f.json")
        .exits(0)
        .complains("outdated-version");
}

#[test]
fn an_enable_is_suspended_when_its_exclusion_is_cancelled() {
    let site = Site::new();
    site.run("flag disable f -e prod").exits(0);
    let exclusion = site
        .node
        .run_with(
            "rule add f -e prod --serve off --at +1d -o json --when",
            &["country in DE"],
        )
        .exits(0)
        .json();
    let enable = site
        .run("flag enable f -e prod --at +2d -o json")
        .exits(0)
        .json();
    let [exclusion, enable] = [&exclusion, &enable].map(|one| one["pending"].as_str().unwrap());
    site.run(&format!("pending cancel {exclusion}"))
        .exits(0)
        .complains(&format!("{enable} (enable f in prod) is suspended"));
    let resumed = site.run(&format!("pending resume {enable}")).exits(0);
    assert!((resumed.out + &resumed.err).contains(r#"- Rule: country in "DE""#));
    site.run("flag rollout f -e prod on=10")
        .exits(0)
        .complains(enable);
    assert_eq!(site.pending()[0]["value"]["state"], "active");
}

#[test]
fn a_rollout_is_advanced_and_kept_by_hand() {
    let site = Site::new();
    site.all(&[
        "flag create h",
        "rollout start h -e prod --steps 5,35,100 --every 1d",
        "rollout advance h -e prod",
        "env edit prod --require-approval true",
    ]);
    site.run("rollout cancel h -e prod --keep")
        .exits(0)
        .prints("awaiting approval");
    let request = site
        .pending()
        .into_iter()
        .find(|one| one["value"]["shortcut"].is_object())
        .unwrap();
    site.run(&format!(
        "pending approve {} --yes --override --reason enough",
        request["key"].as_str().unwrap()
    ))
    .exits(0);
    site.run("flag list -e prod").exits(0).prints("35%");
    assert_eq!(site.pending().len(), 0);
}

#[test]
fn an_environment_is_read_and_undone_at_an_earlier_time() {
    let site = Site::new();
    site.all(&[
        "flag create s --type string --variant a=old --variant b=other",
        "flag enable s -e prod",
        "flag rollout s -e prod a=100",
    ]);
    let before = site.version("segment add beta -e prod u");
    let then = jiff::Timestamp::now();
    std::thread::sleep(std::time::Duration::from_millis(5));
    site.all(&[
        "flag edit s --variant a=new",
        "segment add beta -e prod v",
        "flag rollout f -e prod on=35",
        "flag disable g -e prod --reason INC-4",
    ]);
    site.run("audit -e prod --from 1h")
        .exits(0)
        .prints("flag s")
        .prints("35%");
    site.run(&format!("explain s -e prod --subject u --as-of {then}"))
        .exits(0)
        .prints("old");
    site.run(&format!("undo --since {before} -e prod --yes"))
        .exits(0)
        .complains("INC-4");
    site.run("eval s -e prod -s u").prints("old");
    assert_eq!(
        (&site.policy("f")["default"], site.is_on("g")),
        (&json!({"variant": "on"}), false)
    );
    assert_eq!(
        site.run("segment get beta -e prod -o json").exits(0).json()["value"]["included"],
        json!(["u"])
    );
}

#[test]
fn a_review_says_from_what_to_what_and_an_edit_keeps_its_options() {
    let site = Site::new();
    site.run("flag rollout f -e prod on=0").exits(0);
    site.run("flag rollout f -e prod on=35 --dry-run")
        .exits(0)
        .prints("Goes from 0% to 35% of users. Nobody loses it.");
    site.node
        .run_with(
            "rule add f -e prod --serve on --ignore-case --when",
            &["country in de"],
        )
        .exits(0);
    site.node
        .run_with("rule edit f 1 -e prod --when", &["country in de, at"])
        .exits(0);
    assert_eq!(site.policy("f")["rules"][0]["when"][0]["ignore_case"], true);
}

#[test]
fn a_plain_apply_cancels_its_reverted_schedule() {
    let site = Site::new();
    site.commit(POLICY, "rules", json!([rule("DE")]));
    site.apply("--keep --at +1d").exits(0);
    site.commit(POLICY, "rules", Value::Null);
    site.apply("--keep --dry-run")
        .exits(0)
        .complains("this would cancel");
    site.apply("--keep")
        .exits(0)
        .complains("no longer have this change");
    assert_eq!(site.pending().len(), 0);
}

#[test]
fn going_back_names_the_flags_that_come_on_and_the_records_that_return() {
    let site = Site::new();
    let before = site.version("policy get g -e prod");
    let held = site.version("flag disable f -e prod --reason INC-5");
    site.run("flag rollout f -e prod on=10 --dry-run")
        .exits(0)
        .complains("INC-5");
    site.run("flag enable f -e prod").exits(0);
    site.run(&format!("undo --since {held} -e prod --yes"))
        .exits(0)
        .complains("gets back its kill switch");
    site.commit("environments/prod/policies/g.json", "enabled", json!(false));
    site.apply("--keep").exits(0);
    site.run(&format!("undo --since {before} -e prod --yes"))
        .exits(0)
        .complains("this enables disabled flags: g in prod");
    assert!(!site.is_on("f"));
    site.run("kill-switch list -e prod")
        .exits(0)
        .prints("INC-5");
    site.run("undo --since 1d -e prod --yes")
        .exits(1)
        .complains("did not exist");
}

#[test]
fn an_approver_sees_who_moves_and_a_suspended_rollout_can_be_kept() {
    let site = Site::new();
    site.run("flag create h").exits(0);
    site.run("rollout start h -e prod --steps 5,100 --every 1d --dry-run")
        .exits(0)
        .prints(" 5%    was: no policy");
    site.all(&[
        "rollout start h -e prod --steps 5,100 --every 1d",
        "flag disable h -e prod",
        "rollout cancel h -e prod --keep",
    ]);
    assert!(site.pending().is_empty() && !site.is_on("h"));
    site.run("flag rollout f -e prod on=65 --request-approval")
        .exits(0);
    site.run(&format!(
        "pending get {}",
        site.pending()[0]["key"].as_str().unwrap()
    ))
    .exits(0)
    .prints("Goes from 100% to 65% of users.");
}

#[test]
fn a_rollout_holds_while_its_prerequisite_fails_for_everyone() {
    let site = Site::new();
    site.all(&[
        "flag create h",
        "flag require h g -e prod",
        "flag disable g -e prod",
        "rollout start h -e prod --steps 1,100 --every 1s",
    ]);
    let rollout = || site.run("rollout get h -e prod -o json").exits(0).json()["value"].take();
    eventually("the hold", || rollout()["held"].is_string().then_some(()));
    assert_eq!(rollout()["step"], 1);
    site.run("flag enable g -e prod").exits(0);
    eventually("the last step", || {
        (rollout()["state"] == "applied").then_some(())
    });
}

#[test]
fn a_second_approval_shows_the_value_that_changed() {
    let site = Site::new();
    site.all(&["flag create s --type string --variant a=x --variant b=old"]);
    let request = |line: &str| {
        site.run(&format!("{line} --request-approval -o json"))
            .exits(0)
            .json()["pending"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let approve = |id: &str| {
        site.run(&format!(
            "pending approve {id} --yes --override --reason test"
        ))
        .exits(0)
    };
    let enable = request("flag enable s -e prod --at +1h");
    approve(&enable);
    approve(&request("flag edit s --variant b=new --yes")).complains("needs a new approval");
    site.run(&format!("pending get {enable}"))
        .exits(0)
        .prints(r#"With flag s: variant b: "new""#)
        .complains("the flag s has changed");
}

#[test]
fn a_kill_switch_suspends_a_scheduled_rollout_that_continues_a_split() {
    let site = Site::new();
    site.all(&[
        "flag rollout f -e prod on=10",
        "rollout start f -e prod --steps 25,100 --every 1h --at +1h",
    ]);
    site.run("flag disable f -e prod")
        .exits(0)
        .complains("is suspended");
    site.all(&["flag enable f -e prod", "rollout resume f -e prod"]);
    assert_eq!(site.pending()[0]["value"]["state"], "active");
}

#[test]
fn a_scheduled_enable_says_who_moves_after_the_edits_before_it() {
    let site = Site::new();
    site.all(&[
        "flag disable f -e prod",
        "flag rollout f -e prod on=35 --at +1h",
    ]);
    site.run("flag enable f -e prod --at +2h --dry-run")
        .exits(0)
        .prints("Turns it on. Goes from 0% to 35% of users.");
}

#[test]
fn a_pending_creation_without_a_file_is_cancelled_only_by_pruning() {
    let site = Site::new();
    let file = site.file("flags/new.json");
    std::fs::write(
        &file,
        r#"{"type": "boolean", "variants": {"on": true}, "off_variant": "on"}"#,
    )
    .unwrap();
    site.apply("--request-approval").exits(0);
    std::fs::remove_file(file).unwrap();
    for options in ["", "--request-approval"] {
        site.apply(options).exits(0).complains("is still pending");
        assert_eq!(site.pending().len(), 1);
    }
    site.apply("--prune").exits(0).complains("cancelled");
    assert_eq!(site.pending().len(), 0);
}

#[test]
fn a_lapsed_schedule_keeps_its_time_and_an_undo_names_it() {
    let site = Site::new();
    let before = site.version("flag rollout f -e prod on=10");
    site.all(&[
        "flag rollout f -e prod on=35 --at 2099-01-04T09:00:00Z",
        "flag rollout f -e prod on=100",
    ]);
    site.run("pending list --flag f -e prod")
        .exits(0)
        .prints("lapsed, for 2099-01-04T09:00:00Z");
    site.run(&format!("undo --since {before} -e prod --yes"))
        .exits(0)
        .complains("serve 35% true / 65% false by default) has lapsed, and stays so");
}
