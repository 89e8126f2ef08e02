//! A disable for some subjects gives them what a full disable would, and moves nobody else.

use pennon_evaluator::{Reason, Snapshot, StateKey, Subject};
use pennon_raft_store::command::{Expected, Kind, Refusal};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::machine::SnapshotRecord;
use pennon_raft_store::plan::{Operation, RequestedWrite, compile_one};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::support::{Cluster, delete, e, env, flag, policy, put, switch};

const FLAGS: [&str; 3] = ["a", "b", "c"];
const VARIANTS: [&str; 3] = ["off", "x", "y"];

fn raised() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.machine.load(SnapshotRecord::Level(FEATURE_LEVEL));
    cluster.written(vec![put(env("e"), "{}")]);
    let definition =
        json!({"type": "number", "variants": {"off": 0, "x": 1, "y": 2}, "off_variant": "off"});
    for key in FLAGS {
        cluster.written(vec![put(flag(key), &definition.to_string())]);
    }
    cluster
}

fn disable_for(key: &str, clause: Value) -> RequestedWrite {
    let object = policy(key).sibling(Kind::PartialKillSwitch);
    let operation = Operation::DisableFor(vec![clause].into());
    RequestedWrite::new(object, operation, Expected::Any)
}

fn on_platform(name: &str) -> Value {
    json!({"attribute": "platform", "op": "in", "values": [name], "ignore_case": true})
}

/// A policy of the flag at this index, which may depend on those before it.
fn random_policy(random: &mut StdRng, index: usize) -> String {
    let variant = |random: &mut StdRng| *VARIANTS.choose(random).unwrap();
    let mut prerequisites = Vec::new();
    for needed in &FLAGS[..index] {
        if random.random_bool(0.6) {
            let variants = [variant(random), variant(random)];
            let negate = random.random_bool(0.3);
            prerequisites.push(json!({"flag": needed, "variants": variants, "negate": negate}));
        }
    }
    let mut targets = Vec::new();
    for key in ["u0", "u1"] {
        if random.random_bool(0.5) {
            targets.push(json!({"variant": variant(random), "subjects": [key]}));
        }
    }
    let weights = VARIANTS.map(|name| json!({"variant": name, "weight": 1}));
    let split = json!({"rollout": {"weights": weights}});
    let by_team = json!({"rollout": {"weights": weights, "bucket_by": "team"}});
    let in_de = json!([{"attribute": "country", "op": "in", "values": ["DE"]}]);
    let serves = [json!({"variant": variant(random)}), split, by_team];
    let mut written = json!({
        "enabled": random.random_bool(0.9),
        "prerequisites": prerequisites,
        "targets": targets,
        "rules": [{"when": in_de, "serve": serves.choose(random)}],
        "default": serves.choose(random),
    });
    if random.random_bool(0.3) {
        written["off_variant"] = variant(random).into();
    }
    written.to_string()
}

fn snapshot(cluster: &Cluster) -> Snapshot {
    Snapshot::load(&cluster.machine.config_snapshot(&e()).unwrap()).unwrap()
}

fn subjects(platform: Option<&str>) -> impl Iterator<Item = Subject> {
    (0..12).map(move |number| {
        let subject = Subject::new(format!("u{number}"));
        let subject = subject.with("country", ["DE", "FR"][number % 2]);
        match platform {
            Some(platform) => subject.with("platform", platform),
            None => subject,
        }
    })
}

/// The value of each flag.
fn served(snapshot: &Snapshot, subject: &Subject) -> [Value; 3] {
    FLAGS.map(|key| snapshot.evaluate(key, subject).value.unwrap().to_json())
}

