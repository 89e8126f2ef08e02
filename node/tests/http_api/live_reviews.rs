//! Who may start a live review, its limits, and writes that depend on one.

use std::time::Duration;

use pennon_client::admin::NewToken;
use pennon_client::api::LiveReview;
use pennon_editing::live::gate::Gate;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::guards::{admin, issue};
use crate::support::{Api, Reply, flag, furnished, serving};

const PROD: &str = "/v1/environments/prod";
const LIVE: &str = "/v1/changes?dry_run=true&live=true";

fn put(kind: &str, key: &str, value: Value) -> Value {
    let mut change = json!({"op": "put", "kind": kind, "key": key, "value": value});
    if kind != "flag" {
        change["environment"] = "prod".into();
    }
    change
}

fn edit() -> Value {
    json!([put("policy", "a", serving("off"))])
}

fn for_segment() -> Value {
    let mut policy = serving("off");
    policy["rules"] =
        json!([{"when": [{"op": "in_segment", "values": ["vip"]}], "serve": {"variant": "on"}}]);
    put("policy", "a", policy)
}

/// Checks the state of the review, or why it is not running.
#[track_caller]
fn is(reply: Reply, expected: &str) {
    let review = &reply.json.get("live").unwrap_or(&reply.json)["environments"][0];
    assert!(
        format!("{} {}", review["state"], review["reason"]).contains(expected),
        "{}",
        reply.text
    );
}

async fn objections(api: &Api, changes: Value) -> String {
    let review = serde_json::from_value(api.post(LIVE, changes).await.json["live"].take()).unwrap();
    GATE.objections(&review)
        .into_iter()
        .map(|one| one.text)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn it_needs_the_editor_role_and_under_approvals_a_stored_request_or_an_approver() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    api.replace(PROD, json!({"require_approval": true})).await;
    let admin = admin(&api).await;
    let holder = async |fields| issue(&admin, NewToken::writer(["prod"]), fields).await;
    let editor = holder(json!({"roles": {"prod": "editor"}})).await;
    let approver = holder(json!({"roles": {"prod": "approver"}})).await;
    is(editor.post(LIVE, edit()).await, "only on a stored request");
    is(
        editor
            .post(&format!("{LIVE}&approval=request"), edit())
            .await,
        "only on a stored request",
    );
    is(approver.post(LIVE, edit()).await, "\"running\"");
    let stored = editor.post("/v1/changes?approval=request", edit()).await;
    let path = format!(
        "/v1/pending-changes/{}/live",
        stored.json["pending"].as_str().unwrap()
    );
    is(editor.get(&path).await, "\"running\"");
    for fields in [
        json!({"roles": {"prod": "viewer"}}),
        json!({"limited_roles": {"prod": ["approver:search"]}}),
    ] {
        let other = holder(fields).await;
        is(other.get(&path).await, "needs the editor or approver role");
        other.post(LIVE, edit()).await.problem(403, "forbidden");
    }
}

#[tokio::test(start_paused = true)]
async fn an_environment_can_turn_it_off_and_a_proposal_cannot_turn_it_on() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    api.replace(PROD, json!({"live_review": false})).await;
    let changes =
        json!([edit()[0], {"op": "put", "kind": "environment", "key": "prod", "value": {}}]);
    is(api.post(LIVE, changes).await, "turned live reviews off");
    assert!(
        objections(&api, edit())
            .await
            .contains("turned live reviews off")
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn its_size_number_and_duration_are_bounded_and_it_writes_nothing() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let version = api.get(PROD).await.version();
    let members = |count| {
        let keys = Vec::from_iter((0..count).map(|n| format!("{n:0100}")));
        json!([
            for_segment(),
            put("segment", "vip", json!({"included": keys}))
        ])
    };
    is(api.post(LIVE, members(3_000)).await, "the maximum is 256");
    let keys = (0..101).map(|n| format!("f{n}"));
    let flags = keys.flat_map(|key| {
        [
            put("flag", &key, flag()),
            put("policy", &key, serving("on")),
        ]
    });
    let many = api.post(LIVE, flags.collect()).await;
    assert_eq!(
        many.text
            .matches("\"unjudged\":\"the change affects 101 flags")
            .count(),
        1
    );
    // Its lease ends, so that it is not one of the eight.
    sleep(Duration::from_secs(10)).await;
    for count in 1..=9 {
        is(
            api.post(LIVE, members(count)).await,
            if count < 9 { "\"running\"" } else { "busy" },
        );
    }
    for _ in 0..15 * 15 {
        is(
            api.post("/v1/changes?live=true", members(1)).await,
            "\"running\"",
        );
        sleep(Duration::from_secs(4)).await;
    }
    is(api.post(LIVE, members(1)).await, "ended");
    is(api.post(LIVE, members(9)).await, "\"running\"");
    assert_eq!(api.get(PROD).await.version(), version);
}

