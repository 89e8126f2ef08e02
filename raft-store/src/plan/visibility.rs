//! Completes the definitions that do not say whether browsers may see their flag.
//!
//! A stored definition without `server_only` is visible, as in every release. So the default for a new flag is stored in it.

use super::{Decided, DraftBatch};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::fields::raw_fields;

const FIELD: &str = "server_only";

pub(super) fn update(draft: &DraftBatch, is_restore: bool, decided: &mut Decided) {
    for write in &mut decided.writes {
        if write.object.kind() == Kind::Flag
            && let Some(text) = &write.value
            && let Some(completed) = completed(&draft.machine, &write.object, text, is_restore)
        {
            write.value = Some(completed.into());
        }
    }
}

/// The compact text of a definition as it is stored, if that differs from what was asked.
pub(super) fn completed(
    machine: &Machine,
    flag: &ObjectId,
    text: &str,
    is_restore: bool,
) -> Option<String> {
    let asked = field_of(text);
    let is_hidden = machine.is_server_only(flag.key());
    let is_open = asked.is_none_or(|value| value == "null");
    let value = match machine.object(flag) {
        Some(_) if is_hidden && (is_open || is_restore && asked == Some("false")) => "true",
        _ if !is_open => return None,
        Some(stored) => field_of(&stored.value)?,
        // A backup has each definition as it was stored.
        None if is_restore => return None,
        None => "true",
    };
    if let Some(asked) = asked {
        let start = asked.as_ptr().addr() - text.as_ptr().addr();
        return Some([&text[..start], value, &text[start + asked.len()..]].concat());
    }
    // The planner refuses a value that is not an object, or is empty.
    let fields = text.strip_suffix('}').filter(|fields| fields.len() > 1)?;
    Some(format!(r#"{fields},"{FIELD}":{value}}}"#))
}

fn field_of(text: &str) -> Option<&str> {
    if !text.contains(FIELD) && !text.contains('\\') {
        return None;
    }
    raw_fields(text)?.remove(FIELD)
}
