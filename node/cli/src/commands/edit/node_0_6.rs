//! What the CLI does for a node of release 0.6.0, during an upgrade. Such a node takes a time only for typed edits.

use pennon_client::admin::Response;
use pennon_client::api::{Change, ObjectName, Preview, PreviewRequest, ops};
use pennon_editing::edits::ids::read_edit;
use pennon_editing::edits::typed::nothing_scheduled;
use pennon_evaluator::Code;
use pennon_raft_store::command::Kind;
use serde_json::json;

use crate::failure::Failure;
use crate::remote::connection::Asking;
use crate::remote::upgrade::too_old;

/// Whether a node refused a field that it does not know. That release has no code for it.
pub(super) fn is_unknown_field(failure: &Failure) -> bool {
    failure.is(Code::Validation) && failure.refusal().detail.contains("unknown field")
}

/// Previews an edit that waits as if it were applied now, and adapts the result.
pub(super) async fn preview(
    asking: &Asking,
    request: &PreviewRequest,
) -> Result<Response<Preview>, Failure> {
    let mut plain = request.clone();
    plain.request_approval = None;
    let at = plain.at.take();
    if let Some(edit) = &mut plain.edit {
        edit.at.clone_from(&at);
    }
    let response = match asking.question(ops::PreviewChanges::new(&plain)).await {
        Err(failure) if is_unknown_field(&failure) => return Err(too_old("this command")),
        response => response?,
    };
    // Members are added or removed whatever the segment has by then. Only a put can set a project.
    let is_put = response.changes.iter().any(|change| change["op"] == "put");
    let mut members = None;
    if let Some(edit) = request
        .members
        .as_ref()
        .filter(|edit| !is_put || edit.project.is_none())
    {
        let value =
            read_edit(edit, &mut Vec::new()).map_err(|why| Failure::usage(why.to_string()))?;
        let segment = ObjectName::new(
            Kind::Segment.as_str(),
            Some(&edit.environment),
            &edit.segment,
        );
        let change = members.insert(Change::new(segment, Some(json!(value)), None));
        change.op = "members".into();
    }
    Ok(response.map(|mut preview| {
        if let Some(change) = members {
            preview.changes = vec![json!(change)];
        }
        // These are about the present. The response to the write says how it interferes with other changes.
        preview
            .warnings
            .retain(|warning| !warning.is(Code::PendingChange));
        let note = "this node is not upgraded, so the review may ignore the time of the change";
        preview
            .warnings
            .extend(at.map(|_| match preview.changes.is_empty() {
                true => nothing_scheduled(),
                false => Code::Note.warning(note.into()),
            }));
        preview
    }))
}
