//! Several scheduled changes of one object, and what else happens meanwhile.

use super::*;
use PendingState::{Active, Applied, Cancelled, Lapsed, Suspended};

fn split(enabled: bool, on: u32) -> Value {
    let weights = json!([{"variant": "on", "weight": on}, {"variant": "off", "weight": 100 - on}]);
    json!({"enabled": enabled, "default": {"rollout": {"weights": weights}}})
}

fn put_split(on: u32) -> RequestedWrite {
    put(policy("f"), &split(false, on).to_string())
}

#[test]
fn enable_on_monday_half_on_wednesday_off_on_friday() {
    for has_policy in [true, false] {
        let mut cluster = cluster("{}");
        cluster.set(DISABLED);
        if !has_policy {
            cluster.written(vec![delete(policy("f"))]);
        }
        let monday = cluster.schedule(1, switch("f", true));
        let wednesday = cluster.schedule(3, put_split(50));
        let friday = cluster.schedule(5, switch("f", false));
        assert_eq!(cluster.step(&monday), Applied);
        assert_eq!(cluster.step(&wednesday), Applied);
        assert_eq!(cluster.policy_now(), split(true, 50));
        assert_eq!(cluster.step(&friday), Applied);
        assert_eq!(cluster.policy_now(), split(false, 50));
    }
}

#[test]
fn a_later_percentage_replaces_an_earlier_one() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let steps = [(1, 10), (2, 50), (3, 80)];
    let keys = steps.map(|(day, on)| cluster.schedule(day, put_split(on)));
    for (key, (_, on)) in keys.iter().zip(steps) {
        assert_eq!(cluster.step(key), Applied);
        assert_eq!(cluster.policy_now(), split(false, on));
    }
}

#[test]
fn an_unscheduled_edit_of_the_same_part_makes_it_lapse_until_that_is_dismissed() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let key = cluster.schedule(1, put_split(50));
    cluster.written(vec![put_split(5)]);
    assert_eq!(cluster.state(&key), Lapsed);
    assert_eq!(cluster.act(&key, PendingAction::Cancel), Cancelled);
    assert_eq!(cluster.policy_now(), split(false, 5));
}

#[test]
fn an_edit_outlasts_the_steps_of_a_rollout() {
    let mut cluster = cluster("{}");
    let rollout = cluster.created(ramp(json!({"steps": [10, 50, 100], "every_seconds": 60})));
    cluster.step(&rollout);
    let mut edited = cluster.policy_now();
    edited["targets"] = json!([{"variant": "on", "subjects": ["u"]}]);
    let key = cluster.schedule(1, put(policy("f"), &edited.to_string()));
    cluster.step(&rollout);
    assert_eq!(cluster.step(&key), Applied);
    assert_eq!(cluster.state(&rollout), Active);
    assert_eq!(cluster.policy_now()["targets"], edited["targets"]);
}

#[test]
fn a_scheduled_rollout_outlasts_an_earlier_enable() {
    let mut cluster = cluster("{}");
    cluster.set(STAFF_ONLY);
    let rollout = cluster.created(ramp(json!({"steps": [10, 100], "every_seconds": 60})));
    cluster.written(vec![switch("f", true)]);
    assert_eq!(cluster.step(&rollout), Active);
    cluster.act(&rollout, PendingAction::Cancel);
    assert_eq!(cluster.policy_now()["enabled"], true);
}

