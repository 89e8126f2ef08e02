use pennon_evaluator::Version;
use pennon_raft_store::command::{ClusterId, Origin};
use pennon_raft_store::plan::Approval;

use super::super::history::Continuity;
use super::*;

const TOKEN: &str = "0123456789abcdef";

/// The events in a cluster without flags.
fn of(lines: &[Entry], webhook: &Webhook) -> Vec<(usize, Event)> {
    super::of(&Machine::new(ClusterId::new(1)), lines, webhook)
}

fn line(object: ObjectId, value: Value) -> Entry {
    let change = Change {
        object,
        version: Version::new(9).unwrap(),
        previous: None,
        time_ms: 0,
        origin: Origin::new("ana", Some("as in production")),
        value: Some(value.to_string().into()),
    };
    Entry {
        change,
        is_deleted: false,
        is_selected: true,
        is_enabled: value["enabled"].as_bool(),
        diff: Vec::new(),
    }
}

fn policy(environment: &str) -> Entry {
    let object = ObjectId::policy(environment.parse().unwrap(), "f");
    line(object, json!({"enabled": true}))
}

fn pending(key: &str, environments: &[&str], writes: Value, event: &str) -> Entry {
    let timeline =
        json!([{"event": event, "at_ms": 0, "version": 9, "by": "ana", "detail": "in production"}]);
    let value = json!({
        "state": "active", "authors": [], "environments": environments, "writes": writes,
        "needs_approval": false, "step": 0, "due_ms": 0, "timeline": timeline,
    });
    line(ObjectId::pending(key), value)
}

fn enable(environment: &str) -> Value {
    json!({"kind": "policy", "environment": environment, "key": "f", "op": "enable"})
}

fn token(environments: &[&str]) -> Entry {
    let value = json!({"kind": "writer", "name": "production-api", "environments": environments, "sha256": "ab".repeat(32)});
    line(ObjectId::token(TOKEN), value)
}

fn webhook(environments: &[&str]) -> Webhook {
    build!(Webhook {
        events: Webhook::ALL_GROUPS.iter().map(|&one| one.into()).collect(),
        environments: environments.iter().map(|&one| one.into()).collect()
    })
}

/// The texts that a webhook for staging gets. Neither format may mention production, which an unfiltered one does.
fn in_staging(lines: &[Entry]) -> Vec<String> {
    let bodies = |environments| {
        let events = of(lines, &webhook(environments)).into_iter();
        String::from_iter(
            events.flat_map(|(_, event)| [event.body(Format::Json), event.body(Format::Slack)]),
        )
    };
    assert!(bodies(&[]).contains("production"));
    let filtered = bodies(&["staging"]);
    assert!(!filtered.contains("production"), "{filtered}");
    let events = of(lines, &webhook(&["staging"])).into_iter();
    events.map(|(_, event)| event.text).collect()
}

#[test]
fn a_change_set_across_environments_shows_only_its_own_part() {
    let lines = [policy("production"), policy("staging")];
    assert_eq!(
        in_staging(&lines),
        ["ana created the policy f in staging (on)"]
    );
    assert_eq!(
        of(&lines, &webhook(&["staging"]))[0].1.data["objects_total"],
        1
    );
}

#[test]
fn a_shared_object_does_not_reveal_the_rest_of_its_change_set() {
    let lines = [line(ObjectId::flag("f"), json!({})), policy("production")];
    assert_eq!(in_staging(&lines), ["ana created the flag f"]);
}

#[test]
fn another_environment_and_its_retention_are_not_shared_objects() {
    for kind in [Kind::Environment, Kind::Retention] {
        let object = ObjectId::new(kind, None, "production").unwrap();
        assert!(in_staging(&[line(object, json!({}))]).is_empty());
    }
}

#[test]
fn an_override_across_environments_shows_only_its_own_part() {
    let mut lines = [policy("production"), policy("staging")];
    for line in &mut lines {
        line.change.origin.approval = Some(Approval {
            by: "ana".into(),
            is_override: true,
        });
    }
    assert_eq!(in_staging(&lines).len(), 2);
    let (_, event) = &of(&lines, &webhook(&["staging"]))[1];
    assert_eq!(event.kind, "approval.overridden");
    assert_eq!(event.data["environments"], json!(["staging"]));
}

#[test]
fn a_pending_change_across_environments_shows_only_its_own_part() {
    let writes = json!([enable("production"), enable("staging")]);
    let line = pending("multi.9", &["production", "staging"], writes, "requested");
    assert_eq!(
        in_staging(&[line]),
        ["multi.9 (enable f in staging): requested by ana"]
    );
}

#[test]
fn the_key_of_a_pending_change_does_not_name_another_environment() {
    let writes = json!([enable("production"), {"kind": "flag", "key": "f", "op": "delete"}]);
    let line = pending(
        "production-9",
        &["production", "staging"],
        writes,
        "requested",
    );
    assert_eq!(
        in_staging(&[line]),
        ["a pending change (delete flag f): requested by ana"]
    );
}

#[test]
fn the_explanation_for_a_shared_object_is_withheld() {
    let writes = json!([{"kind": "flag", "key": "f", "op": "delete"}]);
    let line = pending("9", &[], writes, "suspended");
    assert_eq!(in_staging(&[line]), ["9 (delete flag f): suspended by ana"]);
}

#[test]
fn a_change_in_its_own_environment_keeps_its_reason() {
    let writes = json!([enable("production")]);
    let lines = [
        policy("production"),
        pending("production-9", &["production"], writes, "lapsed"),
    ];
    assert!(in_staging(&lines).is_empty());
    let events = of(&lines, &webhook(&["production"]));
    assert_eq!(events[0].1.data["reason"], "as in production");
    assert_eq!(events[1].1.data["detail"], "in production");
}

