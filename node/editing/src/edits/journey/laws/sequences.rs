//! Sequences that are too long for the short search, or that begin with a stored log.

use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::PendingAction;
use serde_json::json;

use super::Audience::{Germany, Pro};
use super::Command::*;
use super::Variant::{Alt, Off, On};
use super::Wish::*;
use super::{Audience, Command, Delay, Journey, Plan, ROLLOUT, RULE_ROLLOUT, Stop};
use crate::edits::journey::world::{FLAG, World, policy_id, put};

const UNGUARDED: Plan = Plan {
    is_guarded: false,
    ..ROLLOUT
};

/// Every command must be accepted, and break no law.
#[track_caller]
fn check(variants: usize, commands: &[Command]) {
    continue_with(Journey::new(variants), commands);
}

#[track_caller]
fn continue_with(mut journey: Journey, commands: &[Command]) -> Journey {
    for command in commands {
        match journey.after(*command) {
            Ok(next) => journey = next,
            Err(why) => panic!("{command:?} after {:?}: {why:?}", journey.commands),
        }
    }
    journey
}

#[test]
fn the_undo_of_a_period_that_cancelled_a_rollout_can_be_undone() {
    let start = StartRollout(ROLLOUT);
    let share = Edit(Percent(None, On, 20));
    check(2, &[Enable, share, start, UndoSince(2), Undo(1)]);
    let target = Edit(Target(0, Some(On)));
    check(2, &[start, target, UndoSince(2), Undo(1)]);
    check(2, &[Disable, share, start, UndoSince(2), Undo(1), Enable]);
}

#[test]
fn a_new_rule_does_not_keep_the_variant_of_a_rollout_at_100_percent() {
    let rule = Edit(AddRule(Germany, Alt, 60));
    check(
        3,
        &[StartRollout(ROLLOUT), Advance, Advance, rule, RollBack],
    );
}

#[test]
fn a_block_goes_before_a_rule_at_zero_that_a_rollout_follows() {
    let start = [
        Enable,
        Edit(AddRule(Germany, On, 0)),
        StartRollout(RULE_ROLLOUT),
    ];
    continue_with(continue_with(Journey::new(2), &start), &[Edit(Block(Pro))]);
}

#[test]
fn a_later_target_stays_when_its_scheduled_removal_is_due() {
    let removal = Later(Delay::Schedule, Target(0, Some(Off)));
    check(3, &[removal, Edit(Target(0, Some(Alt))), Enable, Land]);
}

#[test]
fn the_first_edit_is_undone_after_a_rollback() {
    let commands = [
        Edit(Target(1, Some(On))),
        StartRollout(ROLLOUT),
        RollBack,
        Undo(3),
        Enable,
    ];
    continue_with(Journey::new(2).by_org(), &commands);
    check(2, &commands);
}

#[test]
fn no_undo_revives_a_cancelled_rollout() {
    for undo in [UndoSince(2), UndoTo(2)] {
        check(
            2,
            &[
                Edit(Percent(None, On, 20)),
                Enable,
                StartRollout(UNGUARDED),
                Advance,
                Cancel,
                undo,
            ],
        );
    }
}

#[test]
fn no_undo_revives_a_last_step_that_was_rolled_back() {
    check(
        2,
        &[
            StartRollout(ROLLOUT),
            Advance,
            Advance,
            RollBack,
            UndoSince(1),
            Enable,
        ],
    );
}

#[test]
fn an_undo_keeps_the_rule_that_a_rollout_followed() {
    check(
        2,
        &[
            Enable,
            Edit(AddRule(Germany, On, 20)),
            StartRollout(RULE_ROLLOUT),
            RollBack,
            UndoSince(1),
        ],
    );
}

#[test]
fn a_kept_rollout_is_promoted_and_has_its_old_name() {
    check(
        2,
        &[
            Enable,
            Edit(AddRule(Germany, On, 20)),
            StartRollout(RULE_ROLLOUT),
            Keep,
            SwitchEnvironment,
            Promote,
            Edit(Widen(Germany)),
        ],
    );
}

#[test]
fn a_schedule_that_ends_a_rollout_is_served() {
    let launch = Later(Delay::Schedule, Percent(None, On, 100));
    check(
        2,
        &[
            Enable,
            Edit(Percent(None, On, 0)),
            launch,
            StartRollout(ROLLOUT),
            Land,
        ],
    );
}

#[test]
fn a_variant_that_was_shipped_after_a_kept_rollout_can_be_withdrawn() {
    for plan in [ROLLOUT, UNGUARDED] {
        check(
            2,
            &[
                StartRollout(plan),
                Keep,
                StartExperiment(100),
                Ship,
                Edit(Percent(None, On, 0)),
            ],
        );
    }
}

#[test]
fn undoing_the_first_target_of_a_disabled_flag_launches_nothing() {
    check(2, &[Disable, Edit(Target(0, Some(On))), Enable, Undo(2)]);
}

