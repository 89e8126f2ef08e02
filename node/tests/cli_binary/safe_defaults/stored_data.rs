//! Data is deleted only by a command that says so.

use serde_json::json;

use super::Company;

#[test]
fn the_option_lowers_a_retention() {
    let company = Company::new();
    company.all(&["flag create f", "flag enable f -e prod"]);
    company.store_events("f");
    company.all(&[
        r#"retention put prod --value {"events":50000,"days":30}"#,
        r#"retention put prod --value {"days":30} --delete-data"#,
        r#"setting put history --value {"total":3} --delete-data"#,
    ]);
}

#[test]
fn the_undo_of_an_environment_keeps_its_events() {
    let company = Company::new();
    company.all(&["flag create f", "flag enable f -e prod"]);
    company.store_events("f");
    let created = company.get("environments/prod")["version"].take();
    company.all(&["policy delete f -e prod"]);
    company
        .run(&format!("undo {created}"))
        .exits(1)
        .complains("--delete-data");
}

#[test]
fn a_restore_keeps_a_newer_environment_with_its_flags() {
    let company = Company::new();
    company.all(&[
        "flag create old",
        "backup DIR/backup",
        "flag create new",
        "flag create unused",
        "env create qa",
        "flag enable old new -e qa",
        "flag enable old -e prod",
    ]);
    company
        .run("restore DIR/backup --yes")
        .exits(0)
        .complains("environment qa");
    let policies = company.get("environments/qa/policies");
    assert_eq!(policies["items"].as_array().unwrap().len(), 2);
    company.run("flag get unused").exits(3);
    assert_eq!(company.served("old"), json!(null));
}
