//! An edit serves what was asked.

use pennon_client::api;
use pennon_evaluator::document::{Document, Policy};
use pennon_evaluator::{Code, Snapshot, Subject};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::{Author, PendingAction, PendingState};
use serde_json::{Value, json};

use super::Step;
use super::world::{FLAG, Manner, World, policy_id, put};
use crate::edits::EditError;
use crate::present::named;
use crate::stored;

const HERE: &str = "staging";

fn when(text: &str) -> Value {
    let (attribute, rest) = text.split_once(' ').unwrap();
    let comparison = rest.trim_start_matches("not ");
    let (op, values) = comparison.split_once(' ').unwrap();
    json!({"attribute": attribute, "op": op, "values": values, "negate": comparison != rest})
}

fn review(world: &World, edit: Value) -> Result<api::Preview, EditError> {
    world.editor().edit(&build!(api::FlagEdit {
        environment: HERE.into(),
        flag: FLAG.into(),
        edits: vec![serde_json::from_value(edit).unwrap()]
    }))
}

fn save(world: &mut World, edit: Value) -> api::Preview {
    let preview = review(world, edit).unwrap();
    world.save(preview).unwrap().review.unwrap()
}

/// `serve` is a variant, or percentages.
fn add_rule(world: &mut World, condition: &str, serve: Value) -> api::Preview {
    let field = if serve.is_string() {
        "variant"
    } else {
        "percentages"
    };
    save(
        world,
        json!({"op": "add_rule", "when": [when(condition)], field: serve}),
    )
}

fn serving(variant: &str) -> World {
    let policy = json!({"enabled": true, "default": {"variant": variant}});
    World::new().with_policy(HERE, &policy).unwrap()
}

fn variant(world: &World, subject: &Subject) -> String {
    let compiled = world.machine.config_snapshot(&HERE.parse().unwrap());
    let snapshot = Snapshot::load(&compiled.unwrap()).unwrap();
    snapshot.evaluate(FLAG, subject).variant.unwrap().into()
}

fn first_values(world: &World) -> Vec<Value> {
    let rules = world.policy(HERE).unwrap().rules;
    Vec::from_iter(rules.iter().map(|rule| rule.when[0].values[0].clone()))
}

#[test]
fn a_block_goes_after_the_leading_blocks_and_a_percentage_goes_last() {
    let mut world = serving("off");
    add_rule(&mut world, "plan in pro", json!("on"));
    add_rule(&mut world, "country in FR", json!("off"));
    add_rule(&mut world, "country in IT", json!("off"));
    add_rule(&mut world, "country in DE", json!({"on": 0}));
    assert_eq!(first_values(&world), ["FR", "IT", "pro", "DE"]);
    let french_pro = Subject::new("u").with("plan", "pro").with("country", "FR");
    assert_eq!(variant(&world, &french_pro), "off");
}

#[test]
fn a_block_in_a_draft_is_placed_like_a_typed_one() {
    let mut world = serving("off");
    add_rule(&mut world, "plan in pro", json!("on"));
    let base = stored::value(&world.machine, &policy_id(HERE));
    let mut value = base.clone();
    let rules = value["rules"].as_array_mut().unwrap();
    for (country, serve) in [
        ("FR", json!({"variant": "off"})),
        ("DE", json!({"variant": "off", "percentages": {"off": 100}})),
    ] {
        let when = [when(&format!("country in {country}"))];
        rules.push(json!({"when": when, "serve": serve, "position": "auto"}));
    }
    world.save_draft(&policy_id(HERE), base, value).unwrap();
    assert_eq!(first_values(&world), ["FR", "pro", "DE"]);
}

