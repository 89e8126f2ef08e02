//! Keeps the records of applied files true. A record has a value only while its object has another, so a write of the
//! object may have to give the record the value that it replaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Decided, DraftBatch};
use crate::model::command::{Expected, Kind, ObjectId, Refusal, Write};
use crate::model::request::{Operation, Request};
use crate::model::values::{AppliedFile, StoredValue};

pub(super) fn update(
    draft: &DraftBatch,
    request: &Request,
    decided: &mut Decided,
) -> Result<(), Refusal> {
    let machine = &draft.machine;
    let directories = machine.directories();
    let is_record = |write: &Write| write.object.kind() == Kind::AppliedFile;
    if directories.is_empty() && !decided.writes.iter().any(is_record) {
        return Ok(());
    }
    let (asked, writes) = std::mem::take(&mut decided.writes)
        .into_iter()
        .partition::<Vec<_>, _>(is_record);
    decided.writes = writes;
    let values = decided.values();
    let stored = |object: &ObjectId| machine.object(object).map(|found| &*found.value);
    let mut records = BTreeMap::<ObjectId, Option<AppliedFile>>::new();

    let origin = &request.origin;
    let invalidates = request.onto.is_some() || origin.is_from_files();
    for (object, after) in &values {
        for directory in &directories {
            let Some(mut record) = machine.applied_file(directory, object) else {
                continue;
            };
            let id = AppliedFile::id(directory, object);
            // Other files were applied, and nothing says what they had.
            if invalidates && *directory == AppliedFile::SHARED {
                records.insert(id, None);
            } else if let Some(file) = record.text(stored(object)).map(str::to_owned) {
                record.set_text(&file, *after);
                records.insert(id, Some(record));
            }
        }
    }

    for Write {
        object: id, value, ..
    } in asked
    {
        let invalid = |faults| Refusal::Invalid {
            write: decided.at(&id),
            faults,
        };
        let Some(text) = value else {
            records.insert(id, None);
            continue;
        };
        let mut record = AppliedFile::parse(&text).map_err(invalid)?;
        let object = AppliedFile::subject_or_self(&id);
        let version = machine.object(&object).map(|found| found.version.get());
        if record
            .object_version
            .take()
            .is_some_and(|read| Some(read) != version)
        {
            continue; // The next run compares the file with the new value.
        }
        let after = values.get(&object).copied().unwrap_or(stored(&object));
        // The planner may have changed the value that was asked for.
        let write = decided
            .index
            .get(&object)
            .map(|at| &request.writes[*at as usize]);
        let asked = match write.map(|write| &write.operation) {
            Some(Operation::Put(text)) => Some(&**text),
            _ => after,
        };
        match record.text(asked).map(str::to_owned) {
            Some(file) => record.set_text(&file, after),
            None if record.is_removed => {}
            None => return Err(Refusal::NotFound { object }),
        }
        records.insert(id, Some(record));
    }

    let records = records.into_iter().map(|(object, record)| Write {
        object,
        value: record.map(|record| Arc::from(record.to_text())),
        expected: Expected::Any,
    });
    let changed = records.filter(|write| write.value.as_deref() != stored(&write.object));
    decided.writes.extend(changed);
    Ok(())
}
