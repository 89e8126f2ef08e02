//! The audit and the undo of an environment see every object whose write can need its approval.

use pennon_evaluator::{EnvironmentKey, Setting};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::json;

use super::world::{ENVIRONMENTS, FLAG, World, policy_id, put};
use crate::earlier::concerns;

#[test]
fn whatever_reaches_an_environment_concerns_it() {
    let here = ENVIRONMENTS[0];
    let mut world = World::new();
    let policy = json!({"enabled": true, "default": {"variant": "on"}});
    let application = put(ObjectId::application(FLAG), json!({"tags": ["t"]}));
    world
        .commit(vec![put(policy_id(here), policy), application])
        .unwrap();
    let environment = EnvironmentKey::try_from(here).unwrap();
    let keys = [
        FLAG,
        here,
        Setting::Limits.as_str(),
        Setting::History.as_str(),
    ];
    let mut reaching = Vec::new();
    for (kind, key) in Kind::ALL
        .into_iter()
        .flat_map(|kind| keys.map(|key| (kind, key)))
    {
        let scope = kind.is_scoped().then(|| environment.clone());
        let Ok(object) = ObjectId::new(kind, scope, key) else {
            continue;
        };
        let reached = world
            .machine
            .reached_by(&object, Some(r#"{"attributes": 1}"#));
        if reached.contains(&environment) {
            assert!(concerns(&object, &environment), "{object}");
            reaching.push(kind);
        }
    }
    reaching.dedup();
    assert_eq!(reaching.len(), 8, "{reaching:?}");
}
