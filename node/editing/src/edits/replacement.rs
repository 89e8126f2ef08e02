//! Replaces the included subjects of a segment with a list, which a job usually exports.

use std::collections::HashSet;

use pennon_evaluator::document::{Document, Segment};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingOp, PendingWrite};

use super::{EditError, invalid};

/// Removes the included subjects that are not `given`.
pub(super) fn remove_others(
    segment: &mut Segment,
    given: &[String],
    is_forced: bool,
) -> Result<(), EditError> {
    let given = HashSet::<&String>::from_iter(given);
    let total = segment.included.len();
    segment.included.retain(|key| given.contains(key));
    let removed = total - segment.included.len();
    // An export that has failed leaves part of the list, or an error message that reads as one id.
    if 2 * removed > total && !is_forced {
        return Err(EditError::RemovesMost { removed, total });
    }
    Ok(())
}

/// A pending put applies its difference. Two differences from the same list would together give neither of the new lists.
pub(super) fn check_none_is_pending(view: &Machine, segment: &ObjectId) -> Result<(), EditError> {
    for (id, change) in view.pending_on(segment) {
        let mut writes = change.writes.iter();
        let replaces =
            writes.any(|write| write.object().as_ref() == Some(segment) && puts_members(write));
        if replaces {
            return Err(invalid(format!(
                "the pending change {id} also replaces members of the {segment}; \
                 cancel it, or wait until it is applied"
            )));
        }
    }
    Ok(())
}

fn puts_members(write: &PendingWrite) -> bool {
    // A put that creates the segment has no earlier value.
    let included = |value| Segment::from_json(value).unwrap_or_default().included;
    write.op == PendingOp::Put && included(&write.value) != included(&write.before)
}
