//! The records of disables (I14), and what a pending enable binds besides its policy (I13).

use pennon_raft_store::command::Kind;

use super::*;

#[test]
fn a_record_is_written_only_by_disables_and_enables() {
    let mut cluster = cluster("{}");
    cluster.written(vec![put(policy("f"), DISABLED)]);
    assert_eq!(cluster.machine.kill_switch(&policy("f")), None);
    let version = cluster.written(vec![switch("f", false)]);
    let record = cluster.machine.kill_switch(&policy("f")).unwrap();
    assert_eq!(record.version, version.get());
    cluster.refused(vec![delete(policy("f").sibling(Kind::KillSwitch))]);
    cluster.written(vec![switch("f", true)]);
    assert_eq!(cluster.machine.kill_switch(&policy("f")), None);
}

#[test]
fn only_an_enable_that_is_scheduled_after_a_kill_switch_lifts_it() {
    let mut cluster = cluster("{}");
    cluster.set(DISABLED);
    let earlier = cluster.schedule(1, switch("f", true));
    cluster.written(vec![switch("f", false)]);
    cluster.refused(vec![
        PendingAction::Resume(author("ann")).into_write(&earlier, Expected::Any),
    ]);
    let later = cluster.schedule(2, switch("f", true));
    assert_eq!(cluster.step(&later), PendingState::Applied);
    assert_eq!(cluster.policy_now()["enabled"], true);
}

#[test]
fn an_approved_enable_binds_the_rules_of_its_segment_and_its_values_but_no_members() {
    let uses_segment = r#"{"enabled":false,"default":{"variant":"off"},
        "rules":[{"when":[{"op":"in_segment","values":["s"]}],"serve":{"variant":"on"}}]}"#;
    let everyone = r#"{"rules":[{"when":[{"attribute":"plan","op":"in","values":["free"]}]}]}"#;
    let swapped = r#"{"type":"boolean","variants":{"on":false,"off":true},"off_variant":"off"}"#;
    for (write, state) in [
        (
            put(segment("s"), r#"{"included":["u"]}"#),
            PendingState::Active,
        ),
        (put(segment("s"), everyone), PendingState::AwaitingApproval),
        (put(flag("f"), swapped), PendingState::AwaitingApproval),
    ] {
        let mut cluster = cluster(GATED);
        cluster.set(uses_segment);
        let key = cluster.schedule(1, switch("f", true));
        cluster.act(&key, approve("bob"));
        cluster.machine = reload(&cluster.machine);
        cluster.write_with_override(write);
        assert_eq!(cluster.state(&key), state);
    }
}

#[test]
fn the_failures_of_a_guard_are_replicated() {
    let mut cluster = cluster("{}");
    let key = cluster.created(ramp(json!({"steps": [10, 100], "every_seconds": 60})));
    cluster.step(&key);
    cluster.act(&key, PendingAction::Count(vec![0, 2]));
    assert_eq!(
        reload(&cluster.machine).pending(&key).unwrap().failures,
        [0, 2]
    );
}
