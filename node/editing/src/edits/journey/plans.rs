//! Plans that meet ordinary work, the attribute that a flag splits by, and edits of conditions.

use pennon_evaluator::document::Policy;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::{Author, PendingAction, PendingState};
use serde_json::{Value, json};

use super::Step;
use super::world::{Done, FLAG, Manner, World, policy_id, put};

const HERE: &str = "staging";
const DAY_MS: u64 = 86_400_000;

fn author() -> Author {
    Author {
        id: "name/author".into(),
        actor: "author".into(),
    }
}

fn started(mut policy: Value) -> World {
    let mut world = World::new();
    world.has_test_subjects = false;
    policy["enabled"] = true.into();
    world.commit(vec![put(policy_id(HERE), policy)]).unwrap();
    world
}

fn serving(variant: &str) -> Value {
    json!({"default": {"variant": variant}})
}

fn by_org(percent: u32) -> Value {
    let weights = [("on", percent), ("off", 100 - percent)]
        .map(|(variant, weight)| json!({"variant": variant, "weight": weight}));
    json!({"default": {"rollout": {"weights": weights, "bucket_by": "org"}}})
}

fn germans() -> Value {
    json!([{"attribute": "country", "op": "in", "values": ["DE"]}])
}

fn edit_as(world: &mut World, manner: Manner, edit: Value) -> Done {
    let edit = json!({"environment": HERE, "flag": FLAG, "edits": [edit]});
    let edit = serde_json::from_value(edit).unwrap();
    let review = world.editor().edit(&edit).unwrap();
    world.manner = manner;
    let done = world.save(review).unwrap();
    world.manner = Manner::Direct;
    done
}

fn edit(world: &mut World, edit: Value) -> Done {
    edit_as(world, Manner::Direct, edit)
}

/// Returns the key of the pending change.
fn defer(world: &mut World, manner: Manner, edit: Value) -> String {
    edit_as(world, manner, edit);
    format!("{HERE}-{}", world.machine.version())
}

fn messages(done: &Done, code: &str) -> String {
    let own = done.warnings.iter().filter(|one| one.code == code);
    own.map(|one| one.message.as_str()).collect()
}

fn policy(world: &World) -> Policy {
    world.policy(HERE).unwrap()
}

#[test]
fn only_an_approved_edit_of_targets_survives_other_edits() {
    let end_of_trial = json!({"op": "remove_targets", "subjects": ["acme"]});
    let launch = json!({"op": "set_percentages", "percentages": {"on": 50}});
    for (planned, expected) in [
        (&end_of_trial, PendingState::Applied),
        (&launch, PendingState::AwaitingApproval),
    ] {
        let target = |key| json!({"op": "target", "subjects": [key], "variant": "on"});
        let mut world = started(serving("off"));
        edit(&mut world, target("acme"));
        let key = defer(&mut world, Manner::Requested(author()), planned.clone());
        let approval = PendingAction::Approve {
            id: "name/approver".into(),
            is_override: false,
        };
        world.act_on(&key, approval).unwrap();
        edit(&mut world, target("globex"));
        world.act_on(&key, PendingAction::Apply(None));
        assert_eq!(world.changes()[&key].state, expected, "{planned}");
        let has_ended = policy(&world).targets[0].subjects == ["globex"];
        assert_eq!(has_ended, expected == PendingState::Applied);
    }
}

#[test]
fn a_stored_approval_without_a_binding_survives_no_edit() {
    let mut world = World::replaying(include_str!("logs/unbound-approval.hex"));
    let (key, approved) = world.changes().pop_first().unwrap();
    assert_eq!(approved.state, PendingState::Active);
    edit(
        &mut world,
        json!({"op": "target", "subjects": ["globex"], "variant": "on"}),
    );
    world.act_on(&key, PendingAction::Apply(None));
    assert_eq!(world.changes()[&key].state, PendingState::AwaitingApproval);
    assert_eq!(policy(&world).targets[0].subjects, ["acme", "globex"]);
}

