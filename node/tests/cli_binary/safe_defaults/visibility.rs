//! A new flag is hidden from browsers, and a stored one keeps its visibility.

use jepsen_like_tests::http1::Call;
use serde_json::{Value, json};

use super::Company;

fn definition() -> Value {
    json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"})
}

/// With the flag `old` as an earlier release stored it: visible, and without the field.
fn company() -> Company {
    let company = Company::new();
    let change = json!([{"op": "put", "kind": "flag", "key": "old", "value": definition()}]);
    company.send(&Call::post("/v1/changes?restore=true", &change));
    assert_eq!(company.get("flags/old")["value"], definition());
    company
}

#[test]
fn a_write_without_the_field_hides_only_a_new_flag() {
    let company = company();
    company.all(&["flag create shown --browser"]);
    for flag in ["old", "shown", "new"] {
        company.all(&[&format!("flag put {flag} --value {}", definition())]);
    }
    let hidden = ["old", "shown", "new"].map(|flag| company.is_hidden(flag));
    assert_eq!(hidden, [false, false, true]);
    company.all(&["flag visibility new all"]);
    assert!(!company.is_hidden("new"));
}

#[test]
fn the_undo_of_a_deletion_and_a_restore_bring_back_a_visible_flag() {
    let company = company();
    company.all(&["backup DIR/backup", "flag delete old"]);
    company.all(&[&format!("undo {}", company.version())]);
    assert_eq!(company.get("flags/old")["value"]["server_only"], false);
    company.all(&["flag delete old", "restore DIR/backup --yes"]);
    assert_eq!(company.get("flags/old")["value"], definition());
}

#[test]
fn an_export_has_the_field_and_changes_nothing() {
    let company = company();
    company.all(&["flag create new", "export -f DIR/files --name shop"]);
    assert_eq!(company.file("files/flags/old.json")["server_only"], false);
    assert_eq!(company.file("files/flags/new.json")["server_only"], true);
    company.all(&["diff -f DIR/files", "sync -f DIR/files --yes"]);
    assert_eq!(company.get("flags/old")["value"], definition());
    company.all(&["flag visibility old server-only", "sync -f DIR/files --yes"]);
    assert!(company.is_hidden("old"));
}

#[test]
fn an_old_export_keeps_its_flags_visible_and_gains_the_field() {
    let company = company();
    company.all(&["export -f DIR/files --name shop"]);
    company.edit_file("files/flags/old.json", "server_only", Value::Null);
    std::fs::write(
        company.path("files/flags/new.json"),
        definition().to_string(),
    )
    .unwrap();
    for command in ["sync", "apply"] {
        let other = Company::new();
        let files = company.path("files");
        other.all(&[&format!("{command} -f {} --yes", files.display())]);
        assert_eq!(
            ["old", "new"].map(|flag| other.is_hidden(flag)),
            [false, true]
        );
    }
    company.all(&["sync -f DIR/files --yes", "export -f DIR/files"]);
    assert_eq!(company.file("files/flags/old.json")["server_only"], false);
    assert_eq!(company.file("files/flags/new.json")["server_only"], true);
}

#[test]
fn a_file_that_sets_the_field_is_obeyed() {
    let company = company();
    company.all(&["export -f DIR/files --name shop"]);
    let file = "files/flags/new.json";
    std::fs::write(company.path(file), definition().to_string()).unwrap();
    let sync = "sync -f DIR/files --yes";
    company.all(&[sync, "flag visibility new all"]);
    let version = company.version();
    company.all(&[sync, "diff -f DIR/files"]);
    assert_eq!(company.get("flags/new")["version"], version);
    for is_hidden in [true, false] {
        company.edit_file(file, "server_only", json!(is_hidden));
        company.all(&[sync]);
        assert_eq!(company.is_hidden("new"), is_hidden);
    }
}

#[test]
fn doctor_names_a_hidden_flag_that_a_visitor_cannot_tell_from_a_missing_one() {
    let company = Company::new();
    company.all(&["flag create pay", "flag enable pay -e prod"]);
    let secret = |line: &str| company.json(line)["token"].as_str().unwrap().to_owned();
    let admin = secret("token create --kind admin");
    let page = secret(&format!(
        "token create --kind browser -e prod --name page --token {admin}"
    ));
    let answers = ["pay", "yap"].map(|flag| {
        let path = format!("/v1/environments/prod/ofrep/v1/evaluate/flags/{flag}");
        let call = Call::post(path, &json!({"context": {"targetingKey": "u"}}));
        let answer = company.send(&call.header("Authorization", &format!("Bearer {page}")));
        (
            answer.status,
            answer.json().to_string().replace(flag, "FLAG"),
        )
    });
    assert_eq!(answers[0], answers[1]);
    let doctor = company.run(&format!("doctor --token {admin}"));
    let doctor = doctor.prints("pay, which is hidden from browsers");
    assert!(!doctor.out.contains("yap"), "{}", doctor.out);
}

#[test]
fn a_restore_brings_back_a_deleted_hidden_flag_hidden() {
    let company = company();
    company.all(&[
        "backup DIR/backup",
        "flag visibility old server-only",
        "flag delete old",
    ]);
    company
        .run("restore DIR/backup --yes")
        .exits(0)
        .complains("stays hidden");
    assert!(company.is_hidden("old"));
}

#[test]
fn a_copy_of_a_file_of_an_old_export_is_a_new_flag() {
    for command in ["sync", "apply"] {
        let company = company();
        company.all(&["export -f DIR/files --name shop"]);
        company.edit_file("files/flags/old.json", "server_only", Value::Null);
        let [old, copy] =
            ["old", "copy"].map(|key| company.path(&format!("files/flags/{key}.json")));
        std::fs::copy(old, copy).unwrap();
        let line = format!("{command} -f DIR/files --yes");
        company.all(&[&line, &line, "diff -f DIR/files"]);
        assert_eq!(
            ["old", "copy"].map(|flag| company.is_hidden(flag)),
            [false, true]
        );
    }
}
