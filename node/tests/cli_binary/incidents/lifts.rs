//! Writes that lift a kill switch, and their undos.

use super::*;

fn record(site: &Site) -> Value {
    let mut record = site
        .run("kill-switch get f -e prod -o json")
        .exits(0)
        .json()["value"]
        .take();
    record["version"].take();
    record
}

#[test]
fn a_kill_switch_is_quoted_once_in_json() {
    let site = Site::new();
    site.all(&[
        "env create test",
        "flag enable f -e test",
        "backup DIR/backup",
    ]);
    let flag =
        json!({"state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "on"});
    let vendor = json!({"flags": {"f": flag}}).to_string();
    std::fs::write(site.directory.path().join("flagd.json"), vendor).unwrap();
    for line in [
        "flag enable f -e prod",
        "flag promote f --from test --to prod --yes",
        "import --from flagd --file DIR/flagd.json -e prod --yes --force",
        "restore DIR/backup --yes",
        "policy delete f -e prod",
        "rollout start f -e prod --steps 100 --every 1d --yes",
        "rollout start f -e prod --steps 1,100 --every 1d --yes",
    ] {
        site.all(&["flag disable f -e prod --reason INC-7"]);
        // An import reports that the cluster still differs from the vendor.
        let code = if line.starts_with("import") { 4 } else { 0 };
        let said = site.run(&format!("{line} -o json")).exits(code);
        let warnings = said.json()["warnings"].to_string();
        assert_eq!(warnings.matches("INC-7").count(), 1, "{line}: {warnings}");
    }
}

#[test]
fn every_undo_of_an_enable_brings_back_the_record() {
    let site = Site::new();
    let held = site.version("flag disable f -e prod --reason INC-7");
    let expected = record(&site);
    for line in [
        "undo ENABLE".into(),
        format!("undo --since {held} -e prod --yes"),
        format!("policy undo f -e prod --to {held}"),
    ] {
        let enable = site.version("flag enable f -e prod").to_string();
        site.all(&[&line.replace("ENABLE", &enable)]);
        assert_eq!(record(&site), expected, "{line}");
    }
}

#[test]
fn an_approved_undo_brings_back_the_record() {
    let site = Site::new();
    site.all(&["flag disable f -e prod --reason INC-7"]);
    let deletion = site.version("policy delete f -e prod");
    let request = site.version(&format!("undo {deletion} --request-approval"));
    site.all(&[&format!(
        "pending approve prod-{request} --override --reason test"
    )]);
    eventually("the undo", || site.pending().is_empty().then_some(()));
    assert_eq!(record(&site)["reason"], "INC-7");
}

#[test]
fn cancelling_a_rollout_brings_back_the_record_that_it_lifted() {
    let site = Site::new();
    site.all(&[
        "flag disable f -e prod --reason INC-7",
        "rollout start f -e prod --steps 1,100 --every 1d",
        "rollout cancel f -e prod",
    ]);
    assert_eq!(record(&site)["reason"], "INC-7");
}

#[test]
fn a_record_cannot_be_made_up() {
    let site = Site::new();
    site.commit(POLICY, "enabled", json!(false));
    site.apply("").exits(0);
    let value = json!({"by": "ada", "at_ms": 1, "version": 1});
    let put = json!({"op": "put", "kind": "kill-switch", "environment": "prod", "key": "f", "value": value});
    std::fs::write(site.file("set.json"), json!([put]).to_string()).unwrap();
    for options in ["", "--at +1d"] {
        site.run(&format!("change -f DIR/files/set.json {options}"))
            .exits(1)
            .complains("no such kill switch");
    }
}
