//! What a review says of who gains and who loses.

mod accuracy;
mod lists;
mod sentences;
mod truth;
mod unreached;

use pennon_client::api::Movers;
use pennon_raft_store::command::{ObjectId, Origin};
use pennon_raft_store::plan::{Operation, Request, RequestedWrite};
use serde_json::{Value, json};

use super::world::{FLAG, World, policy_id, put};
use crate::edits::review::Extent;
use crate::movers::WORK_MAX;

const HERE: &str = "staging";

fn clause(attribute: &str, op: &str, values: Value) -> Value {
    json!({"attribute": attribute, "op": op, "values": values})
}

fn in_segment(key: &str) -> Value {
    json!({"op": "in_segment", "values": [key]})
}

fn germans() -> Value {
    clause("country", "in", json!(["DE"]))
}

fn serve(percent: f64) -> Value {
    let on = (percent * 100.0).round() as u32;
    match on {
        0 => json!({"variant": "off"}),
        10_000 => json!({"variant": "on"}),
        _ => {
            json!({"rollout": {"weights": [{"variant": "on", "weight": on}, {"variant": "off", "weight": 10_000 - on}]}})
        }
    }
}

/// Each rule has its clauses and the percentage that gets `on`.
fn policy(rules: &[(&[Value], f64)], default: f64) -> Value {
    let rules = Vec::from_iter(
        rules
            .iter()
            .map(|(when, percent)| json!({"when": when, "serve": serve(*percent)})),
    );
    json!({"enabled": true, "rules": rules, "default": serve(default)})
}

fn with(mut value: Value, field: &str, content: Value) -> Value {
    value[field] = content;
    value
}

fn own(policy: Value) -> RequestedWrite {
    put(policy_id(HERE), policy)
}

fn segment(value: Value) -> RequestedWrite {
    put(ObjectId::segment(HERE.parse().unwrap(), "beta"), value)
}

fn other_flag(key: &str, policy: Value) -> Vec<RequestedWrite> {
    let flag =
        json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off"});
    vec![
        put(ObjectId::flag(key), flag),
        put(ObjectId::policy(HERE.parse().unwrap(), key), policy),
    ]
}

fn world(writes: Vec<RequestedWrite>) -> World {
    let mut world = World::new();
    world.has_test_subjects = false;
    if !writes.is_empty() {
        world.commit(writes).unwrap();
    }
    world
}

fn request(write: RequestedWrite) -> Request {
    Request::new(vec![write], Origin::new("test", None))
}

fn review(world: &World, write: RequestedWrite, work: u64) -> Movers {
    let editor = world.editor();
    editor.work_left.set(work);
    editor
        .summary(request(write), Extent::Effects)
        .unwrap()
        .movers
        .unwrap_or_default()
}

/// The titles and the groups. Each must begin as expected.
#[track_caller]
fn check(before: Vec<RequestedWrite>, write: RequestedWrite, expected: &[&str]) {
    let mut lines = Vec::new();
    for flag in review(&world(before), write, WORK_MAX).flags {
        lines.push(flag.title);
        lines.extend(
            flag.groups
                .into_iter()
                .map(|one| [one.change, one.share, one.was, one.now, one.example].join(" | ")),
        );
    }
    let begin_alike = lines
        .iter()
        .zip(expected)
        .all(|(line, start)| line.starts_with(start));
    assert!(begin_alike && lines.len() == expected.len(), "{lines:#?}");
}

#[test]
fn losses_come_first_and_a_dropped_condition_shows_in_the_example() {
    let paid = [
        clause("country", "in", json!(["DE", "CH"])),
        clause("plan", "in", json!(["pro"])),
    ];
    let free = [clause("country", "in", json!(["AT", "DE"]))];
    check(
        vec![own(policy(&[(&paid, 100.0)], 0.0))],
        own(policy(&[(&free, 100.0)], 0.0)),
        &[
            "f in staging",
            "lose it | all | country is DE or CH and plan is pro | default | country=CH plan=pro",
            "gain it | all | default | country is AT or DE | country=DE, no plan",
        ],
    );
}

