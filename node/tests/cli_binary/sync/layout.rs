//! No edit is lost with exit code 0, whatever happens to the directory.

use std::fs;

use serde_json::{Value, json};

use super::{POLICY, Pipeline, SYNC, rule};

const MANIFEST: &str = "main/pennon.json";
const PRUNE: &str = "sync -f DIR/main --yes --prune";

fn read(pipeline: &Pipeline, name: &str) -> Value {
    serde_json::from_slice(&fs::read(pipeline.path(name)).unwrap()).unwrap()
}

#[test]
fn a_renamed_directory_keeps_its_edits_and_its_objects() {
    let pipeline = Pipeline::new();
    pipeline.commit(POLICY, "rules", json!([rule("old")]));
    pipeline.all(&[SYNC]);
    pipeline.commit(MANIFEST, "name", json!("store"));
    pipeline.commit(POLICY, "rules", json!([]));
    pipeline.remove("b");
    pipeline.run(SYNC).exits(4).complains(r#""was": "main""#);
    pipeline.commit(MANIFEST, "was", json!("main"));
    pipeline.all(&[SYNC]);
    assert!(pipeline.rules().is_empty());
    // The new name owns even what had no file in its first run.
    let mut manifest = read(&pipeline, MANIFEST);
    manifest.as_object_mut().unwrap().shift_remove("was");
    pipeline.save(MANIFEST, &manifest);
    pipeline.all(&[PRUNE]);
    pipeline.run("flag get b").exits(3);
}

#[test]
fn a_flag_that_moves_to_another_directory_survives_either_order_of_jobs() {
    const OTHER: &str = "sync -f DIR/other --yes --prune";
    for jobs in [[PRUNE, OTHER], [OTHER, PRUNE]] {
        let pipeline = Pipeline::new();
        pipeline.all(&[
            SYNC,
            "export -f DIR/other --name other --project shop",
            OTHER,
        ]);
        for folder in ["flags", "environments/prod/policies"] {
            let file = read(&pipeline, &format!("main/{folder}/b.json"));
            pipeline.save(&format!("other/{folder}/b.json"), &file);
        }
        pipeline.remove("b");
        pipeline.all(&jobs);
        assert_eq!(pipeline.policy("b")["enabled"], true);
    }
}

#[test]
fn a_new_first_rule_goes_before_a_manual_one_or_is_a_conflict() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.add_by_hand("manual");
    pipeline.commit(POLICY, "rules", json!([rule("block")]));
    pipeline.all(&[SYNC]);
    assert_eq!(pipeline.rules(), ["block", "manual"]);
    let everyone = json!({"id": "all", "when": [], "serve": {"variant": "off"}});
    pipeline.commit(POLICY, "rules", json!([everyone]));
    pipeline.run(SYNC).exits(4);
}

#[test]
fn a_new_first_rule_lifts_no_manual_block() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline
        .node
        .run_with("rule add a -e prod --serve off --when", &["country in FR"])
        .exits(0);
    pipeline.commit(POLICY, "rules", json!([rule("grant")]));
    pipeline.run(SYNC).exits(4);
}

#[test]
fn a_mistyped_environment_is_not_created() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    let off = json!({"enabled": false, "default": {"variant": "on"}});
    pipeline.save("main/environments/prd/policies/a.json", &off);
    assert_ne!(
        pipeline.run(SYNC).complains("environment.json").code,
        Some(0)
    );
    pipeline.save("main/environments/prd/environment.json", &json!({}));
    pipeline.all(&[SYNC, "env get prd"]);
}

#[test]
fn a_job_for_a_project_names_the_edits_that_no_project_has() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    pipeline.commit(
        "main/environments/prod/policies/b.json",
        "enabled",
        json!(false),
    );
    let said = pipeline.run("sync -f DIR/main --yes --project shop");
    said.exits(0)
        .complains("--project '' selects it: policy b in prod");
    pipeline.all(&["sync -f DIR/main --yes --project="]);
    assert_eq!(pipeline.policy("b")["enabled"], false);
}

