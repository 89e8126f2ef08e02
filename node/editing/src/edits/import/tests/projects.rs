//! Imports keep projects and lifecycles, and give new objects a project.

use pennon_raft_store::command::ObjectId;
use serde_json::json;

use super::world::{World, segment};
use super::{unleash, url};

#[test]
fn a_repeated_import_keeps_what_was_assigned() {
    let mut world = World::new();
    world.import(&unleash(json!({})), "prod");
    let fields = [
        ("project", "search"),
        ("owner", "Search team"),
        ("remove_by", "2027-03-31"),
    ];
    for (name, value) in fields {
        world.edit(ObjectId::flag("f"), name, json!(value));
    }
    world.import(&unleash(url("a")), "prod project force");
    for (name, value) in fields {
        assert_eq!(world.value(&ObjectId::flag("f"))[name], value);
    }
    let variants = world.value(&ObjectId::flag("f/variant"));
    assert_eq!(variants["project"], "search");
}

#[test]
fn new_flags_and_their_segments_join_the_named_project() {
    let gradual = json!({"name": "flexibleRollout", "parameters": {"rollout": "5", "stickiness": "default", "groupId": "f"}});
    let testers = json!({"name": "userWithId", "parameters": {"userIds": "tester"}});
    let file = unleash(json!({"strategies": [gradual, testers]}));
    let mut world = World::new();
    world.import(&file, "prod project");
    for object in [ObjectId::flag("f"), segment("prod", "f/rollout-1")] {
        assert_eq!(world.value(&object)["project"], "checkout", "{object}");
    }
    assert!(world.plan(&file, "prod").writes.is_empty());
}

#[test]
fn a_flag_without_a_project_gets_the_one_that_it_has_in_unleash() {
    let gradual = json!({"name": "flexibleRollout", "parameters": {"rollout": "5", "stickiness": "default", "groupId": "f"}});
    let testers = json!({"name": "userWithId", "parameters": {"userIds": "tester"}});
    let file = unleash(json!({"project": "shop", "strategies": [gradual, testers]}));
    for is_known in [false, true] {
        let mut world = World::new();
        if is_known {
            world.import(&unleash(json!({})), "prod");
        }
        world.import(&file, "prod");
        for object in [ObjectId::flag("f"), segment("prod", "f/rollout-1")] {
            assert_eq!(world.value(&object)["project"], "shop", "{object}");
        }
        assert_eq!(
            world.value(&ObjectId::flag("f"))["tags"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|tag| *tag == "project:shop")
                .count(),
            1
        );
        world.edit(ObjectId::flag("f"), "project", json!("search"));
        assert!(world.plan(&file, "prod").writes.is_empty());
    }
}
