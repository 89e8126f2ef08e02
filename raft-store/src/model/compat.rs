//! The released forms of requests and rejections, which peer messages and the log carry.
//!
//! Released enums cannot gain variants, so newer cases are encoded as marked text in older ones.
//! Only this module writes or reads a marker; all other code uses the types in `request`.

use std::sync::Arc;

use pennon_evaluator::{Digest, MemberEdit};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::command::{Expected, Kind, ObjectId, Origin, Refusal};
use super::level::{GUARDS, TAILS};
use super::origin::Approval;
use super::request::{Operation, Rejection, Request, RequestedWrite};
use super::values::{MemberRecord, PendingAction, PendingWrite};
use crate::storage::tail;

// These start the text of an `Ask::Put`. No JSON does, so an older release rejects it as invalid.
const MEMBER_EDIT: char = '\0';
const ACTION: char = '\u{1}';
const STOP: char = '\u{2}';

/// The code of [`Rejection::Forbidden`].
const FORBIDDEN: &str = "\0forbidden";

/// The code of [`Rejection::KillSwitch`]. Older nodes report it as a wrong state.
const KILL_SWITCH: &str = "\0kill-switch";

/// Separates a reason from the approval after it. Nodes accept no control characters in a reason.
pub(super) const APPROVAL: char = '\u{3}';

/// Starts the reason of `pennon apply`. Before 0.4.0, nothing else tells its changes from others.
pub const APPLIED_REASON: &str = "applied from files";

/// Whether a change without [`Origin::from_files`] was made by `pennon apply`.
pub fn has_applied_reason(reason: Option<&str>) -> bool {
    let rest = reason.and_then(|reason| reason.strip_prefix(APPLIED_REASON));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':') || rest.starts_with(" ("))
}

impl Origin {
    /// The approval of a change from feature levels 8 to 10.
    pub(super) fn marked_approval(&self) -> Option<Approval> {
        let (_, approval) = tail::head(self.reason.as_deref()?).split_once(APPROVAL)?;
        serde_json::from_str(approval).ok()
    }

    /// The form for a cluster at this feature level, if that differs. Older nodes would show a tail as part of the reason.
    pub fn downgraded(&self, level: u32) -> Option<Self> {
        if level >= TAILS || !self.reason.as_deref()?.contains(tail::SEPARATOR) {
            return None;
        }
        let stated = self.stated_reason();
        let reason = match self.approval().filter(|_| level >= GUARDS) {
            Some(approval) => {
                let stated = stated.unwrap_or_default();
                Some(format!("{stated}{APPROVAL}{}", json!(approval)).into())
            }
            None => stated.map(Into::into),
        };
        Some(Self {
            reason,
            ..self.clone()
        })
    }
}

// Release 0.3.0 made this name part of the API, in `audit --kind autopilot` and `/v1/autopilots/members/history`.
impl MemberRecord {
    /// Its key, among the objects of autopilot.
    pub const KEY: &str = "members";

    /// The object that it is stored as.
    pub fn object() -> ObjectId {
        ObjectId::unchecked(Kind::Autopilot, None, Self::KEY)
    }
}

/// The released form of an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// [`Operation::Put`], or a newer operation as marked text.
    Put(Arc<str>),
    /// [`Operation::Delete`].
    Delete,
    /// [`Operation::Enable`].
    Enable(bool),
    /// [`Operation::Rely`].
    Rely,
}

/// The released form of a [`RequestedWrite`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedWrite {
    /// The object.
    pub object: ObjectId,
    /// What to do with it.
    pub ask: Ask,
    /// The precondition.
    pub expected: Expected,
}

/// The released form of a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The writes, at most one per object.
    pub writes: Vec<AskedWrite>,
    /// See [`Request::onto`].
    pub onto: Option<Digest>,
    /// Who, which request, why.
    pub origin: Origin,
}

impl From<&RequestedWrite> for AskedWrite {
    fn from(write: &RequestedWrite) -> Self {
        let ask = match &write.operation {
            // With a space in front it is still invalid JSON, and has no marker.
            Operation::Put(text) if text.starts_with([MEMBER_EDIT, ACTION, STOP]) => {
                Ask::Put(format!(" {text}").into())
            }
            Operation::Put(text) => Ask::Put(text.clone()),
            Operation::Delete => Ask::Delete,
            Operation::Enable(on) => Ask::Enable(*on),
            Operation::Rely => Ask::Rely,
            Operation::Members(edit) => Ask::members(edit),
            Operation::Pending(action) => {
                let marker = if write.operation.is_stop() {
                    STOP
                } else {
                    ACTION
                };
                Ask::Put(format!("{marker}{}", json!(action)).into())
            }
        };
        Self {
            object: write.object.clone(),
            ask,
            expected: write.expected,
        }
    }
}

impl From<&AskedWrite> for RequestedWrite {
    fn from(write: &AskedWrite) -> Self {
        let operation = match &write.ask {
            Ask::Put(text) => marked(text).unwrap_or_else(|| Operation::Put(text.clone())),
            Ask::Delete => Operation::Delete,
            Ask::Enable(on) => Operation::Enable(*on),
            Ask::Rely => Operation::Rely,
        };
        Self::new(write.object.clone(), operation, write.expected)
    }
}