#[test]
fn a_share_is_exact_and_of_its_group() {
    let mut salted = policy(&[(&[germans()], 50.0)], 25.0);
    salted["rules"][0]["serve"]["rollout"]["salt"] = "other".into();
    check(
        vec![own(policy(&[], 25.0))],
        own(salted),
        &[
            "f in staging",
            "lose it | 12.5% (50% of those here who have it) | default | country is DE | country=DE",
            "gain it | 37.5% | default | country is DE | country=DE",
        ],
    );
}

#[test]
fn one_bucket_in_ten_thousand_is_found() {
    let [before, after] = [1.0, 1.01].map(|percent| own(policy(&[(&[germans()], percent)], 0.0)));
    check(vec![before], after, &["f in staging", "gain it | 0.01% |"]);
}

fn by_org(percent: f64) -> Value {
    let mut policy = policy(&[], percent);
    policy["default"]["rollout"]["bucket_by"] = "org".into();
    policy
}

#[test]
fn subjects_get_the_attribute_that_is_bucketed_or_are_named_for_lacking_it() {
    check(
        vec![own(policy(&[], 100.0))],
        own(by_org(90.0)),
        &[
            "f in staging",
            "lose it | all | default | default, without org |",
            "lose it | 10% | default | default |",
        ],
    );
}

#[test]
fn each_operator_gets_a_value_between_its_two_versions() {
    for (attribute, op, old, new, example) in [
        ("a", "gt", json!([5]), json!([4]), "a=5"),
        ("a", "lt", json!([0.5]), json!([0.6]), "a=0.5"),
        (
            "a",
            "semver_gt",
            json!(["2.0.1"]),
            json!(["2.0.0"]),
            "a=2.0.1",
        ),
        (
            "a",
            "ends_with",
            json!(["@x.test"]),
            json!([".test"]),
            "a=user-1.test",
        ),
        (
            "a",
            "matches",
            json!(["^x$"]),
            json!([r"^(x|qa-\d{2})$"]),
            "a=qa-00",
        ),
        (
            "a",
            "in_cidr",
            json!(["10.0.0.0/24"]),
            json!(["10.0.0.0/16"]),
            "a=10.0.",
        ),
        (
            "$now",
            "after",
            json!(["2031-06-01T00:00:00Z"]),
            json!(["2031-01-01T00:00:00Z"]),
            "$now=2031",
        ),
        (
            "a",
            "in",
            Value::from_iter(0..900),
            Value::from_iter(0..901),
            "a=900",
        ),
    ] {
        let [before, after] =
            [old, new].map(|values| own(policy(&[(&[clause(attribute, op, values)], 100.0)], 0.0)));
        let movers = review(&world(vec![before]), after, WORK_MAX);
        assert!(
            matches!(&movers.flags[0].groups[..], [one] if one.direction == "gain" && one.example.starts_with(example)),
            "{movers:?}"
        );
    }
}

#[test]
fn keys_that_enter_or_leave_a_large_segment_are_counted() {
    let members = |range: std::ops::Range<u32>| {
        segment(json!({"included": Vec::from_iter(range.map(|n| format!("c{n}")))}))
    };
    check(
        vec![
            members(0..5_000),
            own(policy(&[(&[in_segment("beta")], 100.0)], 0.0)),
        ],
        members(1..5_003),
        &[
            "f in staging",
            "lose it | 1 subject | the subject is in the segment beta | default | key=c0",
            "gain it | 3 subjects | default | the subject is in the segment beta | key=c500",
        ],
    );
}

#[test]
fn a_member_with_a_common_key_does_not_stand_for_everyone() {
    check(
        vec![
            segment(json!({"included": ["user-1"]})),
            own(policy(&[(&[in_segment("beta")], 100.0)], 0.0)),
        ],
        segment(json!({"included": ["user-2"]})),
        &[
            "f in staging",
            "lose it | 1 subject | the subject is in the segment beta | default | key=user-1",
            "gain it | 1 subject | default | the subject is in the segment beta | key=user-2",
        ],
    );
}

