//! No service loses a flag that it reads.

use serde_json::{Value, json};

use super::Company;
use crate::support::eventually;

/// The service `shop` reads `pay` through the application `web`.
fn company() -> Company {
    let company = Company::new();
    company.all(&[
        "flag create pay --tag web --tag misc",
        "flag create idle --tag web",
        "flag enable pay idle -e prod",
        r#"app put web --value {"tags":["web"]}"#,
    ]);
    company.read("shop", Some("web"), "pay");
    company
}

#[test]
fn the_option_takes_a_flag_from_its_readers() {
    for line in [
        "flag archive pay",
        "flag edit pay --remove-tag web",
        "flag delete pay --with-policies",
        "policy delete pay -e prod",
        "app delete web",
    ] {
        let company = company();
        company
            .run(&format!("{line} --dry-run"))
            .exits(1)
            .complains("shop");
        company
            .run(&format!("{line} --remove-in-use"))
            .exits(0)
            .complains_or_prints("shop");
    }
}

#[test]
fn a_write_that_takes_nothing_from_a_reader_passes() {
    let company = company();
    company.read("billing", None, "idle");
    company.all(&[
        "flag edit pay --remove-tag misc",
        "flag edit idle --remove-tag web",
        r#"app put web --value {"tags":["web","more"]}"#,
        "flag edit pay --add-tag more --remove-tag web",
        "flag disable pay -e prod",
        "env delete prod --with-policies --yes",
    ]);
}

#[test]
fn a_scheduled_removal_waits_for_its_readers_unless_it_accepts_them() {
    let company = company();
    let waiting = company.json("flag archive idle --at +3s");
    company.read("shop", Some("web"), "idle");
    company.all(&["flag archive pay --at +1s --remove-in-use"]);
    let key = waiting["pending"].as_str().unwrap();
    eventually("the hold", || {
        let change = company.get(&format!("pending-changes/{key}"));
        change["value"]["held"].as_str().map(drop)
    });
    assert_eq!(
        [company.served("idle"), company.served("pay")],
        [json!(true), Value::Null]
    );
}

#[test]
fn sync_applies_the_rest_and_a_later_run_deletes_the_flag() {
    let company = company();
    company.all(&["export -f DIR/files --name shop", "sync -f DIR/files --yes"]);
    for flag in ["pay", "idle"] {
        for folder in ["flags", "environments/prod/policies"] {
            std::fs::remove_file(company.path(&format!("files/{folder}/{flag}.json"))).unwrap();
        }
    }
    let sync = "sync -f DIR/files --yes --prune";
    company
        .run(sync)
        .exits(7)
        .complains("pennon flag disable pay --env prod");
    assert_eq!(
        [company.served("pay"), company.served("idle")],
        [json!(true), Value::Null]
    );
    company.all(&["flag disable pay -e prod --reason retired"]);
    company.run(sync).exits(7);
    company.all(&[&format!("{sync} --remove-in-use"), sync]);
    company.run("flag get pay").exits(3);
}
