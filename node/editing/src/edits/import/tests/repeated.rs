//! Importing one project into one environment again.

use pennon_raft_store::command::ObjectId;
use serde_json::{Value, json};

use super::world::{World, options, policy, segment};
use super::{flags, for_segment, launchdarkly, unleash, url};
use crate::edits::import::{Existing, Import, Status};

fn imported(document: &Value) -> World {
    let mut world = World::new();
    assert_eq!(world.named(document, "prod"), "");
    world
}

#[test]
fn each_field_is_merged_on_its_own() {
    let targets = json!([{"variant": "off", "subjects": ["ann"]}]);
    let second = json!({"fallthrough": {"variation": 1}});
    let off = json!({"on": false});
    // A local edit, the vendor's edit, the options; what is named, and what anyone and ann get.
    for (field, local, vendor, line, named, served) in [
        ("targets", &json!([]), &second, "prod", "", [false, false]),
        (
            "targets",
            &targets,
            &json!({}),
            "prod",
            "f held!",
            [true, false],
        ),
        (
            "targets",
            &json!([{"variant": "on", "subjects": ["ann"]}]),
            &second,
            "prod",
            "f held!",
            [false, true],
        ),
        (
            "targets",
            &targets,
            &json!({}),
            "prod force",
            "",
            [true, true],
        ),
        (
            "default",
            &json!({"variant": "off"}),
            &second,
            "prod",
            "",
            [false, false],
        ),
        (
            "default",
            &json!({"variant": "off"}),
            &json!({}),
            "prod",
            "f held!",
            [false, false],
        ),
        (
            "targets",
            &json!([{"variant": "on", "subjects": ["ann"]}]),
            &off,
            "prod",
            "f held!",
            [false, false],
        ),
        (
            "enabled",
            &json!(false),
            &json!({}),
            "prod",
            "f held!",
            [false, false],
        ),
        (
            "enabled",
            &json!(false),
            &json!({}),
            "prod force",
            "",
            [true, true],
        ),
        ("enabled", &json!(false), &off, "prod", "", [false, false]),
    ] {
        let case = format!("{field}: {local}, vendor: {vendor}, {line}");
        let mut world = imported(&flags(json!({"f": {}, "other": {}})));
        world.edit(policy("prod", "f"), field, local.clone());
        assert_eq!(
            world.named(&flags(json!({"f": vendor, "other": second})), line),
            named,
            "{case}"
        );
        assert_eq!(
            ["anyone", "ann"].map(|subject| world.serves_to("prod", "f", subject)),
            served,
            "{case}"
        );
        assert_eq!(world.serves("prod", "other"), false, "{case}");
    }
}

#[test]
fn a_kill_switch_outlasts_the_vendors_off_and_on() {
    let [on, off] = [true, false].map(|on| flags(json!({"f": {"on": on}})));
    let mut world = imported(&on);
    assert_eq!([&off, &on].map(|file| world.named(file, "prod")), ["", ""]);
    assert_eq!(world.serves("prod", "f"), true);
    world.edit(policy("prod", "f"), "enabled", json!(false));
    assert_eq!(
        [&off, &on].map(|file| world.named(file, "prod")),
        ["", "f held!"]
    );
    assert_eq!(world.serves("prod", "f"), false);
}

#[test]
fn the_vendors_off_overrides_a_local_enable() {
    let off = flags(json!({"f": {"on": false}}));
    let mut world = imported(&off);
    world.edit(policy("prod", "f"), "enabled", json!(true));
    assert_eq!(world.named(&off, "prod"), "");
    assert_eq!(world.serves("prod", "f"), false);
}

#[test]
fn a_flag_that_is_refused_now_is_named_and_still_turned_off() {
    for enabled in [true, false] {
        let mut world = imported(&unleash(url("a")));
        let mut custom = url("a");
        custom["strategies"] = json!([{"name": "custom"}]);
        custom["enabled"] = enabled.into();
        assert_eq!(
            world.named(&unleash(custom), "prod prune"),
            "f refused!, f/variant refused!"
        );
        assert_eq!(world.serves("prod", "f"), enabled);
        assert_eq!(world.serves("prod", "f/variant")["enabled"], enabled);
        assert_eq!(world.named(&unleash(url("a")), "prod"), "");
        assert_eq!(world.serves("prod", "f"), true);
    }
}

#[test]
fn a_refused_flag_that_was_never_imported_is_a_difference() {
    let custom = unleash(json!({"strategies": [{"name": "custom"}]}));
    assert_eq!(World::new().named(&custom, "prod"), "f refused!");
}

