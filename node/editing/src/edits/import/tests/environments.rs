//! Importing one project into two environments, which share its definitions.

use pennon_raft_store::command::ObjectId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::world::{World, policy};
use super::{flags, unleash, url};

#[test]
fn each_environment_keeps_its_values() {
    let timeouts = |first: u8, on: bool| {
        flags(json!({"f": {"on": on, "variations": [{"timeout": first}, {"timeout": 0}]}}))
    };
    let off_as = |variation: u8| flags(json!({"f": {"on": false, "offVariation": variation}}));
    let flagd = |value: Value| json!({"flags": {"f": {"state": "ENABLED", "variants": {"v": value}, "defaultVariant": "v"}}});
    let payload = |value: &str| json!({"name": "url", "enabled": true, "payload": {"type": "string", "value": value}});
    for (flag, files, values) in [
        (
            "f/variant",
            [unleash(url("prod")), unleash(url("dev"))],
            [payload("prod"), payload("dev")],
        ),
        (
            "f",
            [timeouts(5, true), timeouts(9, true)],
            [json!({"timeout": 5}), json!({"timeout": 9})],
        ),
        (
            "f",
            [timeouts(5, true), timeouts(9, false)],
            [json!({"timeout": 5}), json!({"timeout": 0})],
        ),
        ("f", [off_as(1), off_as(0)], [json!(false), json!(true)]),
        (
            "f",
            [flagd(json!("a")), flagd(json!("b"))],
            [json!("a"), json!("b")],
        ),
        (
            "f",
            [flagd(json!("a")), flagd(json!(1))],
            [json!("a"), json!(1)],
        ),
    ] {
        for options in ["", " force", " force prune"] {
            let mut world = World::new();
            for environment in ["prod", "dev"] {
                world.import(&files[0], environment);
            }
            assert_eq!(
                world.named(&files[1], &format!("dev{options}")),
                "",
                "{values:?}"
            );
            assert_eq!(
                ["prod", "dev"].map(|environment| world.serves(environment, flag)),
                values
            );
            assert_eq!(
                world
                    .plan(&files[0], &format!("prod{options}"))
                    .report()
                    .changes,
                [],
                "{values:?}"
            );
            assert_eq!(
                world.named(&files[1], &format!("prod{options}")),
                "",
                "{values:?}"
            );
            assert_eq!(world.serves("prod", flag), values[1]);
        }
    }
}

#[test]
fn a_local_prerequisite_on_a_renamed_variant_is_named() {
    let mut world = World::new();
    for environment in ["prod", "dev"] {
        world.import(&unleash(url("a")), environment);
    }
    world.put(ObjectId::flag("own"), world.value(&ObjectId::flag("f")));
    let needed = json!([{"flag": "f/variant", "variants": ["url"]}]);
    let own = json!({"enabled": true, "prerequisites": needed, "default": {"variant": "on"}});
    world.put(policy("dev", "own"), own);
    let report = world.import(&unleash(url("b")), "dev").report();
    let details = report.flags[1].details.join(" ");
    assert!(details.contains("still names variant url,"), "{details}");
}

#[test]
fn a_flag_is_archived_when_its_last_environment_prunes_it() {
    let mut world = World::new();
    for environment in ["prod", "dev"] {
        world.import(&flags(json!({"f": {}, "g": {}})), environment);
    }
    let fewer = flags(json!({"g": {}}));
    assert_eq!(world.named(&fewer, "dev prune force"), "f pruned");
    assert_eq!(
        ["prod", "dev"].map(|environment| world.serves(environment, "f")),
        [json!(true), Value::Null]
    );
    assert_eq!(world.named(&fewer, "prod prune"), "f pruned");
    assert_eq!(world.value(&ObjectId::flag("f"))["archived"], true);
}

#[test]
fn visibility_errs_on_the_private_side() {
    let file = |browsers: bool| {
        flags(
            json!({"f": {"clientSideAvailability": {"usingEnvironmentId": browsers, "usingMobileKey": browsers}}}),
        )
    };
    let mut world = World::new();
    for (browsers, line, named, is_hidden) in [
        (true, "prod", "", false),
        (false, "prod", "", true),
        (true, "prod", "", false),
        (false, "dev", "", true),
        (true, "dev force", "f held!", true),
    ] {
        assert_eq!(world.named(&file(browsers), line), named, "{line}");
        assert_eq!(world.machine.is_server_only("f"), is_hidden, "{line}");
    }
}

#[test]
fn descriptions_follow_the_vendor_without_alternating() {
    let described = |text: &str| unleash(json!({"description": text}));
    let mut world = World::new();
    world.import(&described("in prod"), "prod");
    world.import(&described("in dev"), "dev");
    assert_eq!(
        world.plan(&described("in prod"), "prod").report().changes,
        []
    );
    world.import(&described("new"), "prod");
    assert_eq!(world.value(&ObjectId::flag("f"))["description"], "new");
}

/// Variations that are objects are named by position, so their names collide all the time.
#[test]
fn any_sequence_of_imports_serves_each_environment_its_own_file() {
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new();
        let mut latest: [Option<(Value, [Value; 2])>; 2] = [None, None];
        for _ in 0..10 {
            let count = random.random_range(2..5);
            let values =
                Vec::from_iter((0..count).map(|_| json!({"n": random.random_range(0..3)})));
            let [served, off, needed]: [usize; 3] =
                std::array::from_fn(|_| random.random_range(0..count));
            let on = random.random_bool(0.7);
            let file = flags(json!({
                "f": {"on": on, "variations": values, "offVariation": off, "fallthrough": {"variation": served}},
                "child": {"prerequisites": [{"key": "f", "variation": needed}]},
            }));
            let expected = [
                values[if on { served } else { off }].clone(),
                json!(on && served == needed),
            ];
            let at: usize = random.random_range(0..2);
            let options = ["", " force", " prune"][random.random_range(0..3)];
            assert_eq!(
                world.named(&file, &format!("e{at}{options}")),
                "",
                "seed {seed}"
            );
            latest[at] = Some((file, expected));
            for (at, (file, expected)) in latest
                .iter()
                .enumerate()
                .filter_map(|(at, one)| Some((at, one.as_ref()?)))
            {
                let environment = format!("e{at}");
                assert_eq!(
                    ["f", "child"].map(|key| world.serves(&environment, key)),
                    *expected,
                    "seed {seed}"
                );
                assert_eq!(
                    world.plan(file, &environment).report().changes,
                    [],
                    "seed {seed}"
                );
            }
        }
    }
}
