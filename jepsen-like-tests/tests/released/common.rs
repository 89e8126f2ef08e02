//! What every archive of 0.2.0 and later has reads as it did in that release,
//! and its unfinished work goes on as it did there.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::until;
use pennon_client::Subject;
use serde_json::{Map, Value};

use super::{DEADLINE, Released};

/// Declares the tests of this module for one release. A function that is missing here is reported as dead code.
macro_rules! tests {
    ($commit:ident) => {
        #[tokio::test]
        async fn its_data_directory_opens_with_every_object_digest_and_event() {
            super::common::its_data_directory_opens_with_every_object_digest_and_event($commit).await;
        }

        super::common::tests!(common, $commit:
            its_snapshot_and_log_give_the_same_without_the_history_database
            its_data_directory_recovers_a_cluster_with_its_events
            its_backup_compiles_to_the_same_states_and_recovers_a_cluster
            its_backup_and_its_export_fill_an_empty_cluster
            the_caches_of_its_rust_python_and_javascript_clients_serve_without_a_node
            its_guarded_rollout_continues_and_can_be_aborted
            its_paused_and_held_rollouts_can_be_aborted
            its_request_can_be_approved
            its_running_experiment_can_be_shipped
            its_schedule_and_its_timed_rollout_are_applied_when_due
            its_tokens_keep_their_limits
            the_cli_uses_its_stored_sign_in
        );
    };
    ($module:ident, $commit:ident: $($name:ident)+) => {$(
        #[tokio::test]
        #[ignore = "slow"]
        async fn $name() {
            super::$module::$name($commit).await;
        }
    )+};
}
pub(super) use tests;

/// The recording's schedule, its next timed step and the expiry of a token all come before this.
pub(super) const LATER: Duration = Duration::from_secs(31 * 60);

pub(super) fn unpack(commit: &'static str) -> Released {
    let mut released = Released::unpack(commit);
    released.set_clock(Duration::ZERO);
    released
}

pub(super) async fn open(commit: &'static str) -> Released {
    let mut released = unpack(commit);
    released.serve("data").await;
    released
}

pub(super) async fn open_as_stored(commit: &'static str) -> Released {
    let mut released = unpack(commit);
    released.serve_as_stored("data").await;
    released
}

async fn status(released: &Released, token: &str, path: &str) -> u16 {
    released.send(token, Call::get(path)).await.status.as_u16()
}

/// A client with this cache file evaluates every flag for every recorded subject as the release did.
async fn assert_assignments(released: &Released, cache: &str) {
    let client = released.client(cache).await;
    let mut compared = 0;
    for exchange in released.transcript("assignments") {
        let Some(body) = &exchange.body else { continue };
        let key = body["subject_key"].as_str().unwrap();
        let attributes: &Map<String, Value> = body["attributes"].as_object().unwrap();
        let subject = Subject::from_json(key, attributes).unwrap();
        for recorded in exchange.response["items"].as_array().unwrap() {
            let flag = recorded["flag"].as_str().unwrap();
            let evaluation = client.evaluate(flag, &subject);
            let at = format!("{cache}: {flag} for {key}");
            // This flag has `"on_stale": "default"`, and a cache alone is stale.
            if flag == "number" && released.node.is_none() {
                assert_eq!(evaluation.reason().as_str(), "STALE", "{at}");
                continue;
            }
            assert_eq!(evaluation.variant(), recorded["variant"].as_str(), "{at}");
            assert_eq!(evaluation.reason().as_str(), recorded["reason"], "{at}");
            let bucket = evaluation.bucket().map(u64::from);
            assert_eq!(bucket, recorded["bucket"].as_u64(), "{at}");
            compared += 1;
        }
    }
    assert!(compared > 1_000, "only {compared} evaluations");
}

pub(super) async fn its_data_directory_opens_with_every_object_digest_and_event(
    commit: &'static str,
) {
    assert_whole(open_as_stored(commit).await, "data").await;
}

/// The node has the recorded objects, history, events, results and assignments.
async fn assert_whole(mut released: Released, data: &str) {
    released.replay("objects").await;
    released.replay("events").await;
    released.replay("assignments").await;
    released.run("diff --prune -f export");
    assert_upgrade_moves_nobody(&mut released, data).await;
    // Its files have the steps, which must not return to the policies.
    released.run("apply --keep --prune --yes -f export");
    assert_assignments(&released, "cache-after-apply").await;
}

async fn assert_upgrade_moves_nobody(released: &mut Released, data: &str) {
    released.assert_self_check_passes().await;
    released.finish_upgrade(data).await;
    assert_assignments(released, "new-cache").await;
    released.assert_self_check_passes().await;
}

pub(super) async fn its_snapshot_and_log_give_the_same_without_the_history_database(
    commit: &'static str,
) {
    let mut released = unpack(commit);
    fs::remove_dir_all(released.path("data/state")).unwrap();
    released.serve_as_stored("data").await;
    assert_whole(released, "data").await;
}

