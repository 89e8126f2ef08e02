//! The sentence with which a review begins.

use serde_json::{Value, json};

use super::{WORK_MAX, clause, germans, in_segment, own, policy, review, segment, with, world};

#[test]
fn an_edit_is_one_sentence_and_has_a_table_only_if_that_adds_something() {
    let (de, pro) = ([germans()], [clause("plan", "in", json!(["pro"]))]);
    let off = |policy: Value| with(policy, "enabled", json!(false));
    let weights = json!([{"variant": "on", "weight": 1}, {"variant": "off", "weight": 1}]);
    let half = json!({"rollout": {"weights": weights, "salt": "other"}});
    let by_team = |percent| {
        let mut policy = policy(&[], percent);
        policy["default"]["rollout"]["bucket_by"] = "team".into();
        policy
    };
    let salted = with(policy(&[], 0.0), "default", half);
    let acme = json!([{"variant": "off", "subjects": ["acme"]}]);
    let granted = json!([{"variant": "on", "subjects": ["acme"]}]);
    let wider = [clause("country", "in", json!(["DE", "CH"]))];
    for (before, after, sentence, needs_table) in [
        (
            policy(&[], 10.0),
            policy(&[], 50.0),
            "Goes from 10% to 50% of users. Nobody loses it.",
            false,
        ),
        (
            by_team(10.0),
            by_team(50.0),
            "Goes from 10% to 50% of users. Users are split by team. Nobody loses it.",
            false,
        ),
        (
            policy(&[], 50.0),
            policy(&[], 10.0),
            "Goes from 50% to 10% of users. Some users lose it.",
            false,
        ),
        (
            policy(&[], 10.0),
            salted,
            "Goes from 10% to 50% of users. Some users lose it.",
            true,
        ),
        (
            policy(&[(&pro, 100.0)], 10.0),
            policy(&[(&pro, 100.0)], 100.0),
            "Gives it to all users. Nobody loses it.",
            false,
        ),
        (
            policy(&[], 10.0),
            policy(&[(&pro, 100.0)], 20.0),
            "The default goes from 10% to 20%; 1 rule comes first. Nobody loses it.",
            true,
        ),
        (
            policy(&[(&pro, 10.0)], 0.0),
            policy(&[(&pro, 50.0)], 0.0),
            "Goes from 10% to 50% of users where plan is pro. Nobody loses it.",
            false,
        ),
        (
            policy(&[(&pro, 100.0)], 10.0),
            off(policy(&[(&pro, 100.0)], 10.0)),
            "Turns it off: everyone gets false.",
            false,
        ),
        (
            off(policy(&[], 25.0)),
            policy(&[], 25.0),
            "Turns it on. Goes from 0% to 25% of users. Nobody loses it.",
            false,
        ),
        (
            off(policy(&[], 10.0)),
            off(policy(&[], 25.0)),
            "Only once it is enabled: Goes from 10% to 25% of users. Nobody loses it.",
            false,
        ),
        (
            policy(&[], 0.0),
            policy(&[(&de, 100.0)], 0.0),
            "Gives it to users where country is DE. Nobody loses it.",
            false,
        ),
        (
            policy(&[(&wider, 100.0)], 0.0),
            policy(&[(&de, 100.0)], 0.0),
            "Takes it from some users where country is DE or CH.",
            true,
        ),
        // German pro users keep it.
        (
            policy(&[(&pro, 100.0), (&de, 50.0)], 0.0),
            policy(&[(&pro, 100.0), (&de, 0.0)], 0.0),
            "Where country is DE, it goes from 50% to 0%, unless another rule decides. Some users lose it.",
            false,
        ),
        // True, but only the test subjects say so.
        (
            policy(&[(&de, 100.0)], 0.0),
            policy(&[(&wider, 100.0)], 0.0),
            "Gives it to users where country is DE or CH. No loss was found.",
            true,
        ),
        (
            policy(&[], 100.0),
            with(policy(&[], 100.0), "targets", acme),
            "Takes it from acme.",
            true,
        ),
        (
            with(policy(&[(&pro, 100.0)], 0.0), "targets", granted.clone()),
            policy(&[(&pro, 100.0)], 0.0),
            "Takes it from acme (unless a rule decides otherwise).",
            true,
        ),
        (
            with(policy(&[(&de, 0.0)], 100.0), "targets", granted.clone()),
            policy(&[(&de, 0.0)], 100.0),
            "Takes it from acme (if a rule decides so).",
            true,
        ),
        (
            off(policy(&[], 100.0)),
            off(with(policy(&[], 100.0), "targets", granted)),
            "It stays off. No change was found: the users that it names keep what they have.",
            false,
        ),
        (
            policy(&[], 100.0),
            policy(&[(&de, 100.0)], 100.0),
            "No change was found.",
            false,
        ),
    ] {
        let movers = review(&world(vec![own(before)]), own(after), WORK_MAX);
        assert_eq!(movers.sentence.as_deref(), Some(sentence));
        assert_eq!(movers.flags[0].needs_table, Some(needs_table), "{sentence}");
        assert!(
            movers.flags[0]
                .groups
                .iter()
                .all(|one| !one.example.contains("anyone"))
        );
    }
}

#[test]
fn an_edit_of_a_segment_is_no_proof() {
    let members = |keys: Value| segment(json!({"included": keys}));
    let world = world(vec![
        members(json!(["a"])),
        own(policy(&[(&[in_segment("beta")], 100.0)], 0.0)),
    ]);
    let movers = review(&world, members(json!(["a", "b"])), WORK_MAX);
    let sentence = movers.sentence.unwrap();
    assert!(
        sentence.starts_with("Adds b to the segment beta. "),
        "{sentence}"
    );
    assert!(sentence.ends_with("No loss was found."));
}

#[test]
fn the_first_targeting_of_a_flag_says_what_happens_now_and_once_it_is_enabled() {
    let first = with(policy(&[], 25.0), "enabled", json!(false));
    let movers = review(&world(vec![]), own(first), WORK_MAX);
    assert_eq!(
        movers.sentence.unwrap(),
        "It is off, so everyone gets false, whatever the default in the code. \
         Only once it is enabled: Goes from 0% to 25% of users. No loss was found."
    );
}
