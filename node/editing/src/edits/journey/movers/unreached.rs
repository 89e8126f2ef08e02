//! What a review says of the subjects whom a rule or a target fails to reach.

use super::*;

fn pro() -> Value {
    clause("plan", "in", json!(["pro"]))
}

fn french() -> Value {
    clause("country", "in", json!(["FR"]))
}

fn targeting(policy: Value, keys: &[&str]) -> Value {
    with(
        policy,
        "targets",
        json!([{"variant": "on", "subjects": keys}]),
    )
}

/// The groups and commands, and whether the review warns.
#[track_caller]
fn check(before: Vec<RequestedWrite>, write: RequestedWrite, expected: &[&str], warns: bool) {
    let editor = world(before).editor();
    editor.work_left.set(WORK_MAX);
    let preview = json!(editor.summary(request(write), Extent::Effects).unwrap());
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut lines = Vec::new();
    for flag in items(&preview["movers"]["flags"]) {
        for rule in items(&flag["unreached"]) {
            for group in items(&rule["groups"]) {
                let cells = ["result", "share", "by", "example"];
                lines.push(cells.map(|name| group[name].as_str().unwrap()).join(" | "));
            }
            lines.extend(items(&rule["commands"]).iter().map(Value::to_string));
        }
    }
    let lines = Vec::from_iter(lines.iter().map(|line| line.trim_matches('"')));
    assert_eq!(lines, expected);
    let warnings = preview["warnings"].to_string();
    assert_eq!(warnings.contains("incomplete-exclusion"), warns);
}

const MOVE_UP: &str = "pennon rule move f 2 --to 1 --env staging";

#[test]
fn a_blocking_rule_names_those_who_keep_the_feature_by_an_earlier_rule() {
    for default in [0.0, 100.0] {
        check(
            vec![own(policy(&[(&[pro()], 100.0)], default))],
            own(policy(&[(&[pro()], 100.0), (&[french()], 0.0)], default)),
            &["keep it | all | plan is pro | country=FR plan=pro", MOVE_UP],
            true,
        );
    }
}

#[test]
fn a_flag_that_is_off_is_judged_as_if_it_were_on() {
    let off = |policy| own(with(policy, "enabled", false.into()));
    check(
        vec![off(policy(&[(&[pro()], 100.0)], 0.0))],
        off(policy(&[(&[pro()], 100.0), (&[french()], 0.0)], 0.0)),
        &["keep it | all | plan is pro | country=FR plan=pro", MOVE_UP],
        true,
    );
}

#[test]
fn a_blocking_rule_that_reaches_all_of_its_subjects_gets_no_warning() {
    let before = || vec![own(policy(&[(&[germans()], 100.0)], 100.0))];
    let after = policy(&[(&[germans()], 100.0), (&[french()], 0.0)], 100.0);
    check(before(), own(after), &[], false);
    let first = policy(&[(&[pro()], 0.0), (&[germans()], 100.0)], 100.0);
    check(before(), own(first), &[], false);
}

#[test]
fn an_edit_of_another_rule_does_not_repeat_the_warning() {
    let with_share = |percent| own(policy(&[(&[pro()], percent), (&[french()], 0.0)], 0.0));
    check(vec![with_share(10.0)], with_share(20.0), &[], false);
}

#[test]
fn a_rule_that_is_taken_to_zero_excludes_nobody() {
    let with_share = |percent| own(policy(&[(&[pro()], 100.0), (&[french()], percent)], 0.0));
    check(vec![with_share(80.0)], with_share(0.0), &[], false);
}

#[test]
fn a_blocked_country_does_not_advise_removing_targets_everywhere() {
    check(
        vec![own(targeting(policy(&[], 0.0), &["ada"]))],
        own(targeting(policy(&[(&[french()], 0.0)], 0.0), &["ada"])),
        &["keep it | up to 1 subject | individual target | key=ada country=FR"],
        true,
    );
}

#[test]
fn a_blocked_segment_names_its_targeted_members() {
    let members = segment(json!({"included": ["ada", "bob"]}));
    let blocked = policy(&[(&[in_segment("beta")], 0.0)], 0.0);
    check(
        vec![members, own(targeting(policy(&[], 0.0), &["ada", "eve"]))],
        own(targeting(blocked, &["ada", "eve"])),
        &[
            "keep it | 1 subject | individual target | key=ada",
            "pennon flag target f ada --remove --env staging",
        ],
        true,
    );
}

#[test]
fn a_new_member_of_a_blocked_segment_is_named_and_an_old_one_is_not() {
    let blocked = targeting(
        policy(&[(&[in_segment("beta")], 0.0)], 0.0),
        &["ada", "eve"],
    );
    let before = || vec![segment(json!({"included": ["ada"]})), own(blocked.clone())];
    check(
        before(),
        segment(json!({"included": ["ada", "eve"]})),
        &[
            "keep it | 1 subject | individual target | key=eve",
            "pennon flag target f eve --remove --env staging",
        ],
        true,
    );
    check(
        before(),
        segment(json!({"included": ["ada", "bob"]})),
        &[],
        false,
    );
}

#[test]
fn a_granting_rule_that_moves_nobody_names_what_comes_first() {
    let both = [french(), pro()];
    check(
        vec![own(policy(&[(&[french()], 0.0)], 0.0))],
        own(policy(&[(&[french()], 0.0), (&both, 100.0)], 0.0)),
        &[
            "do not get it | all | country is FR | country=FR plan=pro",
            MOVE_UP,
        ],
        false,
    );
}

#[test]
fn a_granting_rule_that_moves_some_is_not_examined() {
    check(
        vec![own(policy(&[(&[french()], 0.0)], 0.0))],
        own(policy(&[(&[french()], 0.0), (&[pro()], 100.0)], 0.0)),
        &[],
        false,
    );
}

#[test]
fn a_target_that_moves_nobody_names_what_decided_before() {
    check(
        vec![own(policy(&[], 100.0))],
        own(targeting(policy(&[], 100.0), &["ada"])),
        &["keep it | 1 subject | default | key=ada"],
        false,
    );
    let required = json!([{"flag": "parent", "variants": ["on"]}]);
    let child = with(policy(&[], 0.0), "prerequisites", required);
    let mut before = other_flag("parent", policy(&[], 0.0));
    before.push(own(child.clone()));
    check(
        before,
        own(targeting(child, &["ada"])),
        &["do not get it | 1 subject | prerequisite parent not met | key=ada"],
        false,
    );
}