#[test]
fn a_percentage_in_a_segment_is_sampled() {
    let share =
        |share| segment(json!({"rules": [{"when": [], "rollout": {"share": share, "of": 100}}]}));
    check(
        vec![
            share(10),
            own(policy(&[(&[in_segment("beta"), germans()], 100.0)], 0.0)),
        ],
        share(25),
        &["f in staging", "gain it | about 1"],
    );
}

fn dependent() -> Vec<RequestedWrite> {
    other_flag(
        "g",
        with(
            policy(&[], 100.0),
            "prerequisites",
            json!([{"flag": FLAG, "variants": ["on"]}]),
        ),
    )
}

#[test]
fn a_dependent_flag_is_reviewed() {
    check(
        [
            vec![own(policy(&[(&[germans()], 100.0)], 0.0))],
            dependent(),
        ]
        .concat(),
        own(policy(&[], 0.0)),
        &[
            "f in staging",
            "lose it",
            "g in staging",
            "lose it | all | default | prerequisite f not met | country=DE",
        ],
    );
}

#[test]
fn a_flag_that_is_off_is_compared_as_if_on() {
    let off = |percent| {
        own(with(
            policy(&[(&[germans()], percent)], 0.0),
            "enabled",
            false.into(),
        ))
    };
    check(
        [vec![off(100.0)], dependent()].concat(),
        off(0.0),
        &[
            "f in staging, once it is enabled",
            "lose it | all | country is DE | country is DE",
            "g in staging, once f is enabled",
            "lose it",
        ],
    );
}

#[test]
fn the_unchosen_default_of_an_early_disable_is_no_loss() {
    let disable = super::world::write(
        policy_id(HERE),
        pennon_raft_store::plan::Operation::Enable(false),
    );
    let first = with(
        policy(&[(&[germans()], 100.0)], 0.0),
        "enabled",
        false.into(),
    );
    check(
        vec![disable],
        own(first),
        &[
            "f in staging, once it is enabled",
            "gain it | all | flag off | country is DE",
        ],
    );
}

#[test]
fn without_a_mover_no_change_is_found() {
    check(
        vec![own(policy(&[], 100.0))],
        own(policy(&[(&[germans()], 100.0)], 100.0)),
        &["f in staging: no change found"],
    );
}

#[test]
fn a_review_is_repeatable_and_says_what_its_budget_left_out() {
    let mut writes = vec![segment(json!({}))];
    writes.extend((0..30).flat_map(|n| {
        other_flag(
            &format!("g{n}"),
            policy(&[(&[in_segment("beta")], 100.0)], 0.0),
        )
    }));
    let world = world(writes);
    let review = |work| {
        review(
            &world,
            segment(json!({"rules": [{"when": [germans()]}]})),
            work,
        )
    };
    let whole = review(WORK_MAX);
    let named = |all: &Movers| all.flags.len() + all.flags[0].same_in.as_ref().map_or(0, Vec::len);
    assert_eq!(
        (whole.flags.len(), named(&whole), whole.notes.len()),
        (1, 30, 0)
    );
    assert_eq!(json!(whole), json!(review(WORK_MAX)));
    let short = review(30_000);
    assert_eq!(
        short.notes[0],
        format!(
            "not examined, because the change is too large: {} flags",
            30 - named(&short)
        )
    );
    assert!(short.notes[1].starts_with("examined with fewer test subjects"));
}

#[test]
fn a_gate_learns_the_share_that_moves_whatever_the_attributes() {
    let others = [with(germans(), "negate", true.into())];
    let staff = |default| policy(&[(&[clause("level", "gte", json!([3]))], 100.0)], default);
    for (before, after, expected) in [
        (Some(policy(&[], 1.0)), policy(&[], 6.0), 5.0),
        (Some(policy(&[], 0.0)), by_org(90.0), 90.0),
        (Some(staff(0.0)), staff(100.0), 100.0),
        (Some(policy(&[], 0.0)), staff(0.0), 0.0),
        (
            Some(policy(&[(&[germans()], 0.0)], 100.0)),
            policy(&[(&others, 100.0)], 0.0),
            0.0,
        ),
        (None, staff(0.0), 0.0),
        (None, policy(&[], 20.0), 20.0),
    ] {
        let world = world(Vec::from_iter(before.map(own)));
        let (plans, _) = world.editor().live(request(own(after.clone()))).unwrap();
        assert_eq!(
            plans[0].flags[0].general.unwrap().percent,
            expected,
            "{after}"
        );
    }
}