pub(super) async fn its_data_directory_recovers_a_cluster_with_its_events(commit: &'static str) {
    let mut released = unpack(commit);
    released.run("recover --survivor data --data recovered");
    released.serve_as_stored("recovered").await;
    released.replay("objects").await;
    released.replay_events_after_recovery().await;
    released.replay("assignments").await;
    assert_upgrade_moves_nobody(&mut released, "recovered").await;
}

pub(super) async fn its_backup_compiles_to_the_same_states_and_recovers_a_cluster(
    commit: &'static str,
) {
    let mut released = unpack(commit);
    released.run("backup verify backup");
    released.run("recover --backup backup --data recovered");
    released.serve_as_stored("recovered").await;
    released.replay("objects").await;
    released.replay("assignments").await;
    assert_upgrade_moves_nobody(&mut released, "recovered").await;
}

pub(super) async fn its_backup_and_its_export_fill_an_empty_cluster(commit: &'static str) {
    let mut applied = unpack(commit);
    applied.serve("empty").await;
    applied.run("apply -f export --yes");
    applied.run("diff -f export");
    applied.replay("assignments").await;

    // A restore brings back no step, so it has the policies of the upgraded cluster.
    let mut restored = unpack(commit);
    restored.serve("empty").await;
    restored.run("restore backup --yes");
    let upgraded = open(commit).await;
    upgraded.await_raise().await;
    for kind in [
        "flags",
        "environments/compat/segments",
        "environments/compat/policies",
    ] {
        let path = format!("/v1/{kind}?limit=1000");
        let [own, wanted] = [restored.get(&path).await, upgraded.get(&path).await].map(|page| {
            let items = page["items"].as_array().unwrap().iter();
            Vec::from_iter(items.map(|item| (item["key"].clone(), item["value"].clone())))
        });
        assert_eq!(own, wanted, "{kind}");
    }
}

pub(super) async fn the_caches_of_its_rust_python_and_javascript_clients_serve_without_a_node(
    commit: &'static str,
) {
    let released = Released::unpack(commit);
    for cache in ["caches/rust", "caches/python", "caches/js"] {
        assert_assignments(&released, cache).await;
    }
}

pub(super) async fn its_guarded_rollout_continues_and_can_be_aborted(commit: &'static str) {
    open(commit).await.replay_rollouts("guarded-rollout").await;
}

pub(super) async fn its_paused_and_held_rollouts_can_be_aborted(commit: &'static str) {
    open(commit).await.replay_rollouts("aborted-rollouts").await;
}

pub(super) async fn its_request_can_be_approved(commit: &'static str) {
    open_as_stored(commit).await.replay("approval").await;
}

pub(super) async fn its_running_experiment_can_be_shipped(commit: &'static str) {
    open_as_stored(commit).await.replay("experiment").await;
}

pub(super) async fn its_schedule_and_its_timed_rollout_are_applied_when_due(commit: &'static str) {
    let mut released = open(commit).await;
    let policy = async |released: &Released, flag: &str| {
        let call = Call::get(format!("/v1/environments/compat/policies/{flag}"));
        released.send("token", call).await.json()["value"].take()
    };
    assert_eq!(policy(&released, "scheduled").await["enabled"], false);
    assert_eq!(
        policy(&released, "timed").await["default"]["variant"],
        "off"
    );

    released.set_clock(LATER);
    let applied = until("both changes", DEADLINE, async || {
        let scheduled = policy(&released, "scheduled").await;
        let timed = policy(&released, "timed").await;
        let is_done = scheduled["enabled"] == true && timed["default"]["variant"] == "on";
        is_done.then_some(()).ok_or(format!("{scheduled} {timed}"))
    });
    applied.await.unwrap();
    for flag in ["suspended", "lapsed", "cancelled"] {
        assert_eq!(policy(&released, flag).await["enabled"], false, "{flag}");
    }
}

pub(super) async fn its_tokens_keep_their_limits(commit: &'static str) {
    let mut released = open(commit).await;
    let snapshot = "/v1/environments/compat/snapshot";
    for (token, path, expected) in [
        ("tokens/server", snapshot, 200),
        ("tokens/server", "/v1/environments/production/snapshot", 403),
        ("tokens/browser", snapshot, 403),
        ("tokens/revoked", snapshot, 401),
        ("tokens/expiring", snapshot, 200),
    ] {
        assert_eq!(status(&released, token, path).await, expected, "{token}");
    }
    released.set_clock(LATER);
    assert_eq!(status(&released, "tokens/expiring", snapshot).await, 401);
}

pub(super) async fn the_cli_uses_its_stored_sign_in(commit: &'static str) {
    let released = open(commit).await;
    // Sign-ins are stored by URL, and this node has another port than the recorded one.
    let file = "config/pennon/credentials.json";
    let stored = released.text(file);
    let sign_ins: BTreeMap<String, String> = serde_json::from_str(&stored).unwrap();
    let url = sign_ins.keys().next().unwrap();
    fs::write(released.path(file), stored.replace(url, &released.url())).unwrap();

    let output = released
        .command("whoami -o json")
        .env_remove("PENNON_TOKEN_FILE")
        .env("XDG_CONFIG_HOME", released.path("config"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let session: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(session["name"], "alice@example.com");
    assert_eq!(session["roles"]["production"], "approver");
}