#[tokio::test(start_paused = true)]
async fn a_reviewed_write_fails_after_a_change_of_an_input_and_can_be_repeated() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let segment = async |key, member| {
        api.post(
            "/v1/changes",
            json!([put("segment", key, json!({"included": [member]}))]),
        )
        .await
        .ok()
    };
    segment("vip", "ada").await;
    for (changed, status) in [("vip", 412), ("unrelated", 200)] {
        let review = api.post(LIVE, json!([for_segment()])).await;
        let path = format!(
            "/v1/changes?reviewed={}",
            review.json["live"]["fingerprint"].as_str().unwrap()
        );
        segment(changed, "bob").await;
        for _ in 0..2 {
            let reply = api
                .send(
                    "POST",
                    &path,
                    &[("idempotency-key", changed)],
                    Some(json!([for_segment()])),
                )
                .await;
            assert_eq!(reply.status, status, "{}", reply.text);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_review_of_a_rollout_survives_unrelated_writes() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    api.post("/v1/changes", edit()).await.ok();
    let path = format!("{PROD}/flags/a:rollout?dry_run=true&live=true");
    let poll = async || {
        api.post(&path, json!({"steps": [5, 100], "every_seconds": 60}))
            .await
    };
    is(poll().await, "\"running\"");
    let first = poll().await.json["live"]["fingerprint"].take();
    api.create("/v1/flags/other", flag()).await;
    assert_eq!(poll().await.json["live"]["fingerprint"], first);
}

#[tokio::test(start_paused = true)]
async fn the_gate_passes_new_flags_and_disables_but_no_unknown_use() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let for_free = json!([when("plan", "in", "free")]);
    assert_eq!(
        objections(&api, for_free.clone()).await,
        "a in prod: it is unknown who reads it"
    );
    let mut disable = edit();
    disable[0]["value"]["enabled"] = false.into();
    assert_eq!(objections(&api, disable).await, "");
    let new = |variant| {
        json!([
            put("flag", "new", flag()),
            put("policy", "new", serving(variant))
        ])
    };
    assert_eq!(objections(&api, new("off")).await, "");
    let launch = objections(&api, new("on")).await;
    assert!(launch.contains("100% of subjects move"), "{launch}");
    for expected in [
        "gave 1 of the 2 reads needed",
        "has 100% of its reads moved; the maximum is 5%",
    ] {
        let subject = json!({"subject_key": "ada", "attributes": {"plan": "free"}});
        api.post(&format!("{PROD}/evaluate/a"), subject).await.ok();
        let said = objections(&api, for_free.clone()).await;
        assert!(
            said.ends_with(&format!("a in prod: unnamed caller {expected}")),
            "{said}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_flag_that_is_read_already_can_be_added_while_it_is_off() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    api.post(
        &format!("{PROD}/evaluate/new"),
        json!({"subject_key": "ada"}),
    )
    .await
    .ok();
    for enabled in [false, true] {
        let policy = json!({"enabled": enabled, "default": {"variant": "on"}});
        let found = objections(
            &api,
            json!([put("flag", "new", flag()), put("policy", "new", policy)]),
        )
        .await;
        assert_eq!(found.is_empty(), !enabled, "{found}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_gate_stops_a_change_that_hides_a_flag() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let definition = |tag: &str, server_only: bool| {
        let mut value = flag();
        value["tags"] = json!([tag]);
        value["server_only"] = server_only.into();
        put("flag", "a", value)
    };
    let application =
        |tag| json!({"op": "put", "kind": "application", "key": "app", "value": {"tags": [tag]}});
    api.post(
        "/v1/changes",
        json!([definition("web", false), application("web")]),
    )
    .await
    .ok();
    for change in [
        definition("other", false),
        definition("web", true),
        application("wbe"),
    ] {
        assert!(
            objections(&api, json!([change]))
                .await
                .contains("hides a flag")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_can_move_nobody_needs_no_reads() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let mut policy = for_segment();
    api.post(
        "/v1/changes",
        json!([put("segment", "vip", json!({})), policy]),
    )
    .await
    .ok();
    policy["value"]["rules"][0]["id"] = "named".into();
    let mut definition = flag();
    definition["variants"]["unserved"] = true.into();
    assert_eq!(
        objections(&api, json!([policy, put("flag", "a", definition)])).await,
        ""
    );
    api.post(&format!("{PROD}/flags/a:disable"), json!({}))
        .await
        .ok();
    policy["value"] = json!({"enabled": false, "default": {"variant": "on"}});
    assert_eq!(objections(&api, json!([policy])).await, "");
}

fn when(attribute: &str, op: &str, value: &str) -> Value {
    let mut policy = serving("on");
    let when = json!([{"attribute": attribute, "op": op, "values": [value]}]);
    policy["rules"] = json!([{"when": when, "serve": {"variant": "off"}}]);
    put("policy", "a", policy)
}

/// The review after a free user has read `a` ten times.
async fn with_reads(api: &Api, query: &str, changes: &Value) -> LiveReview {
    let path = format!("{LIVE}{query}");
    api.post(&path, changes.clone()).await;
    for _ in 0..10 {
        let subject = json!({"subject_key": "ada", "attributes": {"plan": "free"}});
        api.post(&format!("{PROD}/evaluate/a"), subject).await.ok();
    }
    let mut reply = api.post(&path, changes.clone()).await;
    serde_json::from_value(reply.json["live"].take()).unwrap()
}

const GATE: Gate<'_> = Gate {
    moved_percent_max: 5.0,
    reads_min: Some(2),
    rare: &[],
    ignored: &[],
};

const DEFAULT_GATE: Gate<'_> = Gate {
    reads_min: None,
    ..GATE
};

#[tokio::test(start_paused = true)]
async fn a_flag_that_cannot_be_reviewed_does_not_excuse_the_others() {
    let other = |key: &str| {
        let mut policy = for_segment();
        policy["key"] = key.into();
        [put("flag", key, flag()), policy]
    };
    let vip = |count| {
        let keys = Vec::from_iter((0..count).map(|n| format!("{n:0100}")));
        put("segment", "vip", json!({"included": keys}))
    };
    let mut hidden = flag();
    hidden["server_only"] = true.into();
    for (users, obstacle, reason) in [
        (1, vip(3_000), "the maximum is 256"),
        (1, put("flag", "user-0", hidden), "hides a flag"),
        (101, vip(1), "102 flags"),
    ] {
        let (_node, api) = furnished().await;
        api.upgraded().await;
        let users = (0..users).flat_map(|n| other(&format!("user-{n}")));
        api.post("/v1/changes", users.chain([vip(0)]).collect())
            .await
            .ok();
        let changes = json!([obstacle, when("plan", "in", "free")]);
        let review = with_reads(&api, "", &changes).await;
        let stops = Vec::from_iter(
            DEFAULT_GATE
                .objections(&review)
                .into_iter()
                .map(|one| one.text),
        );
        assert!(
            stops[0].starts_with("a in prod: unnamed caller has 100%"),
            "{stops:?}"
        );
        let strict = GATE.objections(&review);
        assert!(
            strict.iter().any(|one| one.text.contains(reason)),
            "{strict:?}"
        );
        let mut flags = review.environments[0].flags.iter();
        let unjudged = flags.find(|flag| flag.unjudged.is_some()).unwrap();
        assert_eq!(unjudged.usage.as_deref(), Some("unknown"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_fingerprint_covers_what_is_not_judged() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let mut fingerprints = Vec::new();
    for count in [3_000, 3_001] {
        let keys = Vec::from_iter((0..count).map(|n| format!("{n:0100}")));
        let mut user = for_segment();
        user["key"] = "b/x:y".into();
        let changes = json!([
            put("segment", "vip", json!({"included": keys})),
            user,
            edit()[0]
        ]);
        fingerprints.push(with_reads(&api, "", &changes).await.fingerprint);
    }
    assert_ne!(fingerprints[0], fingerprints[1]);
}

#[tokio::test(start_paused = true)]
async fn a_launch_by_the_clock_is_named_and_gated() {
    let (_node, api) = furnished().await;
    api.upgraded().await;
    let mut launch = when("$now", "after", "2099-11-28T00:00:00Z");
    let free = json!({"attribute": "plan", "op": "in", "values": ["free"]});
    launch["value"]["rules"][0]["when"]
        .as_array_mut()
        .unwrap()
        .push(free);
    let changes = json!([launch]);
    let review = with_reads(&api, "", &changes).await;
    let starts_at = review.environments[0].flags[0].starts_at.as_deref();
    assert_eq!(starts_at, Some("2099-11-28T00:00:00Z"));
    assert_eq!(DEFAULT_GATE.objections(&review).len(), 1);
    let reviewed = format!("/v1/changes?future=true&reviewed={}", review.fingerprint);
    api.post(&reviewed, changes).await.ok();
}
