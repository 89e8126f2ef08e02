//! Who asked for a change, and why.

mod stored;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::RequestId;
use super::values::AlertFiring;
use crate::legacy::origin::has_applied_reason;

/// Who asked for a change, and why. The log and the history store it with each change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Who, as the node knows them.
    pub actor: Arc<str>,
    /// The caller's name for the request.
    pub request: Option<RequestId>,
    /// Why, in the caller's words.
    pub reason: Option<Arc<str>>,
    /// By whose approval the change was made.
    pub approval: Option<Approval>,
    /// Whether the change applies files from version control, if its sender said so. See [`Self::set_from_files`].
    pub from_files: Option<bool>,
    /// The name of the directory that `pennon sync` has applied.
    pub directory: Option<String>,
    /// Hashes of the parts in which the applied files have adopted a manual change.
    pub agreed: Option<Vec<u32>>,
    /// The version up to which its author has seen the kill switches. The change may lift those, and no others.
    pub base: Option<u64>,
    /// The alerts for which it disables flags. The planner refuses it if all of them have done so before.
    pub alerts: Option<Vec<AlertFiring>>,
    /// Of a restore from this cluster's own backup: the version of that backup.
    pub backup_version: Option<u64>,
    /// The [tagged fields](crate::tail) of another release, which this one stores again unchanged.
    pub unknown_fields: String,
}

/// By whose approval a change was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    /// The approver, named like an actor.
    pub by: String,
    /// Whether an admin overrode the requirement.
    pub is_override: bool,
}

impl Origin {
    /// An origin without a request id. The reason may contain any text, such as a response of Prometheus.
    pub fn new(actor: &str, reason: Option<&str>) -> Self {
        Self {
            actor: actor.into(),
            reason: reason.map(|reason| stored::without_separators(reason).into()),
            ..Self::default()
        }
    }

    /// Records whether the change applies files. `false` is stored only where the reason suggests otherwise.
    pub fn set_from_files(&mut self, from_files: bool) {
        if from_files || self.is_from_files() {
            self.from_files = Some(from_files);
        }
    }

    /// Whether the change applies files from version control.
    pub fn is_from_files(&self) -> bool {
        match self.from_files {
            Some(from_files) => from_files,
            None => has_applied_reason(self.reason.as_deref()),
        }
    }
}
