//! The policies in the archives of 0.5.0 and later: running, kept and cancelled rollouts, early
//! disables, and waiting changes. Each subject must get the variant that the release served after the same commands.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use jepsen_like_tests::http1::Call;
use serde_json::Value;

use super::Released;
use super::common::LATER;

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(mid_life, $commit:
            the_recording_has_each_rollout_at_each_step
            the_upgrade_changes_no_policy_and_no_variant
            replaying_the_log_changes_no_policy_and_no_variant
            a_recovery_from_the_backup_changes_no_variant
            rollouts_advance_to_the_same_subjects_and_finish
            a_cancel_returns_to_the_same_subjects
            a_cancel_before_the_raise_returns_to_the_same_subjects
            a_cancel_also_takes_back_the_steps_after_the_upgrade
            keeping_a_rollout_moves_nobody
            enabling_a_disabled_flag_serves_the_same_subjects
            schedules_serve_the_same_subjects_when_due
            requests_serve_the_same_subjects_once_approved
            a_first_target_and_its_undo_keep_only_a_default_that_was_chosen
        );
    };
}
pub(super) use tests;

/// The flags whose rollout is at the first of the steps 20, 40, 70 and 100.
const RUNNING: [&str; 9] = [
    "running-default",
    "running-guarded",
    "running-rule",
    "running-guarded-rule",
    "running-continued",
    "running-guarded-continued",
    "running-on-disabled",
    "running-first",
    "running-edited",
];
/// Longer than one step of those rollouts, and not so long that the next step is suspended as late.
const NEXT_STEP: Duration = Duration::from_secs(24 * 3600 + 10 * 60);

/// For each flag, the variant of each subject.
pub(super) type Assignments = BTreeMap<String, Vec<Value>>;

async fn serve(released: &mut Released, data: &str) {
    released.serve(data).await;
    released.await_raise().await;
}

pub(super) async fn open(commit: &'static str) -> Released {
    let mut released = Released::unpack_cluster(commit, "mid-life");
    serve(&mut released, "mid-life/data").await;
    released
}

fn recorded(released: &Released, stage: &str) -> Assignments {
    serde_json::from_str(&released.text(&format!("mid-life/{stage}.json"))).unwrap()
}

async fn served(released: &Released) -> Assignments {
    let subjects: Vec<Value> =
        serde_json::from_str(&released.text("mid-life/subjects.json")).unwrap();
    served_to(released, &subjects).await
}

pub(super) async fn served_to(released: &Released, subjects: &[Value]) -> Assignments {
    let mut served = Assignments::new();
    for subject in subjects {
        let call = Call::post("/v1/environments/compat/evaluate", subject);
        let response = released.send("token", call).await.json();
        for item in response["items"].as_array().unwrap() {
            let flag = item["flag"].as_str().unwrap().to_owned();
            served
                .entry(flag)
                .or_default()
                .push(item["variant"].clone());
        }
    }
    served
}

/// Compares every flag with what the release served at this stage of the recording.
pub(super) async fn assert_serves(released: &Released, stage: &str) {
    let served = served(released).await;
    let mut differences = Vec::new();
    let recorded = recorded(released, stage);
    // A flag without a policy is in neither list.
    assert_eq!(
        Vec::from_iter(served.keys()),
        Vec::from_iter(recorded.keys())
    );
    for (flag, recorded) in recorded {
        assert_eq!(served[&flag].len(), recorded.len(), "{flag}");
        let pairs = recorded.iter().zip(&served[&flag]).enumerate();
        let moved = Vec::from_iter(pairs.filter(|(_, (old, new))| old != new));
        if let Some((number, (old, new))) = moved.first() {
            let count = moved.len();
            differences.push(format!(
                "{flag}: {count} subjects differ; user-{number} got {old}, and gets {new}"
            ));
        }
    }
    assert!(
        differences.is_empty(),
        "{stage}:\n{}",
        differences.join("\n")
    );
}

fn on_each_rollout(released: &Released, action: &str) {
    for flag in RUNNING {
        released.run(&format!("rollout {action} {flag} -e compat"));
    }
}

/// Waits until each pending change in this list of the recording meets a condition.
async fn await_changes(released: &Released, list: &str, is_met: fn(&Value) -> bool) {
    for key in released.text(&format!("mid-life/{list}")).lines() {
        let path = format!("/v1/pending-changes/{key}");
        released
            .get_when(&path, |change| is_met(&change["value"]))
            .await;
    }
}

fn has_taken_effect(change: &Value) -> bool {
    change["state"] == "applied" || change["step"] == 1
}

pub(super) async fn the_recording_has_each_rollout_at_each_step(commit: &'static str) {
    let released = Released::unpack(commit);
    let stages =
        ["cancelled", "stored", "at-40", "at-70", "at-100"].map(|stage| recorded(&released, stage));
    for flag in RUNNING {
        let counts = stages.each_ref().map(|stage| {
            let variants = stage[flag].iter();
            variants
                .filter(|name| *name == "on" || *name == "v2")
                .count()
        });
        assert!(counts.is_sorted_by(|a, b| a < b), "{flag}: {counts:?}");
        assert!(counts[4] >= 150, "{flag}: {counts:?}");
    }
}

