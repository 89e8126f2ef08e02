//! What ends a kill switch, and what its undo restores.

use jepsen_like_tests::http1::Call;
use serde_json::{Value, json};

use super::Company;

/// `a` is on, `b` is off with the default true, and `c` has no policy.
fn with_flags(company: Company) -> Company {
    company.all(&[
        "flag create a --tag pay",
        "flag create b --tag pay",
        "flag create c",
        "flag enable a -e prod",
        r#"policy put b -e prod --value {"enabled":false,"default":{"variant":"on"}}"#,
    ]);
    company
}

impl Company {
    /// Disables flags, and returns the command that it prints for the undo.
    fn disable(&self, options: &str) -> String {
        let said = self
            .run(&format!("flag disable -e prod {options}"))
            .exits(0);
        let (_, command) = said.err.split_once("to undo this: pennon ").unwrap();
        command.trim().to_owned()
    }

    fn reasons(&self) -> Vec<Value> {
        let list = self.json("kill-switch list -e prod");
        let records = list["items"].as_array().unwrap().iter();
        records.map(|one| one["value"]["reason"].clone()).collect()
    }
}

#[test]
fn the_undo_of_a_disable_restores_each_flag_as_it_was() {
    for company in [Company::new(), Company::at_the_floor()].map(with_flags) {
        let undo = company.disable("a b c --reason INC-1");
        company
            .run("rule add a -e prod --when plan~in~free --serve off")
            .exits(0);
        company.run(&undo).exits(0);
        let served = ["a", "b", "c"].map(|flag| company.served(flag));
        assert_eq!(served, [json!(true), json!(false), Value::Null]);
        assert!(company.reasons().is_empty());
        company.run("rule list a -e prod").exits(0).prints("free");
    }
}

#[test]
fn a_record_has_what_it_replaced_only_from_level_16() {
    for (company, state) in [
        (Company::new(), json!("on")),
        (Company::at_the_floor(), Value::Null),
    ] {
        let company = with_flags(company);
        company.disable("a");
        let record = company.json("kill-switch get a -e prod");
        assert_eq!(record["value"]["replaced"]["state"], state);
    }
}

#[test]
fn the_undo_of_a_repetition_restores_what_the_first_disable_replaced() {
    for company in [Company::new(), Company::at_the_floor()].map(with_flags) {
        for (first_is_undone, repetition) in [(true, "a"), (false, "a --reason INC-1")] {
            let first = company.disable("a --reason INC-1");
            let repeated = company.disable(repetition);
            company
                .run(if first_is_undone { &first } else { &repeated })
                .exits(0);
            assert_eq!(company.served("a"), true);
        }
    }
}

#[test]
fn a_disable_for_another_reason_is_undone_by_itself() {
    for company in [Company::new(), Company::at_the_floor()].map(with_flags) {
        let first = company.disable("a --reason INC-1");
        let second = company.disable("a --reason INC-2");
        company.run(&first).exits(4).complains("INC-2");
        company.run(&second).exits(0);
        assert_eq!(
            (company.served("a"), company.reasons()),
            (json!(false), vec![json!("INC-1")])
        );
        company.run(&first).exits(0);
        assert_eq!(
            (company.served("a"), company.reasons()),
            (json!(true), vec![])
        );
    }
}

#[test]
fn an_undo_leaves_only_the_flags_that_have_a_later_kill_switch() {
    let company = with_flags(Company::new());
    company.all(&["flag enable b -e prod"]);
    let both = company.disable("--tag pay --reason INC-1");
    company.disable("b --reason INC-2");
    company.run(&both).exits(0).complains("INC-2");
    assert_eq!(["a", "b"].map(|flag| company.served(flag)), [true, false]);
}

#[test]
fn a_disable_is_undone_after_the_history_has_lost_it() {
    let company = with_flags(Company::new());
    let undo = company.disable("--tag pay --reason INC-1");
    company.all(&[
        r#"setting put history --value {"total":1} --delete-data"#,
        "flag create later",
        "flag create latest",
    ]);
    company.run(&undo).exits(0);
    assert_eq!(["a", "b"].map(|flag| company.served(flag)), [true, false]);
}

