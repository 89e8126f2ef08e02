//! The stored record of a file: what it says to a merge, and what to store after one.

use pennon_client::api::{Change, HistoryLine};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::AppliedFile;
use serde_json::{Value, json};

use super::{Kept, is_applied, set_field};
use crate::present::named;

/// Who merges a file, and what they said last about its object. The default is `apply` without a record.
#[derive(Clone, Debug, Default)]
pub struct Applier {
    /// `None` for `apply`.
    pub(super) directory: Option<String>,
    /// The directory's former name.
    was: Option<String>,
    /// Whether the directory has a record under its own or its former name. Until then, it continues what `apply` began.
    is_established: bool,
    /// The recorded value; null if the file was removed.
    pub(super) said: Option<Value>,
    /// Whether the file was exported again since it was recorded.
    pub(super) is_exported_since: bool,
}

impl Applier {
    /// Whether a change is its own, and not a manual one.
    pub(super) fn has_made(&self, line: &HistoryLine) -> bool {
        is_applied(&line.origin)
            && match (&self.directory, &line.origin.directory) {
                (None, _) => true,
                (Some(_), None) => !self.is_established,
                (Some(own), Some(other)) => own == other || self.was.as_ref() == Some(other),
            }
    }

    /// Whether a change is a restore that took back an export of this version, which no run has applied yet.
    /// Once one has, the restore takes back the record instead.
    pub(super) fn is_rewound_by(&self, line: &HistoryLine, exported: u64) -> bool {
        let backup = line.origin.backup_version;
        self.directory.is_some()
            && self.is_exported_since
            && line.version.get() > exported
            && backup.is_some_and(|backup| backup < exported)
    }

    /// What to record of a file when these parts stay as the cluster has them. An edit that was left out must still
    /// count as one in the next run, so the record keeps the earlier value there. `None` if that is unknown.
    pub(super) fn applied(&self, file: &Value, kept: &[Kept]) -> Option<Value> {
        let mut applied = file.clone();
        for kept in kept.iter().filter(|kept| kept.is_conflict) {
            let is_known = !self.is_exported_since && !kept.fields.is_empty();
            let said = self
                .said
                .as_ref()
                .filter(|said| is_known && !said.is_null())?;
            for name in &kept.fields {
                set_field(&mut applied, name, said[name].clone());
            }
        }
        Some(applied)
    }
}

/// The records that concern one file.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    /// `None` for `apply`.
    pub directory: Option<&'a str>,
    /// The id of this cluster.
    pub cluster: &'a str,
    pub object: &'a ObjectId,
    /// The version of this cluster that the file names, or 0.
    pub version: u64,
    pub own: Option<AppliedFile>,
    /// That of the directory's former name, or else of `apply`, which a named directory takes over.
    pub inherited: Option<AppliedFile>,
    /// The former name, if the inherited record has it.
    pub was: Option<&'a str>,
}

impl Records<'_> {
    pub(super) fn record(&self) -> Option<&AppliedFile> {
        self.own.as_ref().or(self.inherited.as_ref())
    }

    /// The record that the directory has made itself, under either name.
    pub(super) fn established(&self) -> Option<&AppliedFile> {
        self.record()
            .filter(|_| self.own.is_some() || self.was.is_some())
    }

    /// The highest version of this cluster that the file has named in earlier runs.
    pub(super) fn recorded_version(&self) -> u64 {
        let record = self
            .record()
            .filter(|one| one.cluster.as_deref() == Some(self.cluster));
        record.and_then(|one| one.exported_version).unwrap_or(0)
    }

    /// `current` is the object's text.
    pub fn applier(&self, current: Option<&str>) -> Applier {
        let parsed = |text: Option<&str>| text.and_then(|text| serde_json::from_str(text).ok());
        Applier {
            directory: self.directory.map(String::from),
            was: self.was.map(String::from),
            is_established: self.established().is_some(),
            said: self
                .record()
                .map(|one| match one.is_released && current.is_none() {
                    true => Value::Null,
                    false => parsed(one.text(current)).unwrap_or_default(),
                }),
            is_exported_since: self.version > self.recorded_version(),
        }
    }

    /// The writes that record a file, or its removal, unless that is stored.
    ///
    /// `current` is the object's version and text, and `written` what this run writes instead.
    pub fn changes(
        &self,
        file: Option<&str>,
        current: Option<(u64, &str)>,
        written: Option<Option<&str>>,
    ) -> Vec<Change> {
        let mut record = AppliedFile::default();
        // With the highest version, a revert to an older export and back is two ordinary edits.
        if let version @ 1.. = self.version.max(self.recorded_version()) {
            record.cluster = Some(self.cluster.into());
            record.exported_version = Some(version);
        }
        match file {
            Some(file) => record.set_text(file, written.unwrap_or(current.map(|one| one.1))),
            None if written.is_none() && current.is_some() => {
                record.is_released = true;
                record.value = self.established().and_then(|own| own.value.clone());
            }
            None => record.is_removed = true,
        }
        let is_stored = self
            .own
            .as_ref()
            .is_some_and(|own| json!(own) == json!(record));
        if written.is_none() && record.value.is_none() && !record.is_removed {
            record.object_version = current.map(|(version, _)| version);
        }
        let change =
            |name, value| Change::new(named(&AppliedFile::id(name, self.object)), value, None);
        let name = self.directory.unwrap_or(AppliedFile::SHARED);
        let put = (written.is_some() || !is_stored).then(|| change(name, Some(json!(record))));
        let taken = self
            .inherited
            .as_ref()
            .map(|_| change(self.was.unwrap_or(AppliedFile::SHARED), None));
        put.into_iter().chain(taken).collect()
    }
}
