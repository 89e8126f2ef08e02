//! The catalogue of decisions (`testdata/decisions/`): the answers of an evaluator in another
//! language, worked out from the specification. Compiled evaluation gives them all, and so does the
//! slow one that other tests trust (I7).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a helper of tests fails like a test"
)]

use crate::common;
use crate::slow;

use std::fs;
use std::path::Path;

use common::World;
use pennon_evaluator::{
    DEPTH_MAX, EvaluationState, Extended, Subject, check_graph, experiment_clashes,
};
use serde_json::{Map, Value};
use slow::{Seen, Slow};

const FORMAT_2: &str = "format-2";

/// A file of the catalogue.
pub(crate) struct Theme {
    pub(crate) name: String,
    pub(crate) world: World,
    decisions: Vec<Value>,
}

pub(crate) fn themes() -> Vec<Theme> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/decisions");
    let files = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|ext| ext == "json"));
    files
        .map(|path| theme(&fs::read_to_string(path).unwrap()))
        .collect()
}

fn theme(text: &str) -> Theme {
    let theme: Value = serde_json::from_str(text).unwrap();
    let mut world = World::default();
    for (key, place) in theme["flags"].as_object().unwrap() {
        let (config, policy) = (place["config"].clone(), place["policy"].clone());
        world = world.with_flag(key, changed_at(place), config, policy);
    }
    for (key, place) in theme["segments"].as_object().unwrap() {
        world = world.with_segment(key, changed_at(place), place["policy"].clone());
    }
    Theme {
        name: theme["theme"].as_str().unwrap().to_owned(),
        world,
        decisions: theme["decisions"].as_array().unwrap().clone(),
    }
}

fn changed_at(place: &Value) -> u64 {
    place["changed_at"].as_u64().unwrap()
}

/// Flag, subject key, attributes, answer and exposure of a decision.
fn parts(decision: &Value) -> (&str, &str, &Map<String, Value>, &Value, bool) {
    let subject = &decision["subject"];
    (
        decision["flag"].as_str().unwrap(),
        subject["key"].as_str().unwrap(),
        subject["attributes"].as_object().unwrap(),
        &decision["answer"],
        decision["exposure_due"].as_bool().unwrap(),
    )
}

#[test]
fn compiled_evaluation_gives_every_answer() {
    let mut count = 0;
    for theme in themes() {
        let snapshot = theme.world.load();
        for decision in &theme.decisions {
            let (flag, key, attributes, answer, exposure_due) = parts(decision);
            let subject = Subject::from_json(key, attributes).unwrap();
            let found = snapshot.evaluate(flag, &subject);
            let json = found.to_json(flag);
            assert_eq!(&json, answer, "{}: {decision}", theme.name); // I7
            assert!(fields(&json).eq(fields(answer)), "{}: {json}", theme.name);
            assert_eq!(
                found.exposure_due, exposure_due,
                "{}: {decision}",
                theme.name
            );
            count += 1;
        }
    }
    assert_eq!(count, 1_341, "a theme or a decision is gone");
}

fn fields(answer: &Value) -> impl Iterator<Item = &String> {
    answer.as_object().unwrap().keys()
}

#[test]
fn the_slow_evaluator_gives_every_answer() {
    // It implements format 1 only.
    for theme in themes().iter().filter(|theme| theme.name != FORMAT_2) {
        let seen = Seen::default();
        let slow = Slow::new(&theme.world, &seen);
        for decision in &theme.decisions {
            let (flag, key, attributes, answer, exposure_due) = parts(decision);
            let found = slow.evaluate(flag, key, attributes);
            assert_eq!(&found.json, answer, "{}: {decision}", theme.name);
            assert_eq!(
                found.exposure_due, exposure_due,
                "{}: {decision}",
                theme.name
            );
        }
    }
}

/// What a cluster would refuse is no example: experiments that clash, circles, chains too long.
#[test]
fn every_theme_could_be_written() {
    for theme in themes() {
        let states: Vec<_> = theme
            .world
            .states()
            .unwrap()
            .into_iter()
            .map(|state| state.base)
            .collect();
        let flags = states.iter().filter_map(|state| match state {
            EvaluationState::Flag(flag) => Some(flag),
            EvaluationState::Segment(_) => None,
        });
        let flags: Vec<_> = flags.collect();
        for (n, flag) in flags.iter().enumerate() {
            for other in &flags[..n] {
                let clashes = experiment_clashes(flag, Some(other));
                assert!(clashes.is_empty(), "{}: {clashes:?}", theme.name);
            }
        }
        for state in &states {
            let uses = |key: &_| {
                let found = states.iter().find(|state| state.state_key() == *key);
                found.map_or_else(Vec::new, EvaluationState::uses)
            };
            check_graph(&state.state_key(), &uses, DEPTH_MAX).unwrap();
        }
    }
}

#[test]
fn states_have_the_lowest_format_and_frozen_bytes() {
    for theme in themes() {
        let states = theme.world.states().unwrap();
        let bytes: Vec<_> = states.iter().map(|state| state.encode()).collect();
        if theme.name != FORMAT_2 {
            assert!(bytes.iter().all(|state| state[0] == 1), "{}", theme.name);
            continue;
        }
        assert_eq!(crc32fast::hash(&bytes.concat()), 1_073_954_848);
        for (state, bytes) in states.iter().zip(bytes) {
            assert_eq!(&Extended::decode(&bytes).unwrap(), state);
            assert!((0..bytes.len()).all(|len| Extended::decode(&bytes[..len]).is_err()));
        }
    }
}

#[test]
fn explanations_agree_and_options_do_not_allocate() {
    let theme = themes()
        .into_iter()
        .find(|theme| theme.name == FORMAT_2)
        .unwrap();
    let snapshot = theme.world.load();
    for decision in &theme.decisions {
        let (flag, key, attributes, answer, _) = parts(decision);
        let subject = Subject::from_json(key, attributes).unwrap();
        let counted = allocation_counter::measure(|| {
            std::hint::black_box(snapshot.decide(flag, &subject));
        });
        assert_eq!(counted.count_total, 0, "{decision}");
        assert_eq!(
            &snapshot.explain(flag, &subject).evaluation.to_json(flag),
            answer
        );
    }
}