pub(super) async fn the_upgrade_changes_no_policy_and_no_variant(commit: &'static str) {
    let mut released = Released::unpack_cluster(commit, "mid-life");
    released.serve_as_stored("mid-life/data").await;
    assert_serves(&released, "stored").await;
    released.replay("mid-life").await;
    released.run("diff -f mid-life/export");
    released.finish_upgrade("mid-life/data").await;
    assert_serves(&released, "stored").await;
    released.assert_self_check_passes().await;
}

pub(super) async fn replaying_the_log_changes_no_policy_and_no_variant(commit: &'static str) {
    let mut released = Released::unpack_cluster(commit, "mid-life");
    fs::remove_dir_all(released.path("mid-life/data/state")).unwrap();
    released.serve_as_stored("mid-life/data").await;
    assert_serves(&released, "stored").await;
    released.replay("mid-life").await;
}

pub(super) async fn a_recovery_from_the_backup_changes_no_variant(commit: &'static str) {
    let mut released = Released::unpack_cluster(commit, "mid-life");
    released.run("recover --backup mid-life/backup --data recovered");
    serve(&mut released, "recovered").await;
    assert_serves(&released, "stored").await;
}

pub(super) async fn rollouts_advance_to_the_same_subjects_and_finish(commit: &'static str) {
    let mut released = open(commit).await;
    for stage in ["at-40", "at-70", "at-100"] {
        on_each_rollout(&released, "advance");
        assert_serves(&released, stage).await;
    }
    // A guard may watch the last step for one more interval.
    released.set_clock(NEXT_STEP);
    await_changes(&released, "running", |change| change["state"] == "applied").await;
    let served = served(&released).await;
    let recorded = recorded(&released, "at-100");
    for flag in RUNNING {
        assert_eq!(served[flag], recorded[flag], "{flag}");
    }
}

pub(super) async fn a_cancel_returns_to_the_same_subjects(commit: &'static str) {
    let released = open(commit).await;
    on_each_rollout(&released, "cancel");
    assert_serves(&released, "cancelled").await;
}

pub(super) async fn a_cancel_before_the_raise_returns_to_the_same_subjects(commit: &'static str) {
    let mut released = Released::unpack_cluster(commit, "mid-life");
    released.serve_as_stored("mid-life/data").await;
    on_each_rollout(&released, "cancel");
    assert_serves(&released, "cancelled").await;
}

pub(super) async fn a_cancel_also_takes_back_the_steps_after_the_upgrade(commit: &'static str) {
    let released = open(commit).await;
    for action in ["advance", "advance", "cancel"] {
        on_each_rollout(&released, action);
    }
    assert_serves(&released, "cancelled").await;
}

pub(super) async fn keeping_a_rollout_moves_nobody(commit: &'static str) {
    let released = open(commit).await;
    on_each_rollout(&released, "cancel --keep");
    await_changes(&released, "running", |change| change["state"] == "applied").await;
    assert_serves(&released, "stored").await;
}

pub(super) async fn enabling_a_disabled_flag_serves_the_same_subjects(commit: &'static str) {
    let released = open(commit).await;
    for flag in [
        "early-disable",
        "early-disable-targeted",
        "enabled-then-disabled",
        "chosen-never-enabled",
        "no-policy",
    ] {
        released.run(&format!("flag enable {flag} -e compat"));
    }
    assert_serves(&released, "enabled").await;
}

pub(super) async fn schedules_serve_the_same_subjects_when_due(commit: &'static str) {
    let mut released = open(commit).await;
    released.set_clock(LATER);
    await_changes(&released, "scheduled", has_taken_effect).await;
    assert_serves(&released, "due").await;
}

pub(super) async fn requests_serve_the_same_subjects_once_approved(commit: &'static str) {
    let released = open(commit).await;
    for key in released.text("mid-life/requested").lines() {
        released.run(&format!(
            "pending approve {key} --yes --token-file mid-life/approver"
        ));
    }
    await_changes(&released, "requested", has_taken_effect).await;
    assert_serves(&released, "approved").await;
}

pub(super) async fn a_first_target_and_its_undo_keep_only_a_default_that_was_chosen(
    commit: &'static str,
) {
    let released = open(commit).await;
    for (flag, default) in [
        ("early-disable", "off"),
        ("early-disable-held", "off"),
        ("cancelled-first", "off"),
        ("enabled-then-disabled", "on"),
        ("chosen-never-enabled", "on"),
    ] {
        let path = format!("/v1/environments/compat/policies/{flag}");
        released.run(&format!("flag target {flag} acme --serve on -e compat"));
        let targeted = released.get(&path).await;
        released.run(&format!("flag enable {flag} -e compat"));
        released.run(&format!("undo {}", targeted["version"]));
        for policy in [targeted, released.get(&path).await] {
            assert_eq!(policy["value"]["default"]["variant"], default, "{flag}");
        }
    }
}
