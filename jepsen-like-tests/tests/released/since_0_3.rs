//! What the archives of 0.3.0 and later add.
//!
//! Beside the transcripts, the tests state those facts themselves, so that a recording that lacks one fails.

use std::fs;

use jepsen_like_tests::http1::Call;
use jepsen_like_tests::until;
use serde_json::{Value, json};

use super::common::{open, unpack};
use super::mock::Mock;
use super::{DEADLINE, Released};

/// The recorder names objects after where the data directory has them.
pub(super) const PLACES: [&str; 2] = ["in-snapshot", "in-log"];
const LOSSY: &str = "/v1/environments/lossy";

/// Declares the tests of this module for one release.
macro_rules! tests {
    ($commit:ident) => {
        super::common::tests!(since_0_3, $commit:
            its_projects_limit_its_tokens
            its_events_keep_their_ids_units_and_attributes
            a_guard_still_ignores_its_browser_events
            its_webhook_queues_are_delivered_once_a_receiver_accepts_them
            its_sinks_keep_their_gaps
            its_row_counts_and_losses_make_results_incomplete
            its_sink_continues_from_the_checkpoint
        );
    };
}
pub(super) use tests;

/// Nodes whose history comes from the stored database, from the snapshot and the log, and from the backup.
pub(super) async fn from_each_source(commit: &'static str) -> [Released; 3] {
    let mut rebuilt = unpack(commit);
    fs::remove_dir_all(rebuilt.path("data/state")).unwrap();
    rebuilt.serve("data").await;
    let mut recovered = unpack(commit);
    recovered.run("recover --backup backup --data recovered");
    recovered.serve("recovered").await;
    [open(commit).await, rebuilt, recovered]
}

/// The cluster with sinks and losses. Its ClickHouse accepts rows but does not count them, so the stored counts stay.
async fn open_lossy(commit: &'static str) -> Released {
    let mut released = unpack(commit);
    let respond = |sql: &str| {
        let empty_table = [
            ("FROM system.databases", "Atomic"),
            ("FROM system.settings", "0"),
            ("EXISTS", "1"),
            ("DESCRIBE", "id_scope\t"),
            ("INSERT", ""),
            ("SELECT arraySort(groupArray([day_ms", "[]\t0\t0"),
            ("SELECT division", ""),
            ("SELECT arrayStringConcat", "0"),
            ("SELECT 1", "1"),
        ];
        let found = empty_table.iter().find(|(part, _)| sql.contains(part));
        found.map(|(_, response)| response.to_string())
    };
    let clickhouse = Mock::start(Box::new(respond)).await;
    let sinks = released.text("sinks.toml");
    let sinks = sinks.replace(&released.text("services"), &clickhouse.url);
    fs::write(released.path("sinks.toml"), sinks).unwrap();
    fs::copy(released.path("tokens/lossy"), released.path("token")).unwrap();
    released
        .serve("lossy --sinks-file sinks.toml --exposures-held 10000")
        .await;
    released
}

/// The first item of a list that has this text in a field.
pub(super) fn find<'a>(list: &'a Value, field: &str, text: &str) -> &'a Value {
    let mut items = list.as_array().unwrap().iter();
    let found = items.find(|item| item[field] == text);
    found.unwrap_or_else(|| panic!("no item has the {field} {text}: {list}"))
}

fn assert_mentions(value: &Value, text: &str) {
    assert!(value.to_string().contains(text), "no {text:?} in {value}");
}

/// These checks share a node, because starting one takes most of their time.
pub(super) async fn assert_history(released: &Released) {
    its_history_names_approvers_and_overrides(released).await;
    its_audit_log_has_the_changes_of_members(released).await;
    apply_tells_its_applied_changes_from_its_manual_ones(released).await;
    a_second_import_merges_with_its_import(released).await;
}

async fn its_history_names_approvers_and_overrides(released: &Released) {
    let last_change = async |segment: String| {
        let path = format!("/v1/environments/production/segments/{segment}/history");
        released.get(&path).await["items"][0].take()
    };
    for place in PLACES {
        let approved = last_change(format!("approved-{place}")).await;
        assert_mentions(&approved["approved_by"], "(approver: compat)");
        assert_eq!(approved["is_override"], false);

        let overridden = last_change(format!("overridden-{place}")).await;
        assert_mentions(&overridden["approved_by"], "(recorder: compat)");
        assert_eq!(overridden["is_override"], true);
        assert_eq!(overridden["reason"], "Incident (approval override)");
    }
}

