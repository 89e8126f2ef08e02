//! Reads the names and values that a node sends as the types of this release.

use pennon_client::api::ObjectName;
use pennon_editing::edits::EditError;
use pennon_evaluator::document::Document;
use pennon_raft_store::command::ObjectId;
use serde_json::Value;

use crate::failure::Failure;

/// Reads a value from the node as a document.
pub(crate) fn document<D: Document>(value: &Value) -> Result<D, Failure> {
    D::from_stored(value).map_err(|faults| {
        let message = format!("cannot read the stored value: {}", EditError::from(faults));
        Failure::other(message).hint("Use a CLI of the nodes' release.")
    })
}

pub fn id_of(name: &ObjectName) -> Result<ObjectId, Failure> {
    let environment = name.environment.as_deref().and_then(|key| key.parse().ok());
    let kind = name.kind.parse().ok();
    let id = kind.and_then(|kind| ObjectId::new(kind, environment, &name.key).ok());
    let text = || {
        format!(
            "this release cannot restore objects of kind {:?}; upgrade the CLI",
            name.kind
        )
    };
    id.ok_or_else(|| Failure::other(text()))
}
