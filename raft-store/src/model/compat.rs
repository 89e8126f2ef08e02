//! The released forms of requests and refusals, which peer messages and the log carry.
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
use super::request::{Operation, Request, RequestedWrite};
use super::values::{MemberRecord, PendingAction, PendingWrite};
use crate::storage::tail;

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