#[test]
fn keys_that_move_only_with_some_attributes_are_an_upper_bound() {
    let beta = json!({"included": ["ada"], "rules": [{"when": [germans()]}]});
    let excluding = with(
        with(beta.clone(), "included", json!([])),
        "excluded",
        json!(["ada", "bob", "eve"]),
    );
    check(
        vec![
            segment(beta),
            own(policy(&[(&[in_segment("beta")], 100.0)], 0.0)),
        ],
        segment(excluding),
        &["f in staging", "lose it | up to 3 subjects"],
    );
}

fn definition(key: &str, field: &str, content: Value) -> RequestedWrite {
    let flag = json!({"type": "boolean", "variants": {"on": true, "off": false}, "off_variant": "off", "server_only": false});
    put(ObjectId::flag(key), with(flag, field, content))
}

fn shop(tag: &str) -> RequestedWrite {
    put(ObjectId::application("shop"), json!({"tags": [tag]}))
}

/// The application `shop` has the tag `web`.
fn tagged(tag: &str) -> Vec<RequestedWrite> {
    vec![
        definition(FLAG, "tags", json!([tag])),
        own(policy(&[], 100.0)),
        shop("web"),
    ]
}

#[test]
fn an_application_loses_a_flag_with_its_tag() {
    let hidden = "hidden from application shop | all | what the flag serves | default in code";
    for write in [definition(FLAG, "tags", json!([])), shop("other")] {
        check(tagged("web"), write, &["f in staging", hidden]);
    }
}

#[test]
fn an_application_gains_a_flag_with_its_tag() {
    let shown = "shown to application shop | all | default in code | what the flag serves";
    for write in [definition(FLAG, "tags", json!(["web"])), shop("other")] {
        check(tagged("other"), write, &["f in staging", shown]);
    }
}

#[test]
fn the_flags_of_an_application_share_one_entry() {
    let mut before = other_flag("g", policy(&[], 100.0));
    before[0] = definition("g", "tags", json!(["web"]));
    before.push(put(policy_id("production"), policy(&[], 0.0)));
    before.extend(tagged("web"));
    check(
        before,
        shop("other"),
        &[
            "2 flags in production, staging",
            "hidden from application shop",
        ],
    );
}

#[test]
fn a_tag_of_no_application_moves_nobody() {
    check(
        tagged("web"),
        definition(FLAG, "tags", json!(["web", "more"])),
        &[],
    );
}

#[test]
fn a_deleted_application_loses_its_flags() {
    let mut delete = shop("web");
    delete.operation = Operation::Delete;
    check(
        tagged("web"),
        delete,
        &[
            "f in staging",
            "hidden from application shop | all | what the flag serves | default in code",
        ],
    );
}

#[test]
fn an_untagged_prerequisite_stays_in_snapshots() {
    let dependent = with(
        policy(&[], 100.0),
        "prerequisites",
        json!([{"flag": FLAG, "variants": ["on"]}]),
    );
    let mut before = other_flag("g", dependent);
    before[0] = definition("g", "tags", json!(["web"]));
    before.extend(tagged("web"));
    let movers = review(
        &world(before),
        definition(FLAG, "tags", json!([])),
        WORK_MAX,
    );
    assert_eq!(
        movers.flags[0].groups[0].change,
        "hidden from web pages and OFREP callers of application shop"
    );
}

#[test]
fn browsers_lose_a_flag_that_becomes_server_only() {
    check(
        vec![own(policy(&[], 100.0))],
        definition(FLAG, "server_only", json!(true)),
        &["f in staging", "hidden from browsers | all"],
    );
}