/// The operation in marked text. Text that does not parse stays a put, and is rejected as invalid.
fn marked(text: &str) -> Option<Operation> {
    if let Some(edit) = text.strip_prefix(MEMBER_EDIT) {
        return serde_json::from_str(edit).ok().map(Operation::Members);
    }
    let action = text.strip_prefix([ACTION, STOP])?;
    serde_json::from_str(action).ok().map(Operation::Pending)
}

impl From<&Request> for ChangeRequest {
    fn from(request: &Request) -> Self {
        let marker = AskedWrite::approval_override();
        let mut writes = Vec::from_iter(request.writes.iter().map(AskedWrite::from));
        // A precondition that equals the marker always holds, so it can be dropped.
        writes.retain(|write| *write != marker);
        if request.overrides_approval {
            // After the changes, because a rejection refers to them by index.
            let last = writes.iter().rposition(|write| write.ask != Ask::Rely);
            writes.insert(last.map_or(0, |last| last + 1), marker);
        }
        Self {
            writes,
            onto: request.onto,
            origin: request.origin.clone(),
        }
    }
}

impl From<&ChangeRequest> for Request {
    fn from(request: &ChangeRequest) -> Self {
        let marker = AskedWrite::approval_override();
        let writes = request.writes.iter().filter(|write| **write != marker);
        Self {
            writes: writes.map(RequestedWrite::from).collect(),
            onto: request.onto,
            origin: request.origin.clone(),
            overrides_approval: request.writes.contains(&marker),
        }
    }
}

impl From<Rejection> for Refusal {
    fn from(rejection: Rejection) -> Self {
        let (code, object, why) = match rejection {
            Rejection::ApprovalRequired(object, why) => (Self::APPROVAL_REQUIRED, object, why),
            Rejection::WrongState(object, why) => (Self::WRONG_STATE, object, why),
            Rejection::Forbidden(object, why) => (FORBIDDEN, object, why),
            Rejection::KillSwitch(object, why) => (KILL_SWITCH, object, why),
            Rejection::Other(refusal) => return refusal,
        };
        let users = vec![code.into(), why];
        Self::InUse { object, users }
    }
}

impl From<&Refusal> for Rejection {
    fn from(refusal: &Refusal) -> Self {
        match (refusal, refusal.as_blocked()) {
            (Refusal::InUse { object, .. }, Some((Refusal::APPROVAL_REQUIRED, why))) => {
                Self::ApprovalRequired(object.clone(), why.into())
            }
            (Refusal::InUse { object, .. }, Some((FORBIDDEN, why))) => {
                Self::Forbidden(object.clone(), why.into())
            }
            (Refusal::InUse { object, .. }, Some((KILL_SWITCH, why))) => {
                Self::KillSwitch(object.clone(), why.into())
            }
            (Refusal::InUse { object, .. }, Some((_, why))) => {
                Self::WrongState(object.clone(), why.into())
            }
            _ => Self::Other(refusal.clone()),
        }
    }
}

impl Refusal {
    /// The code of [`Rejection::ApprovalRequired`].
    pub const APPROVAL_REQUIRED: &str = "\0approval-required";
    /// The code of [`Rejection::WrongState`].
    pub const WRONG_STATE: &str = "\0wrong-state";

    /// The code and the sentence, if it has one of the codes above.
    pub fn as_blocked(&self) -> Option<(&str, &str)> {
        match self {
            Self::InUse { users, .. }
                if let [code, why] = &users[..]
                    && code.starts_with('\0') =>
            {
                Some((code, why))
            }
            _ => None,
        }
    }
}

impl Ask {
    /// See [`Operation::is_stop`].
    pub fn is_stop(&self) -> bool {
        match self {
            Self::Put(text) => text.starts_with(STOP),
            other => *other == Self::Enable(false),
        }
    }

    /// Encodes [`Operation::Members`].
    pub fn members(edit: &MemberEdit) -> Self {
        Self::Put(format!("{MEMBER_EDIT}{}", json!(edit)).into())
    }

    /// The JSON of the edit, if this was made by [`Ask::members`].
    pub fn member_edit(&self) -> Option<&str> {
        match self {
            Self::Put(text) => text.strip_prefix(MEMBER_EDIT),
            _ => None,
        }
    }
}

impl AskedWrite {
    /// Encodes [`Request::overrides_approval`].
    pub fn approval_override() -> Self {
        Self {
            object: ObjectId::pending("override"),
            ask: Ask::Rely,
            expected: Expected::Any,
        }
    }
}

impl ChangeRequest {
    /// See [`Request::is_kill_switch`].
    pub fn is_kill_switch(&self) -> bool {
        let asks = self.writes.iter().map(|write| &write.ask);
        let mut changes = asks.filter(|ask| **ask != Ask::Rely).peekable();
        changes.peek().is_some() && changes.all(Ask::is_stop)
    }
}

impl PendingAction {
    /// [`Self::into_write`] in the released form.
    pub fn on(&self, key: &str, expected: Expected) -> AskedWrite {
        AskedWrite::from(&self.clone().into_write(key, expected))
    }
}

impl PendingWrite {
    /// [`Self::deferred`] for the released form.
    pub fn of(write: &AskedWrite) -> Self {
        Self::deferred(&write.into())
    }
}