#[test]
fn two_additions_to_a_segment_both_apply() {
    for key in ["s", "new"] {
        let mut cluster = cluster(GATED);
        let keys = ["a", "b"].map(|id| {
            let value = json!({"included": [id]}).to_string();
            cluster.propose(put(segment(key), &value))
        });
        for key in &keys {
            cluster.act(key, approve("bob"));
            assert_eq!(cluster.step(key), Applied);
        }
        let stored = &cluster.machine.object(&segment(key)).unwrap().value;
        assert_eq!(&**stored, r#"{"included":["a","b"]}"#);
    }
}

#[test]
fn a_disable_outlasts_a_kill_switch_and_the_revocation_of_its_author() {
    let disables = [switch("f", false), put(policy("f"), DISABLED)];
    for disable in disables {
        let mut cluster = cluster("{}");
        cluster.set(ON);
        let holder = cluster.issue("cicicici", json!({"*": "editor"}));
        let key = cluster.schedule_as(&holder, 5, disable);
        cluster.written(vec![switch("f", false)]);
        cluster.set(OFF);
        cluster.written(vec![delete(ObjectId::token("cicicici"))]);
        assert_eq!(cluster.step(&key), Applied);
        assert_eq!(cluster.policy_now()["enabled"], false);
    }
}

#[test]
fn an_enable_that_missed_its_time_does_not_reopen_a_closed_window() {
    for environment in [GATED, "{}"] {
        let mut cluster = cluster(environment);
        cluster.set(DISABLED);
        let monday = cluster.schedule(1, switch("f", true));
        if environment != GATED {
            cluster.act(&monday, PendingAction::Pause);
        }
        let friday = cluster.schedule(5, switch("f", false));
        let next_week = cluster.schedule(8, switch("f", true));
        let waiting = cluster.state(&next_week);
        assert_eq!(cluster.step(&friday), Applied);
        assert_eq!(cluster.state(&monday), Lapsed);
        assert_eq!(cluster.state(&next_week), waiting);
    }
}

#[test]
fn roles_are_checked_again_when_a_change_runs() {
    let mut cluster = cluster("{}");
    cluster.written(vec![put(flag("new"), FLAG)]);
    let holder = cluster.issue("devdevde", json!({"*": "editor", "e": "viewer"}));
    let swapped = FLAG.replace(r#""off_variant":"off""#, r#""off_variant":"on""#);
    let key = cluster.schedule_as(&holder, 1, put(flag("new"), &swapped));
    cluster.written(vec![switch("new", true)]);
    assert_eq!(cluster.step(&key), Suspended);
    assert_eq!(&*cluster.machine.object(&flag("new")).unwrap().value, FLAG);
}

fn with_rules(enabled: bool, default: &str, countries: &[&str]) -> Value {
    let rule = |country| json!({"when": [{"attribute": "country", "op": "in", "values": [country]}], "serve": {"variant": "off"}});
    json!({"enabled": enabled, "default": {"variant": default}, "rules": Value::from_iter(countries.iter().map(rule))})
}

fn put_policy(value: &Value) -> RequestedWrite {
    put(policy("f"), &value.to_string())
}

impl Cluster {
    /// Schedules an edit of the value that the policy is expected to have by then.
    fn schedule_onto(&mut self, day: u64, base: &Value, value: &Value) -> String {
        let mut write = PendingWrite::deferred(&put_policy(value));
        write.before = base.clone();
        let mut change = PendingChange::default();
        change.authors.push(author("ann"));
        change.writes.push(write);
        change.at_ms = Some(day * DAY_MS);
        self.created(vec![
            PendingAction::Create(change.into()).into_write("new", Expected::Any),
        ])
    }
}

#[test]
fn appended_rules_keep_their_order() {
    let mut cluster = cluster("{}");
    cluster.set(&with_rules(true, "on", &["FR"]).to_string());
    let keys = [(1, "DE"), (2, "US")].map(|(day, country)| {
        cluster.schedule(day, put_policy(&with_rules(true, "on", &["FR", country])))
    });
    assert_eq!(keys.map(|key| cluster.step(&key)), [Applied; 2]);
    assert_eq!(
        cluster.policy_now(),
        with_rules(true, "on", &["FR", "DE", "US"])
    );
}

#[test]
fn a_first_rule_keeps_the_default_of_a_flag_that_was_enabled_since() {
    let mut cluster = cluster("{}");
    cluster.written(vec![delete(policy("f"))]);
    let key = cluster.schedule(1, put_policy(&with_rules(false, "off", &["DE"])));
    cluster.written(vec![switch("f", true)]);
    assert_eq!(cluster.step(&key), Applied);
    assert_eq!(cluster.policy_now()["default"], json!({"variant": "on"}));
}

#[test]
fn a_launch_follows_a_direct_edit_of_the_default_and_records_that() {
    let mut cluster = cluster("{}");
    cluster.set(&with_rules(false, "off", &[]).to_string());
    let key = cluster.schedule(1, put_policy(&with_rules(true, "off", &["DE"])));
    cluster.set(&with_rules(false, "on", &[]).to_string());
    let change = cluster.change(&key);
    assert_eq!(change["timeline"][1]["event"], "changed");
    assert_eq!(cluster.step(&key), Applied);
    assert_eq!(cluster.policy_now(), change["writes"][0]["shown"]["after"]);
}

#[test]
fn an_edit_can_build_on_an_earlier_one_and_lapses_without_it() {
    for is_cancelled in [false, true] {
        let [today, monday, friday] =
            ["FR", "DE", "US"].map(|country| with_rules(false, "on", &[country]));
        let mut cluster = cluster("{}");
        cluster.set(&today.to_string());
        let first = cluster.schedule(1, put_policy(&monday));
        let second = cluster.schedule_onto(5, &monday, &friday);
        cluster.written(vec![switch("f", true)]);
        cluster.act(&second, PendingAction::Pause);
        assert_eq!(
            cluster.act(&second, PendingAction::Resume(author("ann"))),
            Active
        );
        if is_cancelled {
            cluster.act(&first, PendingAction::Cancel);
            assert_eq!(cluster.state(&second), Lapsed);
        } else {
            assert_eq!([first, second].map(|key| cluster.step(&key)), [Applied; 2]);
            assert_eq!(cluster.policy_now(), with_rules(true, "on", &["US"]));
        }
    }
}

fn members(action: MemberAction) -> RequestedWrite {
    let ids = vec!["b".into()];
    RequestedWrite {
        operation: Operation::Members(std::sync::Arc::new(MemberEdit { action, ids })),
        ..delete(segment("s"))
    }
}

#[test]
fn an_addition_lapses_after_a_new_exclusion_or_the_deletion_of_its_segment() {
    for write in [members(MemberAction::Exclude), delete(segment("s"))] {
        let mut cluster = cluster("{}");
        let key = cluster.schedule(1, members(MemberAction::Add));
        cluster.written(vec![write]);
        assert_eq!(cluster.state(&key), Lapsed);
    }
}

#[test]
fn an_addition_lifts_an_exclusion_that_was_scheduled_before_it() {
    let mut cluster = cluster("{}");
    let keys = [(1, MemberAction::Exclude), (2, MemberAction::Add)]
        .map(|(day, action)| cluster.schedule(day, members(action)));
    assert_eq!(keys.map(|key| cluster.step(&key)), [Applied; 2]);
}

#[test]
fn a_large_change_counts_as_large_until_it_is_finished() {
    let mut cluster = cluster("{}");
    cluster.schedule(1, switch("f", true));
    assert!(!cluster.machine.has_large_pending_change());
    let ids = Vec::from_iter((0..20_000).map(|n| format!("user-{n}")));
    let value = json!({"included": ids}).to_string();
    cluster.written(vec![put(segment("other"), &value)]);
    assert!(!cluster.machine.has_large_pending_change());
    let large = cluster.schedule(1, put(segment("s"), &value));
    assert!(cluster.machine.has_large_pending_change());
    assert_eq!(cluster.act(&large, PendingAction::Cancel), Cancelled);
    assert!(!cluster.machine.has_large_pending_change());
}