#[test]
fn switches_pass_the_approval_gate() {
    let mut world = imported(&flags(json!({"f": {}})));
    world.put(
        ObjectId::environment_object("prod"),
        json!({"require_approval": true}),
    );
    let plan = world.plan(
        &flags(json!({"f": {"on": false, "fallthrough": {"variation": 1}}})),
        "prod",
    );
    assert_eq!((plan.switches.len(), plan.writes.len()), (1, 1));
    world.write(&plan.switches);
    assert_eq!(world.serves("prod", "f"), false);
}

#[test]
fn what_uses_a_held_object_is_not_exact() {
    let child = json!({"prerequisites": [{"key": "f", "variation": 0}]});
    let file = launchdarkly(
        json!({"f": for_segment("beta"), "child": child, "other": {}}),
        json!({"beta": {"included": ["ann"]}}),
    );
    let mut world = imported(&file);
    world.edit(segment("prod", "beta"), "included", json!(["bob"]));
    assert_eq!(
        world.named(&file, "prod"),
        "child held!, f held!, beta held!"
    );
    assert_eq!(world.serves_to("prod", "child", "bob"), true);
}

#[test]
fn edits_of_a_definition_stay() {
    let file = |variations: Value| flags(json!({"f": {"variations": variations}}));
    // A local edit; what is named after the vendor adds a variation, and the value then.
    for (field, local, named, served) in [
        ("tags", json!(["shop"]), "", json!("a")),
        ("description", json!("ours"), "", json!("a")),
        ("server_only", json!(true), "", json!("a")),
        (
            "variants",
            json!({"a": "a", "b": "b", "own": "own"}),
            "",
            json!("a"),
        ),
        (
            "variants",
            json!({"a": "edited", "b": "b"}),
            "f held!",
            json!("edited"),
        ),
        ("off_variant", json!("a"), "f held!", json!("a")),
        ("archived", json!(true), "f held!", json!(null)),
    ] {
        let mut world = imported(&file(json!(["a", "b"])));
        world.edit(ObjectId::flag("f"), field, local.clone());
        let next = file(json!(["a", "b", "c"]));
        assert_eq!(world.named(&next, "prod prune"), named, "{field}: {local}");
        assert_eq!(world.serves("prod", "f"), served, "{field}: {local}");
        let definition = world.value(&ObjectId::flag("f"));
        assert_eq!(definition["variants"]["c"], "c");
        let kept = local.to_string();
        assert!(
            definition[field]
                .to_string()
                .starts_with(kept.trim_end_matches([']', '}'])),
            "{definition}"
        );
        assert_eq!(world.named(&next, "prod force"), "", "{field}: {local}");
        assert_eq!(world.serves("prod", "f"), "a");
    }
}

#[test]
fn a_managed_policy_only_takes_the_vendors_off() {
    let world = imported(&flags(json!({"f": {}})));
    let environment = "prod".parse().unwrap();
    let mut existing = Existing::of(&world.machine, &environment);
    let rollout = json!({
        "writes": [{"kind": "policy", "environment": "prod", "key": "f", "op": "rollout"}],
        "rollout": {"steps": [10, 100], "every_seconds": 60, "variant": "true", "control": "false"},
        "step": 1,
        "state": "active",
        "authors": [],
        "environments": ["prod"],
        "needs_approval": false,
        "due_ms": 0,
        "timeline": [],
    });
    let rollout = serde_json::from_value(rollout).unwrap();
    existing.pending.insert("p1".into(), rollout);
    let options = options(&flags(json!({})), "prod force prune source=default");
    for (file, status, switches) in [
        (
            json!({"f": {"on": false, "fallthrough": {"variation": 1}}}),
            Status::Held,
            1,
        ),
        (json!({"g": {}}), Status::Dropped, 0),
    ] {
        let plan = Import::read(&flags(file).to_string(), options.clone())
            .unwrap()
            .plan(&existing);
        let verdict = &plan.verdicts[&policy("prod", "f")];
        assert_eq!((verdict.status, plan.switches.len()), (status, switches));
        assert!(verdict.details.join(" ").contains("managed by rollout p1"));
        assert!(plan.writes.iter().all(|write| write.object.key() != "f"));
    }
}

#[test]
fn a_dropped_flag_is_named_until_it_is_pruned_and_can_return() {
    let all = launchdarkly(
        json!({"f": for_segment("beta"), "g": {}}),
        json!({"beta": {"included": ["ann"]}}),
    );
    let fewer = flags(json!({"g": {}}));
    let mut world = imported(&all);
    assert_eq!(world.named(&fewer, "prod"), "f dropped!, beta dropped");
    assert_eq!(world.serves_to("prod", "f", "ann"), true);
    assert_eq!(world.named(&fewer, "prod prune"), "f pruned, beta pruned");
    assert_eq!(world.serves_to("prod", "f", "ann"), Value::Null);
    assert_eq!(world.value(&ObjectId::flag("f"))["archived"], true);
    assert_eq!(world.named(&fewer, "prod"), "");
    assert_eq!(world.named(&all, "prod"), "");
    assert_eq!(world.serves_to("prod", "f", "ann"), true);
}

