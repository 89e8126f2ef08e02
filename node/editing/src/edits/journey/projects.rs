//! The journey of two teams, while the flag moves between their projects.
//!
//! The flag `g` of project `search` has the flag as a prerequisite. `h` is in the same project and uses nothing.

use pennon_client::api;
use pennon_import::Vendor;
use pennon_raft_store::command::ObjectId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::world::{Done, ENVIRONMENTS, FLAG, World, put};
use super::{STEPS, Step, Story, random_step, take};
use crate::caller::Caller;
use crate::present::named;
use crate::stored;

const SEEDS: u64 = 25;
const TEAMS: [&str; 2] = ["checkout", "payments"];

fn editor_of(world: &mut World, project: &str) -> Caller {
    let token = json!({
        "kind": "writer", "environments": ["*"], "sha256": "0".repeat(64),
        "limited_roles": {"*": [format!("editor:{project}")]},
    });
    let created = vec![put(ObjectId::token(project), token)];
    world.commit(created).unwrap();
    Caller::Holder(world.machine.token(project).unwrap().clone())
}

/// Returns the editors of [`TEAMS`].
fn add_teams(world: &mut World) -> [Caller; 2] {
    world.issue_token();
    TEAMS.map(|project| editor_of(world, project))
}

fn add_bystanders(world: &mut World) {
    let definition = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "project": "search"});
    let mut writes = Vec::from(["g", "h"].map(|key| put(ObjectId::flag(key), &definition)));
    for environment in ENVIRONMENTS {
        let id = |flag| ObjectId::policy(environment.parse().unwrap(), flag);
        let policy = |required| json!({"enabled": true, "prerequisites": required, "default": {"variant": "on"}});
        writes.push(put(id("h"), policy(json!([]))));
        writes.push(put(
            id("g"),
            policy(json!([{"flag": FLAG, "variants": ["on"]}])),
        ));
    }
    world.commit(writes).unwrap();
}

fn move_to(world: &mut World, project: &str) {
    world.caller = Caller::Operator;
    let object = ObjectId::flag(FLAG);
    let base = stored::value(&world.machine, &object);
    let mut value = base.clone();
    value["project"] = project.into();
    let edit = build!(api::DraftEdit {
        object: named(&object),
        base: Some(base),
        value: Some(value)
    });
    let review = world.editor().draft(edit).unwrap();
    world.save(review).unwrap();
}

fn names_search(done: &Done) -> bool {
    let mut warnings = done.warnings.iter();
    warnings.any(|one| one.code == "other-project" && one.message.contains("project search"))
}

#[test]
fn an_editor_changes_another_project_only_through_a_named_dependency() {
    let mut start = World::new();
    let editors = add_teams(&mut start);
    add_bystanders(&mut start);
    let (mut refused, mut reached) = (0, 0);
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = start.clone();
        let mut story = Story(format!("seed {seed}"));
        move_to(&mut world, TEAMS[0]);
        for _ in 0..STEPS {
            if random.random_ratio(1, 10) {
                move_to(&mut world, TEAMS[random.random_range(0..2)]);
                story.0 += "\nmoved";
            }
            let team = usize::from(random.random_ratio(1, 3));
            let environment = ENVIRONMENTS[usize::from(random.random_ratio(1, 3))];
            let step = random_step(&mut random);
            // Those are the scheduler's.
            if matches!(step, Step::Advance | Step::RollBack) {
                continue;
            }
            story.0 += &format!("\n{} in {environment}: {step:?}", TEAMS[team]);
            world.caller = editors[team].clone();
            let before = world.clone();
            let done = take(&mut world, environment, &step);
            if before.flag().project.as_deref() != Some(TEAMS[team]) {
                assert_eq!(world.machine.digest(), before.machine.digest());
                refused += 1;
                continue;
            }
            assert_eq!(world.flag().project, before.flag().project);
            let differs = |flag| {
                let mut all = ENVIRONMENTS.into_iter();
                all.any(|one| world.results_of(one, flag) != before.results_of(one, flag))
            };
            assert!(!differs("h"), "an unrelated flag changed");
            if differs("g") {
                assert!(names_search(&done.unwrap()), "the project was not named");
                reached += 1;
            }
        }
    }
    assert!(refused >= 50 && reached >= 20, "{refused}, {reached}");
}

#[test]
fn what_an_import_generated_moves_with_its_flag_and_stays_editable() {
    let gradual = json!({"name": "flexibleRollout", "parameters": {"rollout": "5", "stickiness": "default", "groupId": FLAG}});
    let testers = json!({"name": "userWithId", "parameters": {"userIds": "tester"}});
    let feature = json!({"name": FLAG, "enabled": true, "strategies": [gradual, testers]});
    let file = json!({"version": 2, "features": [feature]});
    let mut world = World::importing(Vendor::Unleash, &file);
    let [checkout, _] = add_teams(&mut world);
    move_to(&mut world, TEAMS[0]);
    world.caller = checkout;
    for percent in [20.0, 40.0] {
        let step = Step::Edit(super::percentage(percent, None));
        take(&mut world, ENVIRONMENTS[0], &step).unwrap();
    }
    let segment = ObjectId::segment(ENVIRONMENTS[0].parse().unwrap(), "f/rollout-1");
    assert_eq!(world.machine.project_of(&segment).unwrap(), TEAMS[0]);
}
