//! Which project an object belongs to, which flags depend on it, and who created each flag.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use pennon_evaluator::{EnvironmentKey, StateKey, StateKind};
use serde::{Deserialize, Serialize};

use super::Machine;
use crate::model::command::{Kind, ObjectId, Origin, Write};

/// Who added a flag to the cluster, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creation {
    /// The leader's time, in Unix milliseconds.
    pub at_ms: u64,
    /// The actor, as in the history.
    pub by: Arc<str>,
}

/// The project that the JSON text of a flag or a segment names.
pub fn project_in(text: &str) -> Option<String> {
    serde_json::from_str(crate::raw_fields(text)?.get("project")?).ok()?
}

impl Machine {
    /// The project of a stored flag or segment, or of the flag that a policy is for.
    pub fn project_of(&self, object: &ObjectId) -> Option<String> {
        match object.kind() {
            Kind::Flag | Kind::Segment => project_in(&self.object(object)?.value),
            Kind::Policy | Kind::Overlay | Kind::PartialKillSwitch => {
                self.project_of(&ObjectId::flag(object.key_arc()))
            }
            _ => None,
        }
    }

    /// The policies in an environment that depend on a flag, a policy or a segment, directly or not. Those that do so only
    /// after a pending change have its key.
    pub fn dependents_of(
        &self,
        environment: &EnvironmentKey,
        object: &ObjectId,
    ) -> BTreeMap<ObjectId, Option<Arc<str>>> {
        let of_state = |state: &StateKey| match state.kind() {
            StateKind::Flag => ObjectId::policy(environment.clone(), state.shared()),
            _ => ObjectId::segment(environment.clone(), state.shared()),
        };
        let used = match object.kind() {
            Kind::Flag => ObjectId::policy(environment.clone(), object.key_arc()),
            Kind::Policy | Kind::Segment => object.clone(),
            Kind::Overlay | Kind::PartialKillSwitch => object.sibling(Kind::Policy),
            _ => return BTreeMap::new(),
        };
        let mut users = BTreeMap::new();
        // Stored dependencies go to the front, so that all of them are found before any that is only pending.
        let mut unvisited = VecDeque::from([(used, None)]);
        while let Some((used, pending)) = unvisited.pop_front() {
            if users.contains_key(&used) {
                continue;
            }
            let kind = match used.kind() {
                Kind::Policy => StateKind::Flag,
                _ => StateKind::Segment,
            };
            if let Ok(state) = StateKey::new(kind, used.key()) {
                for user in self.users_of(environment, &state) {
                    unvisited.push_front((of_state(user), pending.clone()));
                }
            }
            let future = self.future_users_of(&used);
            unvisited.extend(future.map(|(user, key)| (user.clone(), Some(key.clone()))));
            users.insert(used, pending);
        }
        let is_start =
            |user: &ObjectId| object.kind() != Kind::Segment && user.key() == object.key();
        users.retain(|user, _| user.kind() == Kind::Policy && !is_start(user));
        users
    }

    /// The creation of a flag. It is unknown if the release that created the flag did not record it.
    pub fn creation(&self, flag: &str) -> Option<&Creation> {
        self.creations.get(flag)
    }

    /// Kept beside the definition, so that no write can forge it and values stay as they were written.
    pub(super) fn note_creation(&mut self, write: &Write, origin: &Origin, is_new: bool) {
        if write.value.is_none() {
            self.creations.remove(write.object.key());
        } else if is_new && self.rules().notes_creations {
            let creation = Creation {
                at_ms: self.time_ms,
                by: origin.actor.clone(),
            };
            self.creations.insert(write.object.key_arc(), creation);
        }
    }
}