#[test]
fn a_new_rule_does_not_pass_an_ordinary_one_that_follows_an_experiment() {
    let mut world = serving("off");
    world
        .take(HERE, &Step::StartExperiment { traffic: 50.0 })
        .unwrap();
    let pro =
        json!({"op": "add_rule", "when": [when("plan in pro")], "variant": "on", "position": 2});
    save(&mut world, pro);
    add_rule(&mut world, "country in DE", json!({"on": 10}));
    let rules = world.policy(HERE).unwrap().rules;
    assert_eq!(rules[2].when[0].values, ["DE"]);
}

#[test]
fn the_rest_of_a_new_rule_keeps_what_it_has() {
    let variants = json!({"off": 0, "v1": 1, "v2": 2});
    let flag = json!({"type": "number", "variants": variants, "off_variant": "off"});
    let policy = json!({"enabled": true, "default": {"variant": "v1"}});
    let mut world = World::new();
    world
        .commit(vec![
            put(ObjectId::flag(FLAG), flag),
            put(policy_id(HERE), policy),
        ])
        .unwrap();
    add_rule(&mut world, "plan in pro", json!({"v2": 10}));
    let rules = world.policy(HERE).unwrap().rules;
    assert_eq!(
        json!(rules[0].serve.percentages()),
        json!({"v1": 90.0, "v2": 10.0})
    );
}

#[test]
fn a_new_split_rollout_or_experiment_takes_the_attribute_of_the_flag() {
    let mut start = serving("off");
    let by_org = json!({"op": "add_rule", "when": [when("plan in pro")], "percentages": {"on": 20}, "bucket_by": "org"});
    save(&mut start, by_org);
    let steps: [fn(&mut World); 4] = [
        |world| drop(add_rule(world, "country in DE", json!({"on": 50}))),
        |world| {
            drop(save(
                world,
                json!({"op": "set_percentages", "percentages": {"on": 5}}),
            ))
        },
        |world| drop(world.take(HERE, &Step::GuardedRollout).unwrap()),
        |world| {
            drop(
                world
                    .take(HERE, &Step::StartExperiment { traffic: 100.0 })
                    .unwrap(),
            )
        },
    ];
    for step in steps {
        let mut world = start.clone();
        step(&mut world);
        let policy = world.policy(HERE).unwrap();
        let attributes = policy
            .rollouts()
            .map(|(_, split)| split.bucketing.attribute());
        assert_eq!(Vec::from_iter(attributes), ["org", "org"]);
    }
    let by_key =
        json!({"op": "set_percentages", "percentages": {"on": 5}, "bucket_by": "subject_key"});
    let warnings = save(&mut start, by_key).warnings;
    assert!(!warnings.iter().any(|one| one.is(Code::OtherAttribute)));
    let default = start.policy(HERE).unwrap().default;
    assert_eq!(
        default.rollout().unwrap().bucketing.attribute(),
        "subject_key"
    );
}

#[test]
fn an_attribute_that_is_named_at_0_or_100_percent_is_kept_for_the_next_split() {
    for percent in [0, 100] {
        let mut world = serving("off");
        let share = |on| json!({"op": "set_percentages", "percentages": {"on": on}});
        let mut by_team = share(percent);
        by_team["bucket_by"] = "team".into();
        save(&mut world, by_team);
        let expected = if percent == 0 { "off" } else { "on" };
        assert_eq!(variant(&world, &Subject::new("no team")), expected);

        save(&mut world, share(30));
        let default = world.policy(HERE).unwrap().default;
        assert_eq!(default.rollout().unwrap().bucketing.attribute(), "team");
    }
}

#[test]
fn a_boolean_in_capitals_matches_the_boolean() {
    let mut world = serving("off");
    add_rule(&mut world, "beta in True", json!("on"));
    assert_eq!(variant(&world, &Subject::new("u").with("beta", true)), "on");
    assert_eq!(
        variant(&world, &Subject::new("u").with("beta", "True")),
        "on"
    );
}

#[test]
fn a_repeated_target_changes_nothing() {
    let grant = |subjects: &[&str]| json!({"op": "target", "subjects": subjects, "variant": "on"});
    let mut world = serving("off");
    save(&mut world, grant(&["acme", "globex"]));
    assert_eq!(review(&world, grant(&["acme"])).unwrap().changes.len(), 0);
}