#[test]
fn pruning_spares_local_edits_and_what_is_in_use() {
    let requires = json!([{"flag": "f", "variants": ["on"]}]);
    for (key, field, local, named, forced) in [
        // A disable is no edit: a killed feature can be retired.
        ("f", "enabled", json!(false), "f pruned", ""),
        (
            "f",
            "default",
            json!({"variant": "off"}),
            "f dropped!",
            "f pruned",
        ),
        (
            "g",
            "prerequisites",
            requires,
            "f dropped!, g held!",
            "f pruned",
        ),
    ] {
        let mut world = imported(&flags(json!({"f": {}, "g": {}})));
        world.edit(policy("prod", key), field, local);
        let fewer = flags(json!({"g": {}}));
        assert_eq!(world.named(&fewer, "prod prune"), named, "{field}");
        assert_eq!(world.named(&fewer, "prod prune force"), forced, "{field}");
    }
}

#[test]
fn generated_objects_are_dropped_with_what_they_stood_for() {
    let half = json!({"name": "flexibleRollout", "parameters": {"rollout": "50", "stickiness": "userId", "groupId": "f"}});
    let mut fields = url("a");
    fields["strategies"] = json!([half, {"name": "userWithId", "parameters": {"userIds": "ann"}}]);
    let mut world = imported(&unleash(fields));
    let plain = unleash(json!({}));
    assert_eq!(
        world.named(&plain, "prod"),
        "f/variant dropped!, f/rollout-1 dropped"
    );
    assert_eq!(
        world.named(&plain, "prod prune"),
        "f/variant pruned, f/rollout-1 pruned"
    );
    assert_eq!(world.serves("prod", "f/variant"), Value::Null);
}

#[test]
fn a_dropped_variant_is_named_and_pruned() {
    let mut world = imported(&flags(json!({"f": {"variations": ["a", "b", "c"]}})));
    let numbers = flags(json!({"f": {"variations": [1, 2]}}));
    let report = world.import(&numbers, "prod").report();
    assert!(
        report.in_sync
            && report.flags[0]
                .details
                .join(" ")
                .contains("dropped variant c"),
        "{report:?}"
    );
    assert_eq!(world.serves("prod", "f"), 1);
    world.import(&numbers, "prod prune");
    let definition = world.value(&ObjectId::flag("f"));
    assert_eq!(
        (&definition["type"], &definition["variants"]),
        (&json!("number"), &json!({"1": 1, "2": 2}))
    );
}

#[test]
fn objects_without_a_record_are_adopted() {
    let file = |variation: u8, member: &str| {
        let serving = json!({"fallthrough": {"variation": variation}});
        launchdarkly(
            json!({"f": serving, "killed": {}, "same": {}, "in": for_segment("beta")}),
            json!({"beta": {"included": [member]}}),
        )
    };
    // Without the history, a difference may be a local edit.
    for (has_history, named) in [
        (true, "killed held!"),
        (false, "f held!, in held!, killed held!, beta held!"),
    ] {
        let mut world = imported(&file(0, "ann"));
        world.remove_records();
        world.edit(policy("prod", "killed"), "enabled", json!(false));
        if !has_history {
            world.last_imported.clear();
            assert_eq!(world.named(&file(0, "ann"), "prod"), "killed held!");
            world.edit(segment("prod", "beta"), "included", json!(["eve"]));
            let mut unrecorded = world.value(&policy("prod", "f"));
            unrecorded.as_object_mut().unwrap().shift_remove("imported");
            world.put(policy("prod", "f"), unrecorded);
            world.last_imported.clear();
        }
        assert_eq!(world.named(&file(1, "bob"), "prod"), named);
        assert_eq!(world.serves("prod", "f"), !has_history);
        assert_eq!(world.serves("prod", "killed"), false);
        assert_eq!(
            world.value(&policy("prod", "same"))["imported"]["source"],
            "launchdarkly/default"
        );
    }
}

#[test]
fn the_history_tells_what_was_last_imported() {
    let file = flags(json!({"f": {}}));
    let import = Import::read(&file.to_string(), options(&file, "prod")).unwrap();
    let policy = |enabled: bool, n: u8| json!({"enabled": enabled, "n": n});
    let imported = ("imported from launchdarkly: first", policy(true, 1));
    for (newer, expected) in [
        (("incident", policy(false, 2)), Some(policy(true, 1))),
        (
            ("imported from flagd", policy(true, 2)),
            Some(policy(true, 1)),
        ),
        (
            ("turned off in launchdarkly", policy(false, 2)),
            Some(policy(false, 1)),
        ),
        (("deleted", Value::Null), None),
    ] {
        let changes = [newer, imported.clone()];
        assert_eq!(import.last_imported(changes.into_iter()), expected);
    }
}
