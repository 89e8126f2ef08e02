//! Finds the records of applied files, by directory and by object.

use super::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::values::{AppliedFile, StoredValue};

impl Machine {
    /// What a directory said last about an object.
    pub fn applied_file(&self, directory: &str, object: &ObjectId) -> Option<AppliedFile> {
        let stored = self.object(&AppliedFile::id(directory, object))?;
        let record = AppliedFile::parse(&stored.value).ok()?;
        (!record.is_placeholder).then_some(record)
    }

    /// The objects that a directory has records of.
    pub fn applied_by(&self, directory: &str) -> impl Iterator<Item = ObjectId> {
        let records = self.objects(Kind::AppliedFile, None, Some(directory));
        let subjects = records.filter_map(|(id, _)| AppliedFile::subject(id));
        subjects.map_while(move |(name, object)| (name == directory).then_some(object))
    }

    /// The names that have records, with that of `pennon apply`.
    pub fn directories(&self) -> Vec<&str> {
        let first_after = |after: &str| {
            let (id, _) = self.objects(Kind::AppliedFile, None, Some(after)).next()?;
            id.key().split(' ').next()
        };
        // A space ends the name in a key, and `!` sorts between that and every character of a name.
        std::iter::successors(first_after(""), |name| first_after(&format!("{name}!"))).collect()
    }

    /// The named directories that have a file for an object.
    pub fn owners(&self, object: &ObjectId) -> Vec<&str> {
        let mut names = self.directories();
        names.retain(|name| {
            let record = self.applied_file(name, object);
            *name != AppliedFile::SHARED && record.is_some_and(|record| record.owns())
        });
        names
    }
}
