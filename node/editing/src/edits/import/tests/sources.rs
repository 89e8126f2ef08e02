//! Importing a second project, or over objects that were made in Pennon.

use pennon_raft_store::command::ObjectId;
use serde_json::{Value, json};

use super::world::{World, policy, segment};
use super::{flags, for_segment, launchdarkly};

fn project(flag: &str, member: &str) -> Value {
    launchdarkly(
        json!({flag: for_segment("beta")}),
        json!({"beta": {"included": [member]}}),
    )
}

#[test]
fn a_second_project_never_retargets_the_first() {
    for (line, named) in [
        ("prod", "billing conflict!, nav dropped!, beta conflict!"),
        (
            "prod prune",
            "billing conflict!, nav dropped!, beta conflict!",
        ),
        (
            "prod source=billing prune",
            "billing conflict!, beta conflict!",
        ),
        ("prod prefix=b. prune", ""),
    ] {
        let mut world = World::new();
        world.import(&project("nav", "ann"), "prod");
        assert_eq!(
            world.named(&project("billing", "bob"), line),
            named,
            "{line}"
        );
        assert_eq!(
            ["ann", "bob"].map(|subject| world.serves_to("prod", "nav", subject)),
            [true, false],
            "{line}"
        );
        assert_eq!(world.serves_to("prod", "billing", "ann"), Value::Null);
        assert_eq!(world.named(&project("nav", "ann"), "prod"), "");
    }
}

#[test]
fn a_file_with_little_in_common_needs_its_source_named() {
    let file = |keys: &str| flags(keys.split(' ').map(|key| (key, json!({}))).collect());
    for (first, second, line, named) in [
        ("a", "a b c d", "prod", ""),
        ("a b c", "a", "prod", "b dropped!, c dropped!"),
        ("a b c", "a b d", "prod", "c dropped!"),
        ("a b", "a c", "prod", "a conflict!, b dropped!, c conflict!"),
        ("a b", "a c", "prod source=default", "b dropped!"),
        ("a b", "a c", "prod source=other", "a conflict!"),
        ("a b", "c", "prod source=other", ""),
    ] {
        let mut world = World::new();
        world.import(&file(first), "prod");
        assert_eq!(
            world.named(&file(second), line),
            named,
            "{first}, then {second}, {line}"
        );
    }
}

#[test]
fn a_flag_set_with_the_same_keys_is_told_by_its_id() {
    let set = |id: &str| json!({"metadata": {"flagSetId": id}, "flags": {"f": {"state": "ENABLED", "variants": {"v": id}, "defaultVariant": "v"}}});
    let mut world = World::new();
    world.import(&set("web"), "prod");
    assert_eq!(world.named(&set("billing"), "prod"), "f conflict!");
    assert_eq!(world.serves("prod", "f"), "web");
}

#[test]
fn another_projects_off_does_not_arrive() {
    let mut world = World::new();
    world.import(&flags(json!({"f": {}})), "prod source=web");
    assert_eq!(
        world.named(&flags(json!({"f": {"on": false}})), "prod"),
        "f conflict!"
    );
    assert_eq!(world.serves("prod", "f"), true);
}

#[test]
fn a_prefix_keeps_buckets_and_references() {
    let halves = json!({"rollout": {"variations": [{"variation": 0, "weight": 50_000}, {"variation": 1, "weight": 50_000}]}});
    let inner = json!({"clauses": [{"attribute": "segmentMatch", "op": "segmentMatch", "values": ["some"]}]});
    let mut child = for_segment("outer");
    let fields = child.as_object_mut().unwrap();
    fields.insert(
        "prerequisites".into(),
        json!([{"key": "f", "variation": 0}]),
    );
    let file = launchdarkly(
        json!({"f": {"fallthrough": halves}, "child": child}),
        json!({"outer": {"rules": [inner]}, "some": {"rules": [{"clauses": [], "weight": 50_000}]}}),
    );
    let [mut plain, mut prefixed] = [World::new(), World::new()];
    assert_eq!(plain.named(&file, "prod"), "");
    assert_eq!(prefixed.named(&file, "prod prefix=b."), "");
    let results = |world: &World, key: &str| {
        Vec::from_iter((0..60).map(|n| world.serves_to("prod", key, &format!("u{n}"))))
    };
    for key in ["f", "child"] {
        let expected = results(&plain, key);
        assert!(expected.contains(&json!(true)) && expected.contains(&json!(false)));
        assert_eq!(results(&prefixed, &format!("b.{key}")), expected);
    }
}

#[test]
fn objects_made_in_pennon_block_only_what_uses_them() {
    let mut world = World::new();
    world.put(ObjectId::environment_object("prod"), json!({}));
    world.put(segment("prod", "beta"), json!({"included": ["eve"]}));
    world.put(
        ObjectId::flag("own"),
        json!({"type": "boolean", "variants": {"yes": true}, "off_variant": "yes"}),
    );
    let file = launchdarkly(
        json!({"own": {}, "nav": for_segment("beta"), "other": {}}),
        json!({"beta": {"included": ["ann"]}}),
    );
    assert_eq!(
        world.named(&file, "prod"),
        "nav conflict!, own conflict!, beta conflict!"
    );
    assert_eq!(
        ["nav", "other"].map(|key| world.serves("prod", key)),
        [Value::Null, json!(true)]
    );
    assert_eq!(world.named(&file, "prod force"), "");
    assert_eq!(world.serves_to("prod", "nav", "ann"), true);
}

#[test]
fn a_copy_of_an_imported_flag_is_not_the_vendors() {
    let (mut world, file) = (World::new(), flags(json!({"f": {}})));
    world.import(&file, "prod");
    world.put(ObjectId::flag("copy"), world.value(&ObjectId::flag("f")));
    world.put(policy("prod", "copy"), world.value(&policy("prod", "f")));
    assert_eq!(world.named(&file, "prod prune force"), "");
    assert_eq!(world.serves("prod", "copy"), true);
}

#[test]
fn taking_over_a_segment_names_the_other_projects_flags() {
    let mut world = World::new();
    world.import(&project("nav", "ann"), "prod");
    let named = world.named(&project("billing", "bob"), "prod source=billing force");
    assert_eq!(named, "nav conflict!");
}

#[test]
fn a_second_project_does_not_adopt_what_an_earlier_release_imported_for_the_first() {
    let mut world = World::new();
    world.import(&project("nav", "ann"), "prod");
    world.remove_records();
    let named = world.named(&project("billing", "bob"), "prod source=billing");
    assert_eq!(named, "billing conflict!, beta conflict!");
    assert_eq!(world.serves_to("prod", "nav", "ann"), true);
    assert_eq!(world.named(&project("nav", "eve"), "prod source=web"), "");
}
