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
