//! What a policy served around a version of the history. A rollout's steps have their own lines there, as its overlay.

use std::io;
use std::sync::Arc;

use pennon_evaluator::Version;
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::Overlay;
use serde_json::Value;

/// The served policy before and after a change of a policy or an overlay.
///
/// `None` if no rollout ran on either side, or if a value is no longer retained.
pub(crate) fn around(
    view: &Machine,
    changes: &Changes,
    change: &Change,
) -> io::Result<Option<[Value; 2]>> {
    if !matches!(change.object.kind(), Kind::Policy | Kind::Overlay) {
        return Ok(None);
    }
    let texts = |kind| texts_around(view, changes, &change.object.sibling(kind), change.version);
    let overlays = match texts(Kind::Overlay)? {
        None | Some([None, None]) => return Ok(None),
        Some(overlays) => overlays,
    };
    let Some(policies) = texts(Kind::Policy)? else {
        return Ok(None);
    };
    let [before, after] = [0, 1].map(|side| match (&policies[side], &overlays[side]) {
        (Some(policy), Some(overlay)) => Overlay::served_text(policy, overlay).ok()?.parse().ok(),
        (Some(policy), None) => policy.parse().ok(),
        (None, Some(_)) => None,
        (None, None) => Some(Value::Null),
    });
    Ok(before.zip(after).map(<[Value; 2]>::from))
}

/// The text of an object before and after a version. `None` if the first is no longer retained.
fn texts_around(
    view: &Machine,
    changes: &Changes,
    object: &ObjectId,
    version: Version,
) -> io::Result<Option<[Option<Arc<str>>; 2]>> {
    let Some(latest) = changes.as_of(object, version)? else {
        let unchanged = view.object(object).filter(|now| now.version < version);
        let text = unchanged.map(|now| now.value.clone());
        return Ok(Some([text.clone(), text]));
    };
    if latest.version < version {
        return Ok(Some([latest.value.clone(), latest.value]));
    }
    if latest.previous.is_none() {
        return Ok(Some([None, latest.value]));
    }
    let replaced = changes.replaced_by(&latest)?;
    Ok(replaced.map(|replaced| [replaced.value, latest.value]))
}
