//! Imports never show a flag that someone wanted hidden.

use pennon_raft_store::command::ObjectId;
use serde_json::{Value, json};

use super::world::World;
use super::{flags, unleash, url};

fn for_browsers(is_visible: bool) -> Value {
    flags(json!({"f": {"clientSideAvailability": {"usingEnvironmentId": is_visible}}}))
}

fn is_hidden(world: &World, key: &str) -> bool {
    world.value(&ObjectId::flag(key))["server_only"] == true
}

#[test]
fn a_refused_flag_is_hidden_all_the_same() {
    let mut world = World::new();
    world.import(&for_browsers(true), "prod");
    let clause = json!({"attribute": "a", "op": "matches", "values": ["(?=x)"]});
    let file = flags(json!({"f": {
        "clientSideAvailability": {"usingEnvironmentId": false},
        "rules": [{"variation": 1, "clauses": [clause]}],
    }}));
    assert_eq!(world.named(&file, "prod"), "f refused!");
    assert!(is_hidden(&world, "f"));
}

#[test]
fn new_variants_of_a_hidden_flag_are_hidden() {
    let mut world = World::new();
    world.import(&unleash(json!({})), "prod");
    world.edit(ObjectId::flag("f"), "server_only", json!(true));
    world.import(&unleash(url("secret")), "prod");
    assert!(is_hidden(&world, "f/variant"));
}

#[test]
fn the_vendor_shows_only_what_it_hid_first() {
    for is_hidden_in_pennon in [false, true] {
        let mut world = World::new();
        world.import(&for_browsers(true), "prod");
        if is_hidden_in_pennon {
            world.edit(ObjectId::flag("f"), "server_only", json!(true));
        }
        world.import(&for_browsers(false), "prod");
        world.import(&for_browsers(true), "prod");
        assert_eq!(is_hidden(&world, "f"), is_hidden_in_pennon);
    }
}