#[test]
fn the_review_of_an_enable_says_that_a_flag_was_not_on_before() {
    let company = with_flags(Company::new());
    company.disable("--tag pay --reason INC-1");
    for (flag, launches) in [("a", false), ("b", true)] {
        let review = company.json(&format!("flag enable {flag} -e prod --dry-run"));
        let warnings = review["warnings"].to_string();
        assert!(warnings.contains("INC-1"), "{warnings}");
        assert_eq!(
            warnings.contains("was not on before"),
            launches,
            "{warnings}"
        );
    }
}

#[test]
fn a_write_whose_author_has_seen_the_kill_switch_ends_it() {
    let company = with_flags(Company::new());
    let policy = "files/environments/prod/policies/a.json";
    let ways: [&dyn Fn(); 4] = [
        &|| company.all(&["flag enable a -e prod"]),
        &|| {
            company.all(&["export -f DIR/files --name shop"]);
            company.edit_file(policy, "enabled", json!(true));
            company.all(&[
                "sync -f DIR/files --yes --dry-run",
                "sync -f DIR/files --yes",
            ]);
        },
        &|| {
            let on = json!({"enabled": true, "default": {"variant": "on"}});
            let change = json!([{"op": "put", "kind": "policy", "environment": "prod", "key": "a", "value": on}]);
            company.send(&Call::post(
                format!("/v1/changes?base={}", company.version()),
                &change,
            ));
        },
        &|| company.all(&["rollout start a -e prod --steps 99,100 --every 1h"]),
    ];
    for way in ways {
        company.disable("a --reason INC-1");
        way();
        assert_eq!(
            (company.served("a"), company.reasons()),
            (json!(true), vec![])
        );
    }
}

#[test]
fn the_undo_of_a_disable_can_wait_for_an_approval() {
    let company = with_flags(Company::new());
    company.all(&["env edit prod --require-approval true"]);
    let undo = company.disable("--tag pay --reason INC-1");
    let request = company.json(&format!("{undo} --request-approval"));
    let key = request["pending"].as_str().unwrap();
    let approve = Call::new(
        "POST".parse().unwrap(),
        format!("/v1/pending-changes/{key}:approve"),
    );
    company.send(&approve.header("Pennon-Actor", "bo"));
    assert_eq!(["a", "b"].map(|flag| company.served(flag)), [true, false]);
    assert!(company.reasons().is_empty());
}

#[test]
fn a_killed_flag_can_be_edited_and_retired() {
    let company = with_flags(Company::new());
    company.all(&["flag enable c -e staging"]);
    company.disable("a b --reason INC-1");
    company.all(&[
        "flag disable c -e staging --reason INC-2",
        "flag edit a --off-variant on",
        "flag archive a",
        "flag delete b --with-policies",
        "env delete staging --with-policies --yes",
    ]);
}

#[test]
fn a_disable_of_an_imported_boolean_serves_false_until_it_ends() {
    let company = Company::new();
    let flag = |variants| json!({"state": "ENABLED", "variants": variants, "defaultVariant": "on"});
    let file = json!({"flags": {
        "pay": flag(json!({"on": true, "off": false})), "text": flag(json!({"on": "a", "off": "b"})),
    }});
    std::fs::write(company.path("flagd.json"), file.to_string()).unwrap();
    let import = "import --from flagd -f DIR/flagd.json -e prod --yes";
    company.all(&[import]);
    let before = company.json("policy get pay -e prod")["value"].take();
    for ends_by_undo in [true, false] {
        let undo = company.disable("pay --reason INC-1");
        assert_eq!(company.served("pay"), false);
        company.run(&format!("{import} --force")).exits(4);
        assert_eq!(company.served("pay"), false);
        company.all(&[if ends_by_undo {
            &undo
        } else {
            "flag enable pay -e prod"
        }]);
        assert_eq!(company.json("policy get pay -e prod")["value"], before);
    }
    company
        .run("flag disable text -e prod")
        .exits(0)
        .complains("default in their code");
}

