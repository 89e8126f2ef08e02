//! Experiments with breakdowns: patches of their states.

use pennon_evaluator::{StateKey, StateKind};
use serde_json::{Value, json};

use crate::support::{Cluster, e, flag, policy, put, segment, tagged};

/// A policy with an experiment for the members of segment `s`.
fn experiment(breakdowns: Option<&str>, algorithm: &str) -> Value {
    let mut experiment = json!({"key": "x"});
    if let Some(name) = breakdowns {
        experiment["breakdowns"] = json!([name]);
    }
    let weights = json!([{"variant": "off", "weight": 1}, {"variant": "on", "weight": 1}]);
    let rollout = json!({"algorithm": algorithm, "weights": weights, "experiment": experiment});
    let when = json!([{"op": "in_segment", "values": ["s"]}]);
    let rules = json!([{"when": when, "serve": {"rollout": rollout}}]);
    json!({"enabled": true, "rules": rules, "default": {"variant": "off"}})
}

/// Flag `f` is a prerequisite of `g`, and segment `s` has everyone.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_flag();
    let dependent = r#"{"enabled":true,"prerequisites":[{"flag":"f","variants":["on"]}],"default":{"variant":"on"}}"#;
    cluster.written(vec![
        put(segment("s"), r#"{"rules":[{"when":[]}]}"#),
        put(flag("g"), &tagged(&[])),
        put(policy("g"), dependent),
    ]);
    cluster
}

#[test]
fn patches_lead_to_and_from_a_state_with_breakdowns() {
    let mut cluster = cluster();
    let key = StateKey::new(StateKind::Flag, "f").unwrap();
    let subjects = Vec::from_iter((0..5_000).map(|n| format!("user-{n}")));
    let has_patch = [None, None, Some("os"), None, None].map(|breakdowns| {
        let before = cluster.machine.version();
        let mut large = experiment(breakdowns, "murmur3-v1");
        large["targets"] = json!([{"variant": "on", "subjects": subjects}]);
        large["rules"][0]["id"] = json!(format!("after-{before}"));
        cluster.written(vec![put(policy("f"), &large.to_string())]);
        let here = cluster.machine.compiled(&e()).unwrap();
        here.patch_since(&key, before).is_some()
    });
    assert_eq!(has_patch[1..], [true; 4]);
}