/// What the self-check of each node does (I4).
fn assert_states_follow_source(cluster: &Cluster) {
    let compiled = cluster.machine.compiled(&e()).unwrap();
    for key in FLAGS {
        let key = StateKey::flag(&key.parse().unwrap());
        let bytes = compiled.state(&key).unwrap().encoded.bytes();
        let stored = pennon_evaluator::Extended::decode(bytes).unwrap();
        let again = compile_one(&cluster.machine, &e(), &key, stored.base.changed_at());
        let again = again.unwrap().unwrap().with_explicit_fallbacks();
        assert_eq!(again.encode(), *bytes, "{key}");
    }
}

#[test]
fn its_subjects_get_what_a_full_disable_gives_and_the_others_what_they_had() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let [mut untouched, mut partly_off] = [raised(), raised()];
        let mut edit = |index: usize, clusters: [&mut Cluster; 2]| {
            let text = random_policy(&mut random, index);
            for cluster in clusters {
                cluster.written(vec![put(policy(FLAGS[index]), &text)]);
            }
        };
        for index in 0..FLAGS.len() {
            edit(index, [&mut untouched, &mut partly_off]);
        }
        let key = FLAGS[seed as usize % 2];
        partly_off.written(vec![disable_for(key, on_platform("ios"))]);
        partly_off.written(vec![disable_for(key, on_platform("tv"))]);
        let stored = |cluster: &Cluster| -> Value {
            serde_json::from_str(&cluster.machine.object(&policy(key)).unwrap().value).unwrap()
        };
        let off_then = stored(&untouched).get("off_variant").cloned();
        // Later edits of the flag and of its dependents leave it, and its value.
        for index in [2, 1, 0, 2] {
            let mut off = Cluster::new();
            off.machine = untouched.machine.clone();
            off.log = untouched.log.clone();
            let mut disabled = stored(&untouched);
            disabled["enabled"] = false.into();
            disabled["off_variant"] = off_then.clone().unwrap_or("off".into());
            off.written(vec![put(policy(key), &disabled.to_string())]);
            let [before, full, partial] = [&untouched, &off, &partly_off].map(snapshot);
            for subject in subjects(Some("iOS")).chain(subjects(Some("tv"))) {
                // Clients look at the switch and the prerequisites first, and such a subject has the off variant anyway.
                let expected = match before.evaluate(key, &subject).reason {
                    Reason::Disabled | Reason::PrerequisiteFailed => served(&before, &subject),
                    _ => served(&full, &subject),
                };
                assert_eq!(served(&partial, &subject), expected, "{seed}");
            }
            for subject in subjects(Some("android")).chain(subjects(None)) {
                let expected = served(&before, &subject);
                assert_eq!(served(&partial, &subject), expected, "{seed}");
            }
            assert_states_follow_source(&partly_off);
            edit(index, [&mut untouched, &mut partly_off]);
        }
        partly_off.written(vec![delete(policy(key).sibling(Kind::PartialKillSwitch))]);
        let [before, ended] = [&untouched, &partly_off].map(snapshot);
        for subject in subjects(Some("ios")) {
            assert_eq!(
                served(&ended, &subject),
                served(&before, &subject),
                "{seed}"
            );
        }
    }
}

#[test]
fn it_is_not_stored_below_its_feature_level() {
    let mut cluster = Cluster::with_flag();
    let refusal = cluster.refused(vec![disable_for("f", on_platform("ios"))]);
    assert!(matches!(refusal, Refusal::NotEnabled { .. }), "{refusal:?}");
}

#[test]
fn a_put_cannot_make_a_record_in_the_name_of_another() {
    let mut cluster = raised();
    cluster.written(vec![switch("a", true)]);
    let forged = json!({"1": {"when": [on_platform("ios")], "value": 0, "by": "ana", "at_ms": 1, "version": 1}});
    let object = policy("a").sibling(Kind::PartialKillSwitch);
    let version = cluster.written(vec![put(object, &forged.to_string())]);
    let stored = &cluster.machine.partial_kill_switches(&policy("a")).0["1"];
    assert_eq!((stored.by.as_str(), stored.version), ("t", version.get()));
}