#[test]
fn an_experiment_keeps_a_chosen_default() {
    check(
        2,
        &[Enable, Disable, StartExperiment(50), Enable, StopExperiment],
    );
}

#[test]
fn a_rollback_launches_no_default_of_a_disabled_flag() {
    check(
        3,
        &[
            Edit(Percent(None, Alt, 100)),
            Enable,
            Disable,
            StartRollout(ROLLOUT),
            RollBack,
            Enable,
        ],
    );
}

#[test]
fn a_promotion_takes_the_variant_from_nobody_if_the_rules_came_in_another_order() {
    check(
        2,
        &[
            Edit(AddRule(Germany, On, 20)),
            Edit(Percent(None, On, 20)),
            Enable,
            SwitchEnvironment,
            Edit(Percent(None, On, 40)),
            Edit(AddRule(Pro, On, 60)),
            Edit(AddRule(Germany, On, 60)),
            Enable,
            SwitchEnvironment,
            Promote,
        ],
    );
}

#[test]
fn a_trial_ends_although_another_began() {
    for delay in [Delay::Schedule, Delay::Approval, Delay::DraftBatch] {
        check(
            2,
            &[
                Edit(Target(0, Some(On))),
                Enable,
                Later(delay, Target(0, None)),
                Edit(Target(1, Some(On))),
                Land,
            ],
        );
    }
}

#[test]
fn an_edit_of_the_second_rule_survives_an_edit_of_the_first() {
    let rules = [
        Edit(AddRule(Germany, On, 20)),
        Edit(AddRule(Pro, On, 20)),
        Enable,
    ];
    let start = continue_with(Journey::new(2), &rules);
    let raise = Percent(Some(Pro), On, 60);
    continue_with(
        start.clone(),
        &[Later(Delay::Schedule, raise), Edit(Widen(Germany)), Land],
    );
    continue_with(start, &[Edit(raise), Edit(Widen(Germany)), Undo(2)]);
}

/// Replaces the cluster of a journey with the one that a stored log has after the same commands, and after the upgrade.
fn with_log(mut journey: Journey, log: &str) -> Journey {
    let mut world = World::replaying(log);
    world.now_ms = journey.cluster.world.now_ms;
    world.has_test_subjects = journey.cluster.world.has_test_subjects;
    let pending = journey.cluster.world.changes();
    assert!(world.changes().keys().eq(pending.keys()));
    world.act("staging", PendingAction::Split).unwrap();
    journey.cluster.world = world;
    journey
}

/// A stored guarded rollout at 40% that has a layer.
fn layered() -> Journey {
    let journey = with_log(
        continue_with(Journey::new(2), &[StartRollout(ROLLOUT)]),
        include_str!("../logs/layered-rollout.hex"),
    );
    let rule = &journey.cluster.world.policy("staging").unwrap().rules[0];
    assert!(rule.experiment().unwrap().layer.is_some());
    journey
}

#[test]
fn a_rollout_with_a_layer_ends_in_every_way() {
    continue_with(layered(), &[Advance, Advance, Advance]);
    continue_with(layered(), &[Advance, Keep, Edit(AddRule(Germany, On, 80))]);
    continue_with(layered(), &[Cancel, UndoSince(1), Enable]);
}

#[test]
fn a_kept_layer_is_the_users_own_percentage() {
    let kept = continue_with(layered(), &[Keep]);
    for commands in [
        &[Duplicate][..],
        &[SwitchEnvironment, Promote],
        &[Edit(Percent(None, On, 45)), Edit(Percent(None, On, 60))],
        &[StartRollout(ROLLOUT), Advance, Cancel],
        &[StartExperiment(100), StopExperiment],
        &[StartExperiment(50), Ship, Edit(Percent(None, On, 0))],
    ] {
        continue_with(kept.clone(), commands);
    }
}

#[test]
fn the_undo_of_a_period_brings_back_a_chosen_default_over_a_placeholder() {
    check(2, &[Enable, Delete, Disable, UndoSince(2), Duplicate]);
}

#[test]
fn the_last_step_of_a_running_rollout_cannot_be_undone() {
    let commands = [
        Edit(AddRule(Germany, On, 20)),
        Enable,
        StartRollout(RULE_ROLLOUT),
        Advance,
        Advance,
    ];
    assert!(matches!(
        continue_with(Journey::new(2), &commands).after(Undo(1)),
        Err(Stop::Skipped)
    ));
}

#[test]
fn a_draft_conflicts_with_a_default_beside_a_rollout() {
    let commands = [
        Later(Delay::DraftBatch, Percent(None, On, 100)),
        Edit(Percent(None, On, 20)),
        Enable,
        StartRollout(ROLLOUT),
    ];
    assert!(matches!(
        continue_with(Journey::new(2), &commands).after(Land),
        Err(Stop::Skipped)
    ));
}

#[test]
fn rules_keep_their_order_of_arrival_across_the_end_of_a_rollout() {
    check(
        2,
        &[
            StartRollout(ROLLOUT),
            Later(Delay::Schedule, AddRule(Pro, On, 100)),
            Edit(AddRule(Germany, On, 0)),
            Keep,
            Land,
        ],
    );
}

