//! The journey on flags that were imported at 5%, from each vendor.

use pennon_client::api;
use pennon_evaluator::document::Flag;
use pennon_import::Vendor;
use pennon_raft_store::command::ObjectId;
use serde_json::{Value, json};

use super::world::{CROWD, ENVIRONMENTS, FLAG, World, policy_id};
use super::{Step, percentage, take, wander};
use crate::present::named;
use crate::stored;

const SEEDS: u64 = 15;
const HERE: &str = ENVIRONMENTS[0];
const THERE: &str = ENVIRONMENTS[1];
const VARIANTS: &str = "f/variant";

fn launchdarkly() -> World {
    let split = json!([{"variation": 0, "weight": 5_000}, {"variation": 1, "weight": 95_000}]);
    let flag = json!({
        "key": FLAG, "on": true, "salt": "s", "variations": [true, false], "offVariation": null,
        "targets": [{"variation": 0, "values": ["tester"]}],
        "fallthrough": {"rollout": {"variations": split}},
    });
    World::importing(Vendor::Launchdarkly, &json!({"flags": {FLAG: flag}}))
}

fn flagd() -> World {
    let is_french = json!({"==": [{"var": "country"}, "FR"]});
    let flag = json!({
        "state": "ENABLED", "variants": {"off": false, "on": true}, "defaultVariant": "off",
        "targeting": {"if": [is_french, "on", {"fractional": [["on", 5], ["off", 95]]}]},
    });
    World::importing(Vendor::Flagd, &json!({"flags": {FLAG: flag}}))
}

fn gradual(percent: u32, group: &str) -> Value {
    let parameters =
        json!({"rollout": percent.to_string(), "stickiness": "default", "groupId": group});
    json!({"name": "flexibleRollout", "parameters": parameters})
}

fn testers() -> Value {
    json!({"name": "userWithId", "parameters": {"userIds": "tester"}})
}

fn unleash(strategies: &[Value]) -> World {
    let feature = json!({"name": FLAG, "enabled": true, "strategies": strategies});
    World::importing(
        Vendor::Unleash,
        &json!({"version": 2, "features": [feature]}),
    )
}

fn unleash_with_testers() -> World {
    unleash(&[gradual(5, FLAG), testers()])
}

/// The percentage has the variant `blue`, and the testers have `red`.
fn unleash_with_variants() -> World {
    let mut strategies = [gradual(5, FLAG), testers()];
    for (strategy, name) in strategies.iter_mut().zip(["blue", "red"]) {
        strategy["variants"] = json!([{"name": name, "weight": 1_000}]);
    }
    unleash(&strategies)
}

fn roll(world: &mut World, on: f64, rule: Option<&str>) -> bool {
    take(
        world,
        HERE,
        &Step::Edit(percentage(on, rule.map(Into::into))),
    )
    .is_some()
}

#[track_caller]
fn assert_on(world: &World, percent: usize) {
    let found = world.getting(HERE, "on").len() * 100 / CROWD;
    assert!(found.abs_diff(percent) <= 4, "{found}%, not {percent}%");
}

#[test]
fn every_step_on_an_imported_flag_does_what_it_says() {
    for world in [
        launchdarkly(),
        flagd(),
        unleash_with_testers(),
        unleash_with_variants(),
    ] {
        let taken = wander(&world, SEEDS);
        assert!(
            taken["Rollout"] >= 10 && taken["Promote"] >= 10,
            "{taken:?}"
        );
    }
}

#[test]
fn ramping_up_and_down_returns_to_the_vendors_subjects() {
    for mut world in [
        launchdarkly(),
        flagd(),
        unleash_with_testers(),
        unleash_with_variants(),
    ] {
        let imported = world.crowd(HERE, FLAG);
        for on in [30.0, 100.0, 50.0, 0.0, 5.0] {
            assert!(roll(&mut world, on, None));
        }
        assert!(world.crowd(HERE, FLAG) == imported);
    }
}

#[test]
fn a_rollout_continues_the_vendors_percentage_and_rolls_back_to_it() {
    for mut world in [launchdarkly(), flagd(), unleash_with_testers()] {
        let imported = world.getting(HERE, "on");
        take(&mut world, HERE, &Step::GuardedRollout).unwrap();
        take(&mut world, HERE, &Step::Advance).unwrap();
        assert_on(&world, 40);
        assert!(!imported.is_empty() && imported.is_subset(&world.getting(HERE, "on")));
        take(&mut world, HERE, &Step::RollBack).unwrap();
        assert_eq!(world.getting(HERE, "on"), imported);
    }
}

#[test]
fn a_rollout_that_the_variants_would_not_follow_is_refused() {
    assert!(take(&mut unleash_with_variants(), HERE, &Step::GuardedRollout).is_none());
}

#[test]
fn new_subjects_get_the_variant_of_the_strategy_that_grew() {
    let mut world = unleash_with_variants();
    assert!(roll(&mut world, 30.0, None));
    let variants = world.crowd(HERE, VARIANTS);
    let is_blue = |n: usize| variants[n].as_deref() == Some("blue");
    assert!(world.getting(HERE, "on").into_iter().all(is_blue));
}

#[test]
fn with_two_percentages_the_rule_must_be_named() {
    let mut world = unleash(&[gradual(20, "a"), gradual(50, "b")]);
    assert!(!roll(&mut world, 30.0, None));
    assert!(roll(&mut world, 0.0, Some("default")));
    assert!(roll(&mut world, 30.0, Some("1")));
    assert_on(&world, 30);
}

#[test]
fn a_draft_cannot_put_a_second_percentage_on_the_segment() {
    let world = unleash_with_testers();
    let base = stored::value(&world.machine, &policy_id(HERE));
    for pointer in ["/default", "/rules/0/serve"] {
        let mut value = base.clone();
        value.pointer_mut(pointer).unwrap()["percentages"] = json!({"on": 30, "off": 70});
        let edit = build!(api::DraftEdit {
            object: named(&policy_id(HERE)),
            base: Some(base.clone()),
            value: Some(value)
        });
        let why = world.editor().draft(edit).err().unwrap().to_string();
        assert!(why.contains("5% in segment f/rollout-1"), "{why}");
    }
}

#[test]
fn promotion_takes_the_variants_and_the_percentage_along() {
    let mut world = unleash_with_variants();
    for on in [5.0, 30.0] {
        assert!(roll(&mut world, on, None));
        take(&mut world, THERE, &Step::Promote).unwrap();
        for flag in [FLAG, VARIANTS] {
            assert!(
                world.crowd(THERE, flag) == world.crowd(HERE, flag),
                "{flag} at {on}%"
            );
        }
    }
}

#[test]
fn the_kill_switch_and_archiving_reach_the_variants() {
    let mut world = unleash_with_variants();
    take(&mut world, HERE, &Step::Switch(false)).unwrap();
    let variants = world.crowd(HERE, VARIANTS);
    assert!(
        variants
            .iter()
            .all(|got| got.as_deref() == Some("disabled"))
    );
    for archived in [true, false] {
        take(&mut world, HERE, &Step::Archive(archived)).unwrap();
        let flag: Flag = stored::document(&world.machine, &ObjectId::flag(VARIANTS)).unwrap();
        assert_eq!(flag.archived, archived);
    }
}

#[test]
fn the_callers_default_is_no_arm_of_an_experiment() {
    for mut world in [launchdarkly(), flagd()] {
        take(&mut world, HERE, &Step::StartExperiment { traffic: 100.0 }).unwrap();
        assert_on(&world, 50);
        assert!(world.getting(HERE, "caller-default").is_empty());
    }
}
