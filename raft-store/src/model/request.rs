//! Change sets as clients request them, before the leader validates and compiles them.

use std::sync::Arc;

use pennon_evaluator::{Digest, MemberEdit};
use serde::{Deserialize, Serialize};

use super::command::{Expected, ObjectId, ObjectKind, Origin};

/// What people ask of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// Make it this JSON text.
    Put(Arc<str>),
    /// Remove it.
    Delete,
    /// Of a policy: switch it on or off, making one that serves the off variant if there is none.
    Enable(bool),
    /// Of a token: nothing, but the change set depends on the precondition. So a write and the end of what
    /// allowed it have an order (I12). Without an id it is about all tokens: `Absent` when there are none.
    Rely,
}

/// Starts the text of a member edit. No JSON does, so an older release refuses it as invalid.
const MEMBER_EDIT: char = '\0';

/// Starts the text of an action on a pending change.
const ACTION: char = '\u{1}';
/// Starts the text of one that stops it.
const STOP: char = '\u{2}';

impl AskedWrite {
    /// Lets a change set pass every approval requirement. The node adds it for an admin's override.
    pub fn approval_override() -> Self {
        Self {
            object: ObjectId::pending("override"),
            ask: Ask::Rely,
            expected: Expected::Any,
        }
    }

    pub(crate) fn is_override(&self) -> bool {
        self.ask == Ask::Rely && self.object.kind() == ObjectKind::Pending
    }
}

impl Ask {
    pub(crate) fn of_action(json: &serde_json::Value, is_stop: bool) -> Self {
        Self::Put(format!("{}{json}", if is_stop { STOP } else { ACTION }).into())
    }

    /// The JSON of an action on a pending change.
    pub(crate) fn action(&self) -> Option<&str> {
        match self {
            Self::Put(text) => text.strip_prefix([ACTION, STOP]),
            _ => None,
        }
    }

    /// Whether it disables a flag, or cancels or rolls back a pending change.
    pub fn is_stop(&self) -> bool {
        match self {
            Self::Put(text) => text.starts_with(STOP),
            other => *other == Self::Enable(false),
        }
    }

    /// Edits the subject keys of a segment. Adding creates a missing one. It is a [`Ask::Put`], because the
    /// released enum cannot gain a variant.
    pub fn members(edit: &MemberEdit) -> Self {
        Self::Put(format!("{MEMBER_EDIT}{}", serde_json::json!(edit)).into())
    }

    /// The JSON of the edit, if this was made by [`Ask::members`].
    pub fn member_edit(&self) -> Option<&str> {
        match self {
            Self::Put(text) => text.strip_prefix(MEMBER_EDIT),
            _ => None,
        }
    }
}

impl ChangeRequest {
    /// Whether it only turns flags off or stops pending changes.
    pub fn is_kill_switch(&self) -> bool {
        let mut asks = self
            .writes
            .iter()
            .map(|write| &write.ask)
            .filter(|ask| **ask != Ask::Rely)
            .peekable();
        asks.peek().is_some() && asks.all(Ask::is_stop)
    }
}

/// One write as it was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedWrite {
    /// The object.
    pub object: ObjectId,
    /// What to do with it.
    pub ask: Ask,
    /// The precondition.
    pub expected: Expected,
}

/// One change set as it was asked for: all of it or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The writes, at most one per object.
    pub writes: Vec<AskedWrite>,
    /// A restore: only onto the ground state that has this digest. It may write any number of
    /// objects, and change salts, as the subjects were where it takes them back to.
    pub onto: Option<Digest>,
    /// Who, which request, why.
    pub origin: Origin,
}
