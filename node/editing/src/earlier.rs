//! An environment as it was at an earlier version, with the flag definitions and segments of that time.

use std::collections::BTreeMap;
use std::sync::Arc;

use pennon_evaluator::{EnvironmentKey, Setting, Version};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::KillSwitch;
use serde_json::Value;

use crate::stored::used_by;

/// A value with the version that wrote it.
pub type Versioned = (Version, Arc<str>);

/// Whether an object can decide what an environment serves. A flag does so while it has a policy there.
pub fn concerns(object: &ObjectId, environment: &EnvironmentKey) -> bool {
    match object.kind() {
        Kind::Flag | Kind::Application => true,
        Kind::Setting => object.key() == Setting::Limits.as_str(),
        Kind::Environment => object.key() == environment.as_str(),
        _ => object.environment() == Some(environment),
    }
}

/// Whether the undo of a period only names such an object, because writing it would change all environments.
pub fn is_only_named(object: &ObjectId) -> bool {
    matches!(object.kind(), Kind::Application | Kind::Setting)
}

/// One policy as it was.
#[derive(Clone, Debug)]
pub struct EarlierPolicy {
    pub value: Value,
    /// The version that wrote that value.
    pub written_at: Version,
    /// The record of the kill switch that it had.
    pub kill_switch: Option<Value>,
}

/// The difference between then and a current view.
#[derive(Clone, Debug)]
pub struct Earlier {
    pub environment: EnvironmentKey,
    pub version: Version,
    /// What the objects that [concern](concerns) it were, if they were written since. `None` did not exist.
    pub changed: BTreeMap<ObjectId, Option<Versioned>>,
    /// The objects that are [only named](is_only_named) and were written since, but whose earlier value is gone.
    pub trimmed: Vec<ObjectId>,
    /// Who turned off the policies that are still off, unless files did. Not every such write makes a record.
    pub disables: BTreeMap<ObjectId, KillSwitch>,
}

impl Earlier {
    /// An object as it was.
    pub fn get(&self, view: &Machine, object: &ObjectId) -> Option<Versioned> {
        match self.changed.get(object) {
            Some(then) => then.clone(),
            None => view
                .object(object)
                .map(|now| (now.version, now.value.clone())),
        }
    }

    /// All that the evaluation of a flag needed.
    pub fn needed_by(&self, view: &Machine, flag: &str) -> BTreeMap<ObjectId, Versioned> {
        let mut needed = BTreeMap::new();
        let mut unvisited = vec![
            ObjectId::environment_object(self.environment.shared()),
            ObjectId::flag(flag),
            ObjectId::policy(self.environment.clone(), flag),
        ];
        while let Some(object) = unvisited.pop() {
            if let Some(then) = self
                .get(view, &object)
                .filter(|_| !needed.contains_key(&object))
            {
                if object.kind() == Kind::Policy {
                    unvisited.push(object.sibling(Kind::Overlay));
                    unvisited.push(object.sibling(Kind::PartialKillSwitch));
                }
                if !matches!(object.kind(), Kind::Overlay | Kind::PartialKillSwitch) {
                    unvisited.extend(used_by(&object, &then.1));
                }
                needed.insert(object, then);
            }
        }
        needed
    }
}