async fn its_audit_log_has_the_changes_of_members(released: &Released) {
    let audit = released.get("/v1/audit?limit=1000&values=small").await;
    let lines = audit["items"].as_array().unwrap().iter().rev();
    let changes = Vec::from_iter(lines.filter_map(|line| line["after"]["change"].as_str()));
    let verbs = ["added", "promoted", "removed"];
    let expected = PLACES.map(|name| verbs.map(|verb| format!("{verb} {name}")));
    assert_eq!(changes, expected.concat());
}

async fn apply_tells_its_applied_changes_from_its_manual_ones(released: &Released) {
    let is_enabled = async |flag: String| {
        let path = format!("/v1/environments/compat/policies/{flag}");
        released.get(&path).await["value"]["enabled"].take()
    };
    for place in PLACES {
        let apply = format!("apply -f repository-{place} --yes");
        let conflict = released.command(&apply).output().unwrap();
        assert_eq!(conflict.status.code(), Some(4), "{conflict:?}");
        assert_eq!(is_enabled(format!("applied-{place}")).await, false);

        // Where the history no longer has what the file said, the manual change is a conflict, which stops the run.
        let keep = format!("{apply} --keep");
        let kept = released.command(&keep).output().unwrap();
        let plan = String::from_utf8(kept.stdout).unwrap();
        let has_conflict = plan.contains(&format!("not applied policy manual-{place}"));
        assert!(plan.contains(&format!("change policy applied-{place}")));
        assert_eq!(kept.status.success(), !has_conflict, "{plan}");
        assert_eq!(is_enabled(format!("applied-{place}")).await, !has_conflict);
        assert_eq!(is_enabled(format!("manual-{place}")).await, false);
    }
}

async fn a_second_import_merges_with_its_import(released: &Released) {
    let import = "import --from flagd -f vendor.json -e imported --source shop --yes -o json";
    let output = released.command(import).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    for result in ["dropped", "held", "exact"] {
        let flag = find(&report["flags"], "key", &format!("vendor-{result}"));
        assert_eq!(flag["status"], result, "{flag}");
    }
}

pub(super) async fn its_projects_limit_its_tokens(commit: &'static str) {
    let released = open(commit).await;
    let flags = released.get("/v1/flags?project=checkout").await;
    let owned = find(&flags["items"], "key", "owned");
    assert_eq!(owned["value"]["owner"], "checkout-team");
    let overdue = released.get("/v1/cleanup").await;
    let creator = &find(&overdue["items"], "key", "owned")["created_by"];
    assert_mentions(creator, "(recorder: compat)");
    for (token, action, expected) in [
        ("tokens/on-call", "owned:enable", 403),
        ("tokens/project", "owned:enable", 200),
        ("tokens/project", "split:disable", 403),
        ("tokens/on-call", "split:disable", 200),
    ] {
        let path = format!("/v1/environments/compat/flags/{action}");
        let answer = released
            .send(token, Call::new(http::Method::POST, path))
            .await;
        assert_eq!(answer.status, expected, "{token}: {action}");
    }
}

pub(super) async fn its_events_keep_their_ids_units_and_attributes(commit: &'static str) {
    let released = open(commit).await;
    let events = released
        .get("/v1/environments/compat/events?limit=1000")
        .await;
    for (id, unit, plan) in [
        ("by-org-a-on-59", "org on 29", "pro \"✓\""),
        ("with-context", "7", "free"),
    ] {
        let event = find(&events["items"], "id", id);
        assert_eq!(event["unit"], unit);
        assert_eq!(event["attributes"], json!({"plan": plan}));
    }
    // The upgrade step for those who rely on the ids of exposures. Without it, the node chooses them.
    let retention = Call::put("/v1/retentions/compat", &json!({"repeats": true}));
    let current = released.send("token", Call::get("/v1/retentions/compat"));
    let version = current.await.json()["version"].as_u64().unwrap_or(0);
    let answer = released.send("token", retention.if_at(version)).await;
    assert!(answer.status.is_success(), "{}", answer.shown());
    // Results by unit and attribute, and the same events again as duplicates.
    released.replay("event-details").await;
}