#[test]
fn a_lapse_says_what_will_not_happen_and_how_to_schedule_it_again() {
    let percent = |rule: Option<&str>, on: u32| json!({"op": "set_percentages", "rule": rule, "percentages": {"on": on}});
    let target = |variant| json!({"op": "target", "subjects": ["Big Co"], "variant": variant});
    for (planned, meanwhile, what, command) in [
        (
            percent(None, 0),
            percent(None, 20),
            "serve false by default",
            "flag rollout f off=100",
        ),
        (
            json!({"op": "remove_rule", "rule": "1"}),
            percent(Some("1"), 20),
            "remove the rule: country is DE",
            "rule remove f 1",
        ),
        (
            percent(Some("1"), 50),
            percent(Some("1"), 20),
            "serve 50% true / 50% false if country is DE",
            "flag rollout f off=50 on=50 --rule 1",
        ),
    ] {
        let mut world = started(serving("on"));
        edit(
            &mut world,
            json!({"op": "add_rule", "when": germans(), "variant": "on"}),
        );
        edit(&mut world, target("on"));
        defer(
            &mut world,
            Manner::Deferred(author(), Some(5 * DAY_MS)),
            planned,
        );
        let said = messages(&edit(&mut world, meanwhile), "pending-change");
        for part in [
            format!("This will not happen on 1970-01-06 00:00 UTC: {what}"),
            format!("pennon {command} --env staging --at 1970-01-06T00:00:00Z"),
        ] {
            assert!(said.contains(&part), "{said}");
        }
    }
}

fn roll_out(world: &mut World, ramp: Value) {
    world.start_rollout(&policy_id(HERE), &ramp).unwrap();
    while world.take(HERE, &Step::Advance).is_some() {}
}

#[test]
fn a_finished_rollout_keeps_its_attribute() {
    for metric in [None, Some("m")] {
        let mut world = started(serving("off"));
        let ramp =
            json!({"steps": [50, 100], "every_seconds": 60, "bucket_by": "org", "metric": metric});
        roll_out(&mut world, ramp);
        let finished = policy(&world);
        let split = finished.default.rollout();
        assert_eq!(split.map(|one| one.bucketing.attribute()), Some("org"));
        // None of these subjects has an org.
        assert_eq!(world.getting(HERE, "on").len(), super::world::CROWD);
    }
}

#[test]
fn a_split_that_serves_one_variant_is_no_obstacle_to_the_next_rollout() {
    for more in [json!({"bucket_by": "team"}), json!({"canary": 1})] {
        let mut ramp = more.clone();
        ramp["steps"] = json!([50, 100]);
        ramp["every_seconds"] = 60.into();
        let mut world = started(by_org(0));
        assert!(
            world.start_rollout(&policy_id(HERE), &ramp).is_some(),
            "{more}"
        );
    }
}

#[test]
fn a_guarded_rollout_from_0_percent_chooses_new_subjects_by_the_same_attribute() {
    let mut world = started(by_org(0));
    let ramp = json!({"steps": [50, 100], "every_seconds": 60, "metric": "m"});
    world.start_rollout(&policy_id(HERE), &ramp).unwrap();
    let rule = policy(&world).rules.remove(0);
    let bucketing = &rule.serve.rollout().unwrap().bucketing;
    assert_eq!(bucketing.bucket_by, ["org"]);
    assert_eq!(bucketing.salt, rule.id.map(|id| format!("experiment={id}")));
}

#[test]
fn a_file_with_a_new_split_of_subject_keys_names_the_attribute_of_the_flag() {
    let mut world = started(by_org(30));
    let mut policy = by_org(30);
    let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]);
    policy["enabled"] = true.into();
    policy["rules"] = json!([{"when": germans(), "serve": {"rollout": {"weights": weights}}}]);
    let done = world.commit(vec![put(policy_id(HERE), policy)]).unwrap();
    assert!(messages(&done, "other-attribute").contains("the flag splits by org"));
}

#[test]
fn and_only_adds_and_a_condition_warns_of_the_bound_or_segment_that_it_drops() {
    let time = |op, year: u32| json!({"attribute": "$now", "op": op, "values": [format!("{year}-01-01T00:00:00Z")]});
    let member = |key, negate: bool| json!({"op": "in_segment", "values": [key], "negate": negate});
    for (old, new, warns) in [
        (time("after", 2031), time("before", 2032), true),
        (time("after", 2031), time("after", 2032), false),
        (member("beta", false), member("banned", true), true),
        (member("beta", false), member("banned", false), true),
        (germans()[0].clone(), time("after", 2031), false),
    ] {
        let mut world = started(serving("off"));
        let segments =
            ["beta", "banned"].map(|key| put(ObjectId::segment(HERE.parse().unwrap(), key), "{}"));
        world.commit(segments.into()).unwrap();
        edit(
            &mut world,
            json!({"op": "add_rule", "when": [old], "variant": "on"}),
        );
        let change = |field: &str| json!({"op": "change_rule", "rule": "1", field: [new]});
        let said = messages(
            &edit(&mut world.clone(), change("conditions")),
            "dropped-condition",
        );
        assert_eq!(said.contains("--and"), warns, "{old} to {new}");
        let done = edit(&mut world, change("and"));
        assert_eq!(messages(&done, "dropped-condition"), "");
        assert_eq!(policy(&world).rules[0].when.len(), 2);
    }
}
