//! A state that is built from values alone, such as those of an earlier time.

use std::sync::Arc;

use super::{DraftBatch, Operation, Planned, Request, RequestedWrite};
use crate::machine::Machine;
use crate::model::command::{Expected, ObjectId, Origin, Outcome, Refusal};

/// Compiles objects as a restore into an empty cluster would, at the version of `like`.
///
/// # Errors
/// The objects are invalid together.
pub fn rebuilt(
    like: &Machine,
    objects: impl IntoIterator<Item = (ObjectId, Arc<str>)>,
) -> Result<Machine, Refusal> {
    let empty = like.emptied();
    let put = |(object, text)| RequestedWrite::new(object, Operation::Put(text), Expected::Any);
    let mut request = Request::new(
        objects.into_iter().map(put).collect(),
        Origin::new("", None),
    );
    request.onto = Some(empty.digest());
    let mut draft = DraftBatch::on(&empty).unbounded().trial();
    match draft.plan(&request) {
        Planned::Answered(Outcome::Refused { refusal, .. }) => Err(refusal),
        _ => Ok(draft.machine),
    }
}
