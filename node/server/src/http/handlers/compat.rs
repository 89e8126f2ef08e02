//! Responses for the CLI of release 0.2.0.

use http::header::USER_AGENT;
use pennon_raft_store::machine::Object;
use serde_json::Value;

use crate::http::framework::call::Call;

/// The fields of a rollout in release 0.2.0.
const ROLLOUT_FIELDS: &str = "steps every_seconds variant metric min_subjects query max control";

/// Release 0.2.0 reports the version 0.1.0.
pub(super) fn is_release_0_2(call: &Call) -> bool {
    matches!(
        call.header(USER_AGENT.as_str()),
        Ok(Some("pennon-client/0.1.0"))
    )
}

/// A pending change without the later fields of its rollout; `None` if it has no rollout.
///
/// That CLI refuses a whole list for one unknown field, and needs the list to pause or abort any rollout. Use this only in
/// lists: an approver reads the single change, and must not be shown a part of it.
pub(super) fn listed_rollout(change: &Object) -> Option<Object> {
    // A value that cannot be parsed is listed as it is stored.
    let mut value: Value = serde_json::from_str(&change.value).ok()?;
    let rollout = value.get_mut("rollout")?.as_object_mut()?;
    rollout.retain(|name, _| ROLLOUT_FIELDS.split(' ').any(|known| known == name));
    Some(Object {
        value: value.to_string().into(),
        ..change.clone()
    })
}
