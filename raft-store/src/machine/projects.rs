//! Which project an object belongs to, and who created each flag.

use std::sync::Arc;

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
