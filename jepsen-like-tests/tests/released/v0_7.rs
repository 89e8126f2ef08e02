//! The data of 0.7.0: feature level 15, rollouts at every kind of step, and synced files.

use std::collections::BTreeSet;
use std::fs;

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::{DEADLINE, until};
use serde_json::{Value, json};

use super::Released;
use super::common::open;
use super::mid_life::{Assignments, served_to};
use super::since_0_3::{PLACES, find};

pub(super) const COMMIT: &str = "50a34f4a";

super::common::tests!(COMMIT);
super::since_0_3::tests!(COMMIT);
super::since_0_4::tests!(COMMIT);
super::since_0_5::tests!(COMMIT);
super::since_0_6::tests!(COMMIT);
super::mid_life::tests!(COMMIT);
super::unfinished::tests!(COMMIT);

/// Starts a node on the cluster in a folder of the archive: as stored, without its history database, and from its backup.
///
/// Each holds the level, and comes with its data directory.
async fn from_each_source(folder: &str) -> [(Released, String); 3] {
    let data = format!("{folder}/data");
    let mut stored = Released::unpack_cluster(COMMIT, folder);
    stored.serve_as_stored(&data).await;

    let mut rebuilt = Released::unpack_cluster(COMMIT, folder);
    fs::remove_dir_all(rebuilt.path(&data).join("state")).unwrap();
    rebuilt.serve_as_stored(&data).await;

    let mut recovered = Released::unpack_cluster(COMMIT, folder);
    recovered.run(&format!(
        "recover --backup {folder}/backup --data recovered"
    ));
    recovered.serve_as_stored("recovered").await;
    [
        (stored, data.clone()),
        (rebuilt, data),
        (recovered, "recovered".into()),
    ]
}

#[tokio::test]
#[ignore = "slow"]
async fn its_previews_are_listed_and_its_hidden_flags_stay_hidden() {
    let released = open(COMMIT).await;
    let environments = released.get("/v1/environments?limit=1000").await;
    let subject = json!({"subject_key": "user-1"});
    for place in PLACES {
        let preview = find(&environments["items"], "key", &format!("preview-{place}"));
        assert_eq!(preview["value"]["preview"], true, "{preview}");

        let path = format!("/v1/environments/compat/evaluate/hidden-{place}");
        for (token, is_hidden) in [("tokens/server", false), ("tokens/browser", true)] {
            let answer = released.send(token, Call::post(&path, &subject)).await;
            assert_eq!(answer.status, 200, "{token}: {}", answer.shown());
            let is_missing = answer.json()["reason"] == "FLAG_NOT_FOUND";
            assert_eq!(is_missing, is_hidden, "{token}: {}", answer.shown());
        }
    }
}

#[test]
fn the_recording_has_a_rollout_at_every_kind_of_step() {
    let released = Released::unpack(COMMIT);
    let page: Value = released.text("steps/pending-changes.json").parse().unwrap();
    let mut found = BTreeSet::new();
    for item in page["items"].as_array().unwrap() {
        let change = &item["value"];
        if change["rollout"].is_object() {
            let has_canary = change["canary"].is_object();
            let state = change["state"].as_str().unwrap();
            found.insert((has_canary, state, change["step"].as_u64().unwrap()));
        }
    }
    // The steps are 20, 40, 70 and 100 percent. A canary is one more step before them.
    let expected = BTreeSet::from([
        (false, "active", 0),
        (false, "active", 1),
        (false, "paused", 2),
        (false, "suspended", 2),
        (false, "active", 3),
        (false, "active", 4),
        (true, "active", 1),
        (true, "active", 2),
        (true, "paused", 2),
    ]);
    assert_eq!(found, expected);
}

#[tokio::test]
#[ignore = "slow"]
async fn its_rollouts_serve_the_same_subjects_at_every_kind_of_step() {
    for (mut released, data) in from_each_source("steps").await {
        released.replay("steps").await;
        released.finish_upgrade(&data).await;
        let subjects: Vec<Value> =
            serde_json::from_str(&released.text("steps/subjects.json")).unwrap();
        let recorded: Assignments =
            serde_json::from_str(&released.text("steps/stored.json")).unwrap();
        let served = served_to(&released, &subjects).await;
        for (flag, variants) in &recorded {
            assert_eq!(served[flag], *variants, "{flag}");
        }
        released.assert_self_check_passes().await;
    }
}

/// Its files have the steps. Neither they nor its backups may bring one back.
#[tokio::test]
#[ignore = "slow"]
async fn a_sync_after_a_restore_brings_back_no_cancelled_step() {
    let mut released = Released::unpack_cluster(COMMIT, "steps");
    released.serve_as_stored("steps/data").await;
    for line in [
        "export -f files --name main",
        "sync -f files --yes",
        "backup synced.backup",
    ] {
        released.run(line);
    }
    released.finish_upgrade("steps/data").await;
    let flag = "at-100-guarded-default";
    released.run(&format!("rollout cancel {flag} -e compat"));
    let subjects: Vec<Value> = serde_json::from_str(&released.text("steps/subjects.json")).unwrap();
    let cancelled = served_to(&released, &subjects).await;
    // A restore is refused if the leader writes meanwhile, as it does for receipts and blind guards.
    let restored = until("a restore", DEADLINE, async || {
        let output = released
            .command("restore synced.backup --yes")
            .output()
            .unwrap();
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    restored.await.unwrap();
    released.run("sync -f files --yes");
    assert_eq!(served_to(&released, &subjects).await[flag], cancelled[flag]);
}

#[tokio::test]
#[ignore = "slow"]
async fn its_synced_and_applied_files_merge_with_manual_changes() {
    for (mut released, data) in from_each_source("synced").await {
        released.finish_upgrade(&data).await;
        released.run("sync -f synced/shop --prune --yes");
        released.run("apply -f synced/shared --keep --yes");
        released.replay("synced").await;

        // The files changed the country to FR, and people changed the rest.
        let policies = released.get("/v1/environments/compat/policies").await;
        for directory in ["shop", "shared"] {
            for (flag, is_enabled, country, plan) in [
                ("in-file", true, "FR", "pro"),
                ("in-cluster", true, "DE", "team"),
                ("merged", true, "FR", "team"),
                ("killed", false, "FR", "pro"),
                ("trimmed", true, "FR", "team-11"),
            ] {
                let key = format!("{directory}-{flag}");
                let policy = &find(&policies["items"], "key", &key)["value"];
                let rules = &policy["rules"];
                assert_eq!(policy["enabled"], is_enabled, "{key}");
                assert_eq!(rules[0]["when"][0]["values"], json!([country]), "{key}");
                assert_eq!(rules[1]["when"][0]["values"], json!([plan]), "{key}");
            }
        }
        let removed = released.send("token", Call::get("/v1/flags/shop-removed"));
        assert_eq!(removed.await.status, 404);
    }
}