pub(super) async fn a_guard_still_ignores_its_browser_events(commit: &'static str) {
    let released = open(commit).await;
    released.replay("browser-guard").await;
    let guards = released
        .get(&released.transcript("browser-guard")[0].path)
        .await;
    assert_mentions(&guards, "50 from browser tokens");
}

pub(super) async fn its_webhook_queues_are_delivered_once_a_receiver_accepts_them(
    commit: &'static str,
) {
    let receiver = Mock::start(Box::new(|_| Some(String::new()))).await;
    let mut released = unpack(commit);
    released
        .serve(&format!("data --webhook-allow {}", receiver.url))
        .await;
    released.replay("webhook-queues").await;
    let gone = released.get("/v1/webhooks/gone/status").await;
    assert_eq!(gone["disabled"], true);

    let path = "/v1/webhooks/rejecting";
    let queue = released.get(&format!("{path}/deliveries")).await;
    assert_eq!(queue["items"][0]["state"], "rejected");
    let mut webhook = released.get(path).await;
    webhook["value"]["url"] = json!(format!("{}/webhook", receiver.url));
    let edit = Call::put(path, &webhook["value"]).if_at(webhook["version"].as_u64().unwrap());
    assert_eq!(released.send("token", edit).await.status, 200);

    for queued in queue["items"].as_array().unwrap() {
        let id = queued["id"].as_str().unwrap();
        let delivered = until(id, DEADLINE, async || {
            let mut requests = receiver.received().into_iter();
            let found = requests.find(|request| request.headers()["webhook-id"] == id);
            found.ok_or("not delivered".to_owned())
        });
        assert_eq!(delivered.await.unwrap().into_body(), queued["body"]);
    }
}

pub(super) async fn its_sinks_keep_their_gaps(commit: &'static str) {
    let released = open_lossy(commit).await;
    released.replay("losses").await;
    let status = released.get(&format!("{LOSSY}/events/status")).await;
    assert!(status["evicted"].as_u64() > Some(0));
    let sink = |name| find(&status["sinks"], "name", name);
    assert_eq!(sink("archive")["gap"], false);
    assert_eq!(sink("late")["gap"], true);
    assert_eq!(sink("forgetful")["gap"], true);
    assert!(sink("forgetful")["missing"].as_u64() > Some(0));
}

pub(super) async fn its_row_counts_and_losses_make_results_incomplete(commit: &'static str) {
    let released = open_lossy(commit).await;
    let status = released.get(&format!("{LOSSY}/events/status")).await;
    let path = format!("{LOSSY}/experiments/restored/results?backend=clickhouse");
    let results = released.get(&path).await;
    for reason in [
        "the experiment was restored from a backup",
        "the cluster was recovered",
        "the budget for browser events was full",
        &format!("lacks {} events", status["evicted"]),
        "events that the nodes counted in the experiment's days",
    ] {
        assert_mentions(&results, reason);
    }
}

pub(super) async fn its_sink_continues_from_the_checkpoint(commit: &'static str) {
    let released = open_lossy(commit).await;
    let events = json!({"events": [{"id": "new", "subject_key": "user-1", "metric": "errors"}]});
    let post = Call::post(format!("{LOSSY}/events"), &events);
    assert_eq!(released.send("token", post).await.json()["accepted"], 1);
    let delivered = until("no lag", DEADLINE, async || {
        let status = released.get(&format!("{LOSSY}/events/status")).await;
        let sink = find(&status["sinks"], "name", "archive");
        (sink["lag"] == 0).then_some(()).ok_or(sink.to_string())
    });
    delivered.await.unwrap();

    // The recording leaves out the sink's files, so these have only what this node sent.
    let files = fs::read_dir(released.path("archive")).unwrap();
    let sent =
        String::from_iter(files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()));
    assert_eq!(sent.lines().count(), 1);
    assert_eq!(sent.parse::<Value>().unwrap()["id"], "new");
}