#[test]
fn a_number_limit_reads_text_and_admits_nothing_unreadable() {
    for condition in ["age gte 18", "age not lt 18"] {
        let mut world = serving("off");
        add_rule(&mut world, condition, json!("on"));
        for (age, expected) in [("15", "off"), ("18", "on"), ("unknown", "off")] {
            let subject = Subject::new("u").with("age", age);
            assert_eq!(variant(&world, &subject), expected, "{condition}: {age}");
        }
    }
}

#[test]
fn a_negated_time_keeps_its_boundary() {
    let mut world = serving("off");
    add_rule(&mut world, "joined not before 2030-01-01", json!("on"));
    for (joined, expected) in [("2029-12-31", "off"), ("2030-01-01", "on"), ("soon", "off")] {
        let subject = Subject::new("u").with("joined", joined);
        assert_eq!(variant(&world, &subject), expected, "{joined}");
    }
}

#[test]
fn a_condition_that_matches_nobody_is_refused_with_its_spelling() {
    let world = serving("off");
    let add = |conditions: &[&str]| {
        let when = Vec::from_iter(conditions.iter().map(|text| when(text)));
        review(
            &world,
            json!({"op": "add_rule", "when": when, "variant": "on"}),
        )
    };
    for (conditions, spelling) in [
        (&["segment in beta"][..], "write: in_segment beta"),
        (
            &["email in *@example.com"],
            "write: email ends_with @example.com",
        ),
        (
            &["email not in admin*"],
            "write: email not starts_with admin",
        ),
        (&["country in (DE, AT)"], "write: country in DE, AT"),
        (&["country in RU BY"], "write: country in RU, BY"),
        (&["app_version gte 2.9"], "use semver_gte"),
        (&["joined after 1893456000"], "2030-01-01T00:00:00Z"),
        (
            &["age gte 65", "age lt 18"],
            "one rule for each alternative",
        ),
    ] {
        let refusal = add(conditions).unwrap_err().to_string();
        assert!(refusal.contains(spelling), "{refusal}");
    }
    for quoted in [
        r#"segment in "beta""#,
        r#"name in "*x""#,
        r#"name in "(x)""#,
        r#"name in "RU BY""#,
        "city in New York",
    ] {
        assert!(add(&[quoted]).is_ok(), "{quoted}");
    }
}

#[test]
fn a_repeated_rule_changes_nothing() {
    let mut world = serving("off");
    for serve in [json!("on"), json!({"on": 30})] {
        assert_eq!(
            add_rule(&mut world, "age gte 18", serve.clone())
                .changes
                .len(),
            1
        );
        assert_eq!(add_rule(&mut world, "age gte 18", serve).changes.len(), 0);
    }
}

#[test]
fn a_promotion_asks_about_a_segment_that_only_its_flag_uses() {
    let beta = |environment: &str| ObjectId::segment(environment.parse().unwrap(), "beta");
    let rule =
        json!({"when": [{"op": "in_segment", "values": ["beta"]}], "serve": {"variant": "on"}});
    let policy = json!({"enabled": true, "rules": [rule], "default": {"variant": "off"}});
    let mut world = World::new();
    let writes = vec![
        put(beta(HERE), json!({"included": ["tester"]})),
        put(beta("production"), json!({"included": ["customer"]})),
        put(policy_id(HERE), policy),
    ];
    world.commit(writes).unwrap();
    let edit = build!(api::PromoteEdit {
        flag: FLAG.into(),
        from: HERE.into(),
        to: "production".into()
    });
    let promoted = world.editor().promote(&edit);
    assert!(matches!(promoted, Err(EditError::SegmentDiffers(_))));
}

fn author() -> Author {
    Author {
        id: "name/sales".into(),
        actor: "sales".into(),
    }
}

