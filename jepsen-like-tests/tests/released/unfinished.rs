//! The unfinished work in the archives of 0.6.0 and later: a guarded rollout in mid-step, and an exported
//! directory whose objects were then edited in the files and in the cluster.

use std::process::Command;

use serde_json::json;

use super::Released;

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(unfinished, $commit:
            a_step_in_progress_keeps_its_subjects_and_completes
            a_step_in_progress_is_rolled_back_on_harm
            its_edited_export_merges_with_manual_changes
            exporting_again_keeps_the_edits_of_its_files
        );
    };
}
pub(super) use tests;

async fn open(commit: &'static str) -> Released {
    let mut released = Released::unpack_cluster(commit, "unfinished");
    released.serve("unfinished/data").await;
    released
}

/// Its files have the step of a rollout, as its policy has before the raise.
async fn open_as_stored(commit: &'static str) -> Released {
    let mut released = Released::unpack_cluster(commit, "unfinished");
    released.serve_as_stored("unfinished/data").await;
    released
}

pub(super) async fn a_step_in_progress_keeps_its_subjects_and_completes(commit: &'static str) {
    open(commit).await.replay_rollouts("mid-step-healthy").await;
}

pub(super) async fn a_step_in_progress_is_rolled_back_on_harm(commit: &'static str) {
    open(commit).await.replay_rollouts("mid-step-harmful").await;
}

pub(super) async fn its_edited_export_merges_with_manual_changes(commit: &'static str) {
    let released = open_as_stored(commit).await;
    let apply = "apply -f unfinished/files --yes";
    let conflict = released.command(apply).output().unwrap();
    assert_eq!(conflict.status.code(), Some(4), "{conflict:?}");
    // One conflict stops the whole run, so its file is set aside.
    let keep = format!("{apply} --keep");
    let kept = released.command(&keep).output().unwrap();
    assert_eq!(kept.status.code(), Some(4), "{kept:?}");
    let file = "unfinished/files/environments/compat/policies/conflicting.json";
    std::fs::remove_file(released.path(file)).unwrap();
    released.run(&keep);
    released.replay("applied-edits").await;

    // The files changed the country to FR, and people changed the rest.
    for (flag, is_enabled, country, plan) in [
        ("in-file", true, "FR", "pro"),
        ("in-cluster", true, "DE", "team"),
        ("merged", true, "FR", "team"),
        ("conflicting", true, "US", "pro"),
        ("killed", false, "FR", "pro"),
        ("trimmed", true, "FR", "team-11"),
    ] {
        let path = format!("/v1/environments/compat/policies/{flag}");
        let policy = released.get(&path).await["value"].take();
        assert_eq!(policy["enabled"], is_enabled, "{flag}");
        assert_eq!(
            policy["rules"][0]["when"][0]["values"],
            json!([country]),
            "{flag}"
        );
        assert_eq!(
            policy["rules"][1]["when"][0]["values"],
            json!([plan]),
            "{flag}"
        );
    }
}

pub(super) async fn exporting_again_keeps_the_edits_of_its_files(commit: &'static str) {
    let released = open_as_stored(commit).await;
    let export = released
        .command("export -f unfinished/files")
        .output()
        .unwrap();
    // The flag `conflicting` cannot be merged.
    assert_eq!(export.status.code(), Some(4), "{export:?}");
    // An export now spells out what the stored definitions leave unsaid.
    for entry in std::fs::read_dir(released.path("unfinished/files/flags")).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, text.replace(",\n  \"server_only\": false", "")).unwrap();
    }
    let diff = Command::new("diff")
        .args(["-ru", "exported-again", "files"])
        .current_dir(released.path("unfinished"))
        .output()
        .unwrap();
    assert!(
        diff.status.success(),
        "{}",
        String::from_utf8_lossy(&diff.stdout)
    );
}