#[test]
fn a_token_shows_only_in_its_environments() {
    assert!(in_staging(&[token(&["production"])]).is_empty());
    assert_eq!(
        in_staging(&[token(&["production", "staging"])]),
        [format!("ana created the writer token {TOKEN}")]
    );
}

#[test]
fn token_events_have_no_hash() {
    let mut lines = [
        token(&["staging"]),
        token(&["staging"]),
        token(&["staging"]),
    ];
    lines[1].change.previous = Version::new(1);
    lines[2].is_deleted = true;
    let events = of(&lines, &webhook(&[]));
    let kinds = Vec::from_iter(events.iter().map(|(_, event)| &*event.kind));
    assert_eq!(kinds, ["token.created", "token.changed", "token.revoked"]);
    for (_, event) in events {
        assert_eq!(event.data["name"], "production-api");
        assert!(!(event.body(Format::Json) + &event.body(Format::Slack)).contains("abab"));
    }
}

#[test]
fn token_events_are_sent_only_on_request() {
    assert!(of(&[token(&["staging"])], &Webhook::default()).is_empty());
}

#[test]
fn the_position_of_an_event_does_not_depend_on_the_filters() {
    let mut lines = [policy("production"), policy("staging")];
    lines[1].change.origin.actor = "ben".into();
    assert_eq!(of(&lines, &webhook(&["staging"]))[0].0, 1);
}

#[test]
fn a_line_that_follows_an_unread_version_reveals_a_gap() {
    let after = |environment, previous, version| {
        let mut line = policy(environment);
        line.change.previous = Version::new(previous);
        line.change.version = Version::new(version).unwrap();
        [line]
    };
    let webhook = webhook(&["staging"]);
    let mut continuity = Continuity::after(5);
    assert_eq!(continuity.missing(&after("staging", 5, 6), &webhook), None);
    assert_eq!(continuity.missing(&after("staging", 6, 7), &webhook), None);
    assert_eq!(
        continuity.missing(&after("production", 8, 9), &webhook),
        None
    );
    assert_eq!(
        continuity.missing(&after("staging", 10, 11), &webhook),
        Some(8)
    );
}

#[test]
fn only_the_default_reason_of_a_promotion_loses_another_environment() {
    for (reason, expected) in [
        ("promote from test", "promote"),
        (
            "promote from test (pending change 9)",
            "promote (pending change 9)",
        ),
        ("promote from staging", "promote from staging"),
        ("A/B test won", "A/B test won"),
    ] {
        let mut line = policy("staging");
        line.change.origin.reason = Some(reason.into());
        line.change.origin.actor = "ana@test.example".into();
        let (_, mut event) = of(&[line], &webhook(&["staging"])).remove(0);
        event.omit_source(&["test"]);
        assert_eq!(event.data["reason"], expected);
        assert_eq!(
            event.text,
            format!("ana@test.example created the policy f in staging (on): {expected}")
        );
    }
}

/// The body of the first event for a webhook of staging.
fn body(lines: &[Entry], format: Format) -> Value {
    let mut webhook = webhook(&["staging"]);
    webhook.slack = format != Format::Json;
    serde_json::from_str(&of(lines, &webhook)[0].1.body(format)).unwrap()
}

fn edited(environment: &str, diff: &[&str]) -> Entry {
    let mut line = policy(environment);
    line.change.origin.reason = None;
    line.diff = diff.iter().map(|&one| one.into()).collect();
    line
}

#[test]
fn a_chat_message_has_the_changed_lines_of_its_environments() {
    let lines = [
        edited("production", &["+ hidden"]),
        edited("staging", &["  same", "- old", "+ <new>"]),
    ];
    let text = body(&lines, Format::Slack)["text"].take();
    let (change, origin) = text.as_str().unwrap().rsplit_once('\n').unwrap();
    assert_eq!(
        change,
        "ana created the policy f in staging (on)\n- old\n+ &lt;new&gt;"
    );
    assert!(
        origin.starts_with("Version ") && origin.ends_with(" UTC"),
        "{origin}"
    );
    assert!(!body(&lines, Format::Json).to_string().contains("old"));
}

#[test]
fn a_request_for_approval_says_what_would_change() {
    let serving = |variant| json!({"enabled": true, "default": {"variant": variant}});
    let put = json!({"kind": "policy", "environment": "staging", "key": "f", "op": "put", "before": serving("off"), "value": serving("on")});
    let line = pending("staging-9", &["staging"], json!([put]), "requested");
    let text = body(&[line], Format::Slack)["text"].take();
    assert!(
        text.as_str()
            .unwrap()
            .contains("\n- Default: serve off\n+ Default: serve on\n"),
        "{text}"
    );
}

#[test]
fn a_long_diff_is_cut() {
    let long = "é".repeat(300);
    let shown = changed_lines([(ObjectId::flag("f"), vec![long; 30])].into_iter());
    assert_eq!((shown.len(), shown[0].chars().count()), (11, 201));
    assert_eq!(shown[10], "…");
}

#[test]
fn teams_gets_an_adaptive_card_of_plain_text() {
    let message = body(&[edited("staging", &["+ [a](b)"])], Format::Teams);
    let attachment = &message["attachments"][0];
    assert_eq!(message["type"], "message");
    assert_eq!(
        attachment["contentType"],
        "application/vnd.microsoft.card.adaptive"
    );
    assert_eq!(attachment["content"]["type"], "AdaptiveCard");
    assert_eq!(attachment.get("contentUrl"), Some(&json!(null)));
    assert!(attachment["content"]["$schema"].is_string());
    assert_eq!(
        attachment["content"]["body"][1]["inlines"],
        json!([{"type": "TextRun", "text": "+ [a](b)"}])
    );
}