#[test]
fn the_undo_of_a_disable_does_not_launch_a_flag_whose_rollout_was_cancelled() {
    for company in [Company::new(), Company::at_the_floor()].map(with_flags) {
        company.all(&["rollout start b -e prod --steps 10,100 --every 1h"]);
        let undo = company.disable("b --reason INC-1");
        company.all(&["rollout cancel b -e prod", &undo]);
        assert_eq!(company.served("b"), false);
        assert_eq!(company.reasons(), [] as [Value; 0]);
    }
}

#[test]
fn a_kill_switch_outlasts_the_deletion_of_its_flag() {
    let deletion = "flag delete a --with-policies";
    let on = r#"{"enabled":true,"default":{"variant":"on"}}"#;
    for (deletion, creation, code) in [
        (deletion, "restore DIR/backup --yes", 0),
        (
            "policy delete a -e prod",
            "flag promote a --from staging --to prod --yes",
            0,
        ),
        (
            "policy delete a -e prod",
            &format!("policy put a -e prod --value {on}"),
            4,
        ),
    ] {
        let company = with_flags(Company::new());
        company.all(&[
            "flag enable a -e staging",
            "backup DIR/backup",
            "flag disable a -e prod --reason INC-1",
            deletion,
        ]);
        company
            .run(creation)
            .exits(code)
            .complains_or_prints("INC-1");
        assert_ne!(company.served("a"), true, "{creation}");
        company.all(&["flag enable a -e prod"]);
        assert_eq!(company.reasons(), [] as [Value; 0]);
    }
}

#[test]
fn the_revert_of_a_removal_brings_a_killed_flag_back_off() {
    let company = with_flags(Company::new());
    let sync = "sync -f DIR/files --yes --prune";
    company.all(&["export -f DIR/files --name shop", sync]);
    company.disable("a --reason INC-1");
    let paths = ["flags", "environments/prod/policies"]
        .map(|folder| company.path(&format!("files/{folder}/a.json")));
    let texts = paths.each_ref().map(|path| std::fs::read(path).unwrap());
    for path in &paths {
        std::fs::remove_file(path).unwrap();
    }
    company.all(&[sync]);
    company.run("flag get a").exits(3);
    for (path, text) in paths.iter().zip(texts) {
        std::fs::write(path, text).unwrap();
    }
    company.run(sync).exits(0).complains_or_prints("INC-1");
    company.all(&[sync]);
    assert_eq!(company.served("a"), false);
}

#[test]
fn a_deleted_environment_takes_its_kill_switches_along() {
    let company = with_flags(Company::new());
    company.all(&[
        "flag disable a b -e prod",
        "policy delete a -e prod",
        "env delete prod --with-policies --yes",
        "env create prod",
    ]);
    assert_eq!(company.reasons(), [] as [Value; 0]);
}

#[test]
fn a_repeated_disable_claims_no_new_kill_switch() {
    let company = with_flags(Company::new());
    let disable = "flag disable a -e prod --reason INC-1";
    company.all(&[disable]);
    let said = company.run(disable).exits(0);
    assert!(!said.err.contains("new kill switch"), "{}", said.err);
}

#[test]
fn the_undo_of_an_old_disable_launches_no_new_flag_of_the_same_key() {
    let relaunch = ["flag create a", "flag rollout a -e prod on=100"];
    for since in [&[][..], &relaunch] {
        let company = with_flags(Company::new());
        let undo = company.disable("a --reason INC-1");
        company.all(&["flag delete a --with-policies"]);
        company.all(since);
        company.all(&[&undo]);
        assert_ne!(company.served("a"), true);
        assert_eq!(company.reasons(), [] as [Value; 0]);
    }
}

#[test]
fn a_kill_switch_after_a_restore_is_no_conflict_for_a_file_that_is_newer_than_the_backup() {
    let company = with_flags(Company::new());
    let [export, sync] = ["export -f DIR/files --name shop", "sync -f DIR/files --yes"];
    company.all(&[export, sync, "flag enable c -e prod", "backup DIR/backup"]);
    company.all(&[export, sync, "restore DIR/backup --yes"]);
    company.disable("c --reason INC-1");
    company.edit_file(
        "files/environments/prod/policies/a.json",
        "enabled",
        json!(false),
    );
    company.all(&[sync, export]);
    assert_eq!([company.served("a"), company.served("c")], [false, false]);
}