#[test]
fn a_scheduled_first_percentage_follows_a_launch() {
    let later = [
        Later(Delay::Schedule, Percent(None, On, 20)),
        Enable,
        Edit(Target(0, Some(On))),
        Land,
    ];
    check(2, &later);
    check(2, &[&[Disable][..], &later].concat());
}

#[test]
fn a_rollout_does_not_inherit_the_salt_of_a_segment_that_precedes_it() {
    let mut world = World::new();
    let half = json!({"rules": [{"when": [], "rollout": {"share": 50, "of": 100}}]});
    let weights = json!([{"variant": "on", "weight": 50}, {"variant": "off", "weight": 50}]);
    let policy = json!({"enabled": true, "default": {"variant": "off"}, "rules": [
        {"when": [{"attribute": "plan", "op": "exists"}], "serve": {"rollout": {"weights": weights}}},
        {"when": [{"op": "in_segment", "values": [FLAG]}], "serve": {"variant": "off"}},
    ]});
    let segment = ObjectId::segment("staging".parse().unwrap(), FLAG);
    world
        .commit(vec![put(segment, half), put(policy_id("staging"), policy)])
        .unwrap();
    let ramp = json!({"steps": [40, 100], "every_seconds": 60});
    world.start_rollout(&policy_id("staging"), &ramp).unwrap();
    // 40% of the half outside the segment.
    let served = world.getting("staging", "on").len();
    assert!((150..250).contains(&served), "{served}");
}

/// A guarded rollout within a rule, at 100% and still watched.
fn watched_in_full(start: Journey, rule: Audience) -> Journey {
    let plan = Plan {
        rule: Some(rule),
        ..ROLLOUT
    };
    continue_with(
        start,
        &[
            Edit(AddRule(rule, On, 20)),
            Enable,
            StartRollout(plan),
            Advance,
            Advance,
        ],
    )
}

#[test]
fn a_rollout_manages_its_rule_while_it_watches_the_last_step() {
    for (start, rule) in [(Journey::new(2), Germany), (Journey::new(2).by_org(), Pro)] {
        let watched = watched_in_full(start, rule);
        for wish in [Percent(Some(rule), On, 60), RemoveRule(rule)] {
            let result = watched.after(Edit(wish));
            assert!(matches!(result, Err(Stop::Skipped)), "{wish:?}");
        }
        continue_with(watched.clone(), &[Edit(Widen(rule)), RollBack]);
        continue_with(watched.clone(), &[RollBack, Edit(Widen(rule))]);
        continue_with(watched.clone(), &[Keep, Edit(Widen(rule))]);
        continue_with(watched, &[Advance, Edit(Widen(rule))]);
    }
}

#[test]
fn a_stored_rollout_that_kept_its_rule_id_ends_in_every_way_at_its_last_step() {
    let watched = with_log(
        watched_in_full(Journey::new(2), Germany),
        include_str!("../logs/watched-rollout.hex"),
    );
    let policy = watched.cluster.world.policy("staging").unwrap();
    assert_eq!(policy.rules[0].id.as_deref(), Some("de"));
    for end in [Advance, Keep, RollBack] {
        continue_with(watched.clone(), &[end, Edit(Widen(Germany))]);
    }
}

#[test]
fn an_experiment_that_came_back_keeps_the_flag_on_after_a_rollout() {
    check(
        2,
        &[
            StartExperiment(100),
            Edit(AddRule(Germany, On, 100)),
            Undo(2),
            StartRollout(UNGUARDED),
            Undo(2),
            Cancel,
        ],
    );
}

#[test]
fn an_older_removal_conflicts_with_an_edited_rule_beside_a_rollout() {
    let add = Edit(AddRule(Germany, On, 20));
    let start = continue_with(Journey::new(2), &[Edit(Percent(None, On, 20)), Enable, add]);
    let draft = Later(Delay::DraftBatch, RemoveRule(Germany));
    let followed = continue_with(
        start,
        &[draft, Edit(Widen(Germany)), StartRollout(RULE_ROLLOUT)],
    );
    let results = [Undo(3), Land].map(|removal| followed.after(removal).map(drop));
    assert!(
        matches!(results, [Err(Stop::Skipped), Err(Stop::Skipped)]),
        "{results:?}"
    );
}

#[test]
fn a_pending_removal_does_not_land_on_an_edited_rule_beside_a_rollout() {
    for delay in [Delay::Schedule, Delay::Approval] {
        let commands = [
            Enable,
            Edit(AddRule(Germany, On, 20)),
            Later(delay, RemoveRule(Germany)),
            Edit(Widen(Germany)),
            StartRollout(RULE_ROLLOUT),
        ];
        let result = continue_with(Journey::new(2), &commands).after(Land);
        let result = result.map(drop);
        assert!(
            matches!(result, Err(Stop::Skipped)),
            "{delay:?}: {result:?}"
        );
    }
}