/// Schedules what `edit` saves, and returns the key of that change.
fn schedule(world: &mut World, edit: impl FnOnce(&mut World)) -> String {
    world.manner = Manner::Deferred(author(), Some(world.now_ms + 1));
    edit(world);
    world.manner = Manner::Direct;
    format!("{HERE}-{}", world.machine.version())
}

fn targeted(world: &World) -> Vec<String> {
    let targets = world.policy(HERE).unwrap().targets;
    Vec::from_iter(targets.into_iter().flat_map(|one| one.subjects))
}

#[test]
fn a_customer_who_buys_is_taken_out_of_the_end_of_the_trial() {
    let grant = |subjects: &[&str]| json!({"op": "target", "subjects": subjects, "variant": "on"});
    let end = json!({"op": "remove_targets", "subjects": ["acme", "globex"]});
    let mut world = serving("off");
    save(&mut world, grant(&["acme", "globex"]));
    let key = schedule(&mut world, |world| drop(save(world, end)));

    // The target of acme stays as it is, and that of initech is new.
    let warnings = save(&mut world, grant(&["acme", "initech"])).warnings;
    assert!(
        warnings
            .iter()
            .any(|one| one.message.ends_with("it no longer removes acme"))
    );
    let mut all_bought = world.clone();
    save(&mut all_bought, grant(&["globex"]));
    assert_eq!(all_bought.changes()[&key].state, PendingState::Cancelled);

    world.now_ms += 1;
    world.act_on(&key, PendingAction::Apply(None)).unwrap();
    assert_eq!(targeted(&world), ["acme", "initech"]);
}

#[test]
fn a_member_who_is_added_again_stays_in_the_segment() {
    let segment = ObjectId::segment(HERE.parse().unwrap(), "trial");
    let edit = |world: &mut World, action: &str, ids: Value| {
        let edit = json!({"environment": HERE, "segment": "trial", "action": action, "ids": ids});
        let preview = world
            .editor()
            .members(&serde_json::from_value(edit).unwrap());
        world.save(preview.unwrap()).unwrap();
    };
    let mut world = World::new();
    edit(&mut world, "add", json!(["acme", "globex"]));
    let key = schedule(&mut world, |world| {
        edit(world, "remove", json!(["acme", "globex"]))
    });
    edit(&mut world, "add", json!(["acme"]));
    world.now_ms += 1;
    world.act_on(&key, PendingAction::Apply(None)).unwrap();
    assert_eq!(
        stored::value(&world.machine, &segment)["included"],
        json!(["acme"])
    );
}

#[test]
fn settling_a_conflict_overwrites_only_the_part_that_clashes() {
    let mut world = serving("off");
    add_rule(&mut world, "plan in pro", json!({"on": 10}));
    let base = stored::value(&world.machine, &policy_id(HERE));
    let mut value = base.clone();
    value["rules"][0]["serve"] = json!({"variant": "on"});

    save(
        &mut world,
        json!({"op": "set_percentages", "rule": "1", "percentages": {"on": 20}}),
    );
    add_rule(&mut world, "country in DE", json!("on"));
    save(
        &mut world,
        json!({"op": "target", "subjects": ["acme"], "variant": "on"}),
    );
    let mut draft = build!(api::DraftEdit {
        object: named(&policy_id(HERE)),
        base: Some(base),
        value: Some(value)
    });
    assert!(matches!(
        world.editor().draft(draft.clone()),
        Err(EditError::Conflict(..))
    ));
    draft.overwrite = Some(true);
    let settled = world.editor().draft(draft).unwrap();
    let policy = Policy::from_json(&settled.changes[0]["value"]).unwrap();
    let served = Vec::from_iter(policy.rules.iter().map(|rule| rule.serve.variant()));
    assert_eq!(served, [Some("on"), Some("on")]);
    assert_eq!(policy.targets[0].subjects, ["acme"]);
}
