//! The bytes of a [`Request`] that a node forwards to the leader.
//!
//! The message has four operations and no field for an override. The other cases travel as markers, which only this module
//! writes or reads.

use std::sync::Arc;

use pennon_evaluator::Digest;
use serde::{Deserialize, Serialize};

use super::{Operation, Request, RequestedWrite};
use crate::model::command::{Expected, ObjectId, Origin};

// These start the text of a put. No JSON starts with one of them.
const MEMBER_EDIT: char = '\0';
const ACTION: char = '\u{1}';
const STOP: char = '\u{2}';
const DISABLE_FOR: char = '\u{3}';

#[derive(Serialize, Deserialize)]
pub(super) enum WireOperation {
    Put(Arc<str>),
    Delete,
    Enable(bool),
    Rely,
}

impl From<Operation> for WireOperation {
    fn from(operation: Operation) -> Self {
        let is_stop = operation.is_stop();
        match operation {
            // With a space in front it is still invalid JSON, and has no marker.
            Operation::Put(text) if text.starts_with([MEMBER_EDIT, ACTION, STOP, DISABLE_FOR]) => {
                Self::Put(format!(" {text}").into())
            }
            Operation::Put(text) => Self::Put(text),
            Operation::Delete => Self::Delete,
            Operation::Enable(on) => Self::Enable(on),
            Operation::Rely => Self::Rely,
            Operation::Members(edit) => marked(MEMBER_EDIT, &edit),
            Operation::Pending(action) if is_stop => marked(STOP, &action),
            Operation::Pending(action) => marked(ACTION, &action),
            Operation::DisableFor(when) => marked(DISABLE_FOR, &when),
        }
    }
}

fn marked(marker: char, value: &impl Serialize) -> WireOperation {
    // These types always serialize, and the leader would refuse a marker alone as invalid.
    let json = serde_json::to_string(value).unwrap_or_default();
    WireOperation::Put(format!("{marker}{json}").into())
}

impl From<WireOperation> for Operation {
    fn from(operation: WireOperation) -> Self {
        match operation {
            WireOperation::Put(text) => unmarked(&text).unwrap_or(Self::Put(text)),
            WireOperation::Delete => Self::Delete,
            WireOperation::Enable(on) => Self::Enable(on),
            WireOperation::Rely => Self::Rely,
        }
    }
}

/// The operation in marked text. Text that does not parse stays a put, and is refused as invalid.
fn unmarked(text: &str) -> Option<Operation> {
    if let Some(edit) = text.strip_prefix(MEMBER_EDIT) {
        return serde_json::from_str(edit).ok().map(Operation::Members);
    }
    if let Some(when) = text.strip_prefix(DISABLE_FOR) {
        return serde_json::from_str(when).ok().map(Operation::DisableFor);
    }
    let action = text.strip_prefix([ACTION, STOP])?;
    serde_json::from_str(action).ok().map(Operation::Pending)
}

#[derive(Serialize, Deserialize)]
pub(super) struct WireRequest {
    writes: Vec<RequestedWrite>,
    onto: Option<Digest>,
    origin: Origin,
}

/// The write that stands for [`Request::overrides_approval`].
fn override_marker() -> RequestedWrite {
    RequestedWrite::new(
        ObjectId::pending("override"),
        Operation::Rely,
        Expected::Any,
    )
}

impl From<Request> for WireRequest {
    fn from(request: Request) -> Self {
        let marker = override_marker();
        let mut writes = request.writes;
        // A precondition that equals the marker always holds, so it can be dropped.
        writes.retain(|write| *write != marker);
        if request.overrides_approval {
            // After the changes, because a refusal refers to them by index.
            let is_change = |write: &RequestedWrite| write.operation != Operation::Rely;
            let last = writes.iter().rposition(is_change);
            writes.insert(last.map_or(0, |last| last + 1), marker);
        }
        Self {
            writes,
            onto: request.onto,
            origin: request.origin,
        }
    }
}

impl From<WireRequest> for Request {
    fn from(request: WireRequest) -> Self {
        let marker = override_marker();
        let mut writes = request.writes;
        let overrides_approval = writes.contains(&marker);
        writes.retain(|write| *write != marker);
        Self {
            writes,
            onto: request.onto,
            origin: request.origin,
            overrides_approval,
        }
    }
}