#[test]
fn a_folder_that_is_not_read_is_named() {
    for (file, exit_code, words) in [
        ("segments/beta.json", 2, "environments/ENV/segments/"),
        ("Flags/c.json", 2, "Move them to flags/"),
        ("prod/policies/a.json", 2, "environments/prod/"),
        ("drafts/c.json", 0, "not read: drafts/"),
        ("c.json", 0, "not read: c.json"),
    ] {
        let pipeline = Pipeline::new();
        pipeline.save(&format!("main/{file}"), &json!({}));
        pipeline.run(SYNC).exits(exit_code).complains(words);
    }
}

#[test]
fn files_for_editors_and_reviewers_are_accepted_and_kept() {
    let pipeline = Pipeline::new();
    fs::write(pipeline.path("main/flags/CODEOWNERS"), "* @shop").unwrap();
    fs::rename(
        pipeline.path("main/flags/b.json"),
        pipeline.path("main/flags/b.JSON"),
    )
    .unwrap();
    pipeline.commit("main/flags/b.JSON", "owner", json!("ada"));
    pipeline.commit(POLICY, "$schema", json!("../policy.schema.json"));
    pipeline.all(&[SYNC, "flag rollout a on=30 -e prod", "export -f DIR/main"]);
    pipeline.run("flag get b").prints("ada");
    assert!(pipeline.policy("a").get("$schema").is_none());
    let file = read(&pipeline, POLICY);
    assert_eq!(file["$schema"], "../policy.schema.json");
    assert_eq!(file["default"], pipeline.policy("a")["default"]);
}

#[test]
fn an_export_keeps_to_its_projects() {
    let pipeline = Pipeline::new();
    pipeline.run("export -f DIR/shop --project shp").exits(3);
    pipeline.all(&[
        "export -f DIR/shop --name shop --project shop",
        "flag create c --project shop",
        "flag create d",
        "export -f DIR/shop",
    ]);
    for (file, exists) in [
        ("flags/a.json", true),
        ("flags/c.json", true),
        ("environments/prod/policies/a.json", true),
        ("flags/b.json", false),
        ("flags/d.json", false),
        ("environments/prod/environment.json", false),
    ] {
        assert_eq!(pipeline.path("shop").join(file).exists(), exists, "{file}");
    }
    pipeline
        .run("apply -f DIR/shop --prune --force --yes")
        .exits(2);
    pipeline.all(&["sync -f DIR/shop --prune --yes", "flag get b"]);
}

/// More bytes than one change set holds, in few files.
fn add_large_segments(pipeline: &Pipeline) {
    let members = Vec::from_iter((0..4_000).map(|n| format!("{n:0200}")));
    for n in 0..22 {
        let file = format!("main/environments/prod/segments/s{n}.json");
        pipeline.save(&file, &json!({"included": members}));
    }
}

#[test]
#[ignore = "slow"]
fn a_large_run_that_only_creates_writes_the_approval_settings_last() {
    let pipeline = Pipeline::empty();
    pipeline.save(MANIFEST, &json!({"name": "main"}));
    let settings = "main/environments/prod/environment.json";
    pipeline.save(settings, &json!({"require_approval": true}));
    add_large_segments(&pipeline);
    let job = "sync -f DIR/main --yes --request-approval";
    pipeline.run(job).exits(0).complains("change sets");
    let environment = pipeline.run("env get prod -o json").exits(0).json();
    assert_eq!(environment["value"]["require_approval"], true);
    let version = pipeline.version();
    pipeline.all(&[job, "segment get s21 -e prod"]);
    assert_eq!(pipeline.version(), version);
}

#[test]
#[ignore = "slow"]
fn any_other_large_run_is_refused_with_its_numbers_but_disables() {
    let pipeline = Pipeline::new();
    pipeline.all(&[SYNC]);
    add_large_segments(&pipeline);
    pipeline.commit("main/flags/b.json", "owner", json!("ada"));
    pipeline.commit(POLICY, "enabled", json!(false));
    let said = pipeline.run(SYNC).exits(2);
    said.complains("23 writes and 18 MiB").complains("flag b");
    assert_eq!(pipeline.policy("a")["enabled"], false);
    pipeline.run("segment get s0 -e prod").exits(3);
}
