//! An approval holds for what its approver saw.

use super::*;
use crate::support::setting;
use PendingState::{Active, Applied, AwaitingApproval};

fn for_everyone() -> RequestedWrite {
    let value = STAFF_ONLY.replace(r#"{"variant":"off"}"#, r#"{"variant":"on"}"#);
    put(policy("f"), &value)
}

#[test]
fn an_approved_enable_for_staff_does_not_go_live_for_everyone() {
    let mut cluster = cluster(GATED);
    cluster.set(STAFF_ONLY);
    let enable = cluster.schedule(1, switch("f", true));
    cluster.act(&enable, approve("bob"));
    let edit = cluster.propose(for_everyone());
    cluster.act(&edit, approve("bob"));
    assert_eq!(cluster.step(&edit), Applied);
    assert_eq!(cluster.state(&enable), AwaitingApproval);
    let shown = &cluster.change(&enable)["writes"][0]["shown"];
    assert_eq!(shown["after"]["default"]["variant"], "on");
    cluster.act(&enable, approve("bob"));
    assert_eq!(cluster.step(&enable), Applied);
}

#[test]
fn an_edit_that_was_approved_for_a_disabled_flag_does_not_apply_to_a_live_one() {
    let mut cluster = cluster(GATED);
    cluster.set(STAFF_ONLY);
    let edit = cluster.schedule(3, for_everyone());
    cluster.act(&edit, approve("bob"));
    let enable = cluster.schedule(1, switch("f", true));
    assert_eq!(cluster.state(&edit), Active, "a request voids nothing");
    cluster.act(&enable, approve("bob"));
    assert_eq!(cluster.state(&edit), AwaitingApproval);
}

#[test]
fn a_schedule_that_is_requested_as_a_whole_is_approved_once_in_any_order() {
    for order in [[0, 1], [1, 0]] {
        let mut cluster = cluster(GATED);
        cluster.set(STAFF_ONLY);
        let edit = cluster.schedule(3, for_everyone());
        let keys = [cluster.schedule(1, switch("f", true)), edit];
        for at in order {
            cluster.act(&keys[at], approve("bob"));
        }
        let shown = &cluster.change(&keys[1])["writes"][0]["shown"];
        assert_eq!(shown["before"]["enabled"], true);
        for key in &keys {
            assert_eq!(cluster.step(key), Applied);
        }
    }
}

#[test]
fn the_record_keeps_what_was_shown() {
    let mut cluster = cluster(GATED);
    cluster.set(STAFF_ONLY);
    let key = cluster.propose(switch("f", true));
    cluster.act(&key, approve("bob"));
    cluster.step(&key);
    cluster.set(ON);
    let shown = &cluster.change(&key)["writes"][0]["shown"];
    assert_eq!(shown["after"]["default"]["variant"], "off");
}

#[test]
fn revoking_the_approver_voids_the_approval() {
    let mut cluster = cluster(GATED);
    let holder = cluster.issue("bobbobbo", json!({"e": "approver"}));
    let key = cluster.schedule(1, put(policy("f"), ON));
    cluster.act(&key, approve(&holder));
    cluster.written(vec![delete(ObjectId::token("bobbobbo"))]);
    assert_eq!(cluster.state(&key), AwaitingApproval);
}

#[test]
fn resuming_a_change_long_after_its_time_needs_a_new_approval() {
    let mut cluster = cluster(GATED);
    let key = cluster.schedule(1, put(policy("f"), ON));
    cluster.act(&key, approve("bob"));
    cluster.act(&key, PendingAction::Pause);
    let resume = PendingAction::Resume(author("ann")).into_write(&key, Expected::Any);
    for (time_ms, expected) in [(DAY_MS, Active), (2 * DAY_MS, AwaitingApproval)] {
        let mut draft = DraftBatch::on(&cluster.machine).at(time_ms);
        draft.plan(&request(vec![resume.clone()]));
        assert_eq!(draft.machine().pending(&key).unwrap().state, expected);
    }
}

#[test]
fn lowering_the_limits_of_evaluations_needs_approval() {
    let mut cluster = cluster(GATED);
    for value in [r#"{"attributes":1}"#, r#"{"context_bytes":100}"#] {
        let refusal = cluster.refused(vec![put(setting("limits"), value)]);
        assert!(refusal.sentence().is_some(), "{refusal:?}");
    }
    let raised = r#"{"attributes":500,"rules":5}"#;
    cluster.written(vec![put(setting("limits"), raised)]);
    let refusal = cluster.refused(vec![delete(setting("limits"))]);
    assert!(refusal.sentence().is_some(), "{refusal:?}");
}
