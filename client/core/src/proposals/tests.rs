//! `conformance/proposals.json`.

use pennon_evaluator::{AgeBound, EnvironmentKey};
use serde_json::{Value, json};

use super::*;
use crate::evaluation::{Page, StalePolicy, Terms};
use crate::exposures::{Exposures, Recorder};
use crate::platform::clock::Clock;
use crate::snapshot::held::ClientSnapshot;
use crate::snapshot::readable::{Answer, answer};

#[derive(Debug)]
struct Stopped;

impl Clock for Stopped {
    fn now(&self) -> Duration {
        Duration::ZERO
    }
}

/// This client builds its own pattern tables.
fn without_tables(json: Value) -> Value {
    match json {
        Value::Array(items) => items.into_iter().map(without_tables).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(name, _)| name != "automata")
            .map(|(name, one)| (name, without_tables(one)))
            .collect(),
        other => other,
    }
}

fn kit() -> Value {
    without_tables(
        serde_json::from_str(include_str!("../../../conformance/proposals.json")).unwrap(),
    )
}

fn read(body: &Value) -> Answer {
    let environment = EnvironmentKey::deserialize(&body["environment"]).unwrap();
    answer(body.to_string().as_bytes(), &environment).unwrap()
}

fn message(mut json: Value, snapshot: &Value) -> ProposalMessage {
    let delta = json!({
        "intent": "changes", "environment": snapshot["environment"], "from": 1, "to": 2,
        "digest": snapshot["digest"], "upserts": json["upserts"], "removals": [],
    });
    let Answer::Changes(delta) = read(&delta) else {
        panic!()
    };
    json["upserts"] = delta
        .upserts
        .iter()
        .map(|state| json!(state.bytes()))
        .collect();
    serde_json::from_value(json).unwrap()
}

#[test]
fn reads_are_sampled_as_in_the_kit() {
    for case in kit()["sampling"].as_array().unwrap() {
        assert_eq!(
            sample_weight(case["read"].as_u64().unwrap()).unwrap_or(0),
            case["weight"],
            "{case}"
        );
    }
}

#[test]
fn a_small_sample_stands_for_a_whole_burst_of_alternating_subjects() {
    let sample =
        Vec::from_iter((0..1 << 20).filter_map(|number| Some((number, sample_weight(number)?))));
    assert_eq!(sample.len(), 1_024 + 10 * 512);
    assert_eq!(
        sample.iter().map(|(_, weight)| weight).sum::<u64>(),
        1 << 20
    );
    let odd: u64 = sample
        .iter()
        .map(|(number, weight)| number % 2 * weight)
        .sum();
    assert!(odd.abs_diff(1 << 19) < 1 << 14, "{odd}");
}

#[test]
fn proposals_are_counted_as_in_the_kit_and_never_served() {
    let kit = kit();
    let Answer::Full(config) = read(&kit["snapshot"]) else {
        panic!()
    };
    let proof = AgeBound::new(Duration::ZERO, Duration::ZERO, Duration::ZERO);
    let held = ClientSnapshot::new(
        Snapshot::load(&config).unwrap(),
        "c".into(),
        proof,
        LEASE_MAX,
        None,
    );
    for case in kit["cases"].as_array().unwrap() {
        let (exposures, queue) = Recorder::new(Exposures::default(), Arc::new(Stopped));
        let terms = Terms {
            clock: &Stopped,
            policy: StalePolicy::ServeLastGood,
            exposures: &exposures,
        };
        let page = Page::new(Some(&held), terms);
        let proposals = &exposures.counts().proposals;
        let mut now = Duration::ZERO;
        for step in case["steps"].as_array().unwrap() {
            let attributes = step["attributes"].as_object().cloned().unwrap_or_default();
            let subject =
                Subject::from_json(step["key"].as_str().unwrap_or_default(), &attributes).unwrap();
            if let Some(json) = step.get("proposal") {
                proposals
                    .receive(message(json.clone(), &kit["snapshot"]), &held.snapshot, now)
                    .unwrap();
                while proposals.load_next().unwrap() {}
            } else if let Some(ms) = step["wait_ms"].as_u64() {
                now += Duration::from_millis(ms);
                proposals.expire(now);
            } else if let Some(flag) = step["read"].as_str() {
                for _ in 0..step["times"].as_u64().unwrap_or(1) {
                    let found = page.evaluate(flag, &subject);
                    assert_eq!(
                        found.value().and(found.variant()),
                        step["served"].as_str(),
                        "{step}"
                    );
                }
            } else {
                page.all_flags(&subject).for_each(drop);
            }
        }
        let [counted, expected] = [proposals.take(), Vec::deserialize(&case["counts"]).unwrap()]
            .map(|all| {
                BTreeMap::from_iter(
                    all.into_iter()
                        .map(|one| ((one.id, one.observation), one.count)),
                )
            });
        assert_eq!(counted, expected, "{}", case["why"]);
        assert!(queue.is_empty(), "{}", case["why"]);
    }
}

#[test]
fn a_proposal_is_loaded_one_state_at_a_time_and_counts_only_when_whole() {
    let Answer::Full(config) = read(&kit()["snapshot"]) else {
        panic!()
    };
    let mut message = ProposalMessage::default();
    message.lease_ms = 1;
    message.flags = vec!["ui".into()];
    message.upserts = config
        .states()
        .iter()
        .map(|state| state.bytes().clone())
        .collect();
    let proposals = Proposals::default();
    proposals
        .receive(message, &Snapshot::load(&config).unwrap(), Duration::ZERO)
        .unwrap();
    let counts = || {
        proposals.observe(Some("ui"), &Subject::new("ada"), None, &|| None);
        !proposals.take().is_empty()
    };
    for _ in config.states() {
        assert!(!counts());
        assert_eq!(proposals.load_next(), Ok(true));
    }
    assert!(counts());
}
