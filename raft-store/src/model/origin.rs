//! The fields in the [tail](crate::tail) of an [`Origin`].

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::command::Origin;
use super::compat;
use super::values::AlertFiring;
use crate::storage::tail::{Field, SEPARATOR};

const APPROVAL: Field<Approval> = Field::new("approval");
const FROM_FILES: Field<bool> = Field::new("files");
const DIRECTORY: Field<String> = Field::new("directory");
const AGREED: Field<Vec<u32>> = Field::new("agreed");
const HOLD: Field<bool> = Field::new("hold");
const BASE: Field<u64> = Field::new("base");
const RESTORE: Field<bool> = Field::new("restore");
const BACKUP: Field<u64> = Field::new("backup");
const ALERTS: Field<Vec<AlertFiring>> = Field::new("alerts");

/// The characters that end a stated reason.
const REASON_ENDS: [char; 2] = [SEPARATOR, compat::APPROVAL];

/// By whose approval a change was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
            request: None,
            reason: reason.map(|reason| reason.replace(REASON_ENDS, "\u{fffd}").into()),
        }
    }

    fn set<T: Serialize + DeserializeOwned>(&mut self, field: &Field<T>, value: &T) {
        let reason = self.reason.as_deref().unwrap_or_default();
        self.reason = Some(field.write(reason, Some(value)).into());
    }

    /// The reason, without the fields that are stored with it.
    pub fn stated_reason(&self) -> Option<&str> {
        let reason = self.reason.as_deref()?;
        if reason.starts_with(SEPARATOR) {
            return None;
        }
        reason.split(REASON_ENDS).next()
    }

    /// The approval, for changes since feature level 8.
    pub fn approval(&self) -> Option<Approval> {
        let approval = APPROVAL.read(self.reason.as_deref()?);
        approval.or_else(|| self.marked_approval())
    }

    /// Records an approval. The history keeps it from feature level 8.
    pub fn set_approval(&mut self, by: String, is_override: bool) {
        self.set(&APPROVAL, &Approval { by, is_override });
    }

    /// Whether the change applies files from version control, if its sender said so.
    pub fn from_files(&self) -> Option<bool> {
        FROM_FILES.read(self.reason.as_deref()?)
    }

    /// Records whether the change applies files. `false` is stored only where the reason suggests otherwise.
    pub fn set_from_files(&mut self, from_files: bool) {
        if from_files
            || self.from_files().is_some()
            || compat::has_applied_reason(self.stated_reason())
        {
            self.set(&FROM_FILES, &from_files);
        }
    }

    /// The name of the directory that `pennon sync` has applied.
    #[doc(hidden)]
    pub fn directory(&self) -> Option<String> {
        DIRECTORY.read(self.reason.as_deref()?)
    }

    /// See [`Self::directory`].
    #[doc(hidden)]
    pub fn set_directory(&mut self, name: &str) {
        self.set(&DIRECTORY, &name.to_owned());
    }

    /// Hashes of the parts in which the applied files have adopted a manual change.
    pub fn agreed(&self) -> Option<Vec<u32>> {
        AGREED.read(self.reason.as_deref()?)
    }

    /// See [`Self::agreed`].
    pub fn set_agreed(&mut self, parts: Vec<u32>) {
        self.set(&AGREED, &parts);
    }

    /// Whether its disables are holds.
    pub fn holds(&self) -> bool {
        self.reason.as_deref().and_then(|text| HOLD.read(text)) == Some(true)
    }

    /// Makes its disables holds.
    pub fn set_hold(&mut self) {
        self.set(&HOLD, &true);
    }

    /// The version up to which its author knows the kill switches. The change may lift no later one.
    pub fn base(&self) -> Option<u64> {
        BASE.read(self.reason.as_deref()?)
    }

    /// See [`Self::base`].
    pub fn set_base(&mut self, version: u64) {
        self.set(&BASE, &version);
    }

    /// The alerts for which it disables flags. The planner refuses it if all of them have done so before.
    pub fn alerts(&self) -> Option<Vec<AlertFiring>> {
        ALERTS.read(self.reason.as_deref()?)
    }

    /// See [`Self::alerts`].
    pub fn set_alerts(&mut self, firings: Vec<AlertFiring>) {
        self.set(&ALERTS, &firings);
    }

    /// Of a restore: whether this change set is its last.
    pub fn ends_restore(&self) -> Option<bool> {
        RESTORE.read(self.reason.as_deref()?)
    }

    /// See [`Self::ends_restore`].
    pub fn set_ends_restore(&mut self, is_last: bool) {
        self.set(&RESTORE, &is_last);
    }

    /// Of a restore from this cluster's own backup: the version of that backup.
    #[doc(hidden)]
    pub fn backup_version(&self) -> Option<u64> {
        BACKUP.read(self.reason.as_deref()?)
    }

    /// See [`Self::backup_version`].
    #[doc(hidden)]
    pub fn set_backup_version(&mut self, version: u64) {
        self.set(&BACKUP, &version);
    }
}
