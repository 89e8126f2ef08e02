//! Recognizes the writes that change no result: those of an owner, project, removal date, description, tag, metadata or `track`.

use pennon_evaluator::document::{Document, Flag, Segment};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::{Machine, selectors};
use pennon_raft_store::plan::{Operation, RequestedWrite};

use crate::{stored, visibility};

/// A longer value is not parsed, and counts as a real change.
const LEN_MAX: usize = 256 << 10;

/// Whether replacing an object with `text` leaves the results of every caller as they are.
pub fn is_put(before: &Machine, object: &ObjectId, text: &str) -> bool {
    let Some(old) = before.object(object).map(|found| &*found.value) else {
        return false;
    };
    match object.kind() {
        _ if old.len().max(text.len()) > LEN_MAX => false,
        Kind::Flag => {
            let Ok(mut written) = serde_json::from_str(text) else {
                return false;
            };
            visibility::complete(&mut written, &stored::value(before, object));
            match [old, &written.to_string()].map(Flag::parse) {
                [Ok(old), Ok(new)] => serve_alike(before, old, new),
                _ => false,
            }
        }
        Kind::Segment => match [old, text].map(Segment::parse) {
            [Ok(mut old), Ok(new)] => {
                old.project.clone_from(&new.project);
                old == new
            }
            _ => false,
        },
        _ => false,
    }
}

/// As [`is_put`], for any write.
pub(crate) fn is_write(before: &Machine, write: &RequestedWrite) -> bool {
    matches!(&write.operation, Operation::Put(text) if is_put(before, &write.object, text))
}

pub(crate) fn serve_alike(view: &Machine, mut old: Flag, new: Flag) -> bool {
    let mut applications = view.objects(Kind::Application, None, None);
    let has_same_applications = (old.tags == new.tags && old.project == new.project) || {
        let [had, has] = [&old, &new].map(|flag| selectors(Some(&flag.to_json().to_string())));
        applications.all(|(_, application)| {
            let wanted = selectors(Some(&application.value));
            had.is_disjoint(&wanted) == has.is_disjoint(&wanted)
        })
    };
    old.owner.clone_from(&new.owner);
    old.project.clone_from(&new.project);
    old.remove_by.clone_from(&new.remove_by);
    old.description.clone_from(&new.description);
    old.tags.clone_from(&new.tags);
    old.schema.clone_from(&new.schema);
    old.metadata.clone_from(&new.metadata);
    old.track = new.track;
    has_same_applications && old == new
}
