//! Says why a part stays as the cluster has it, and how to settle that.

use std::fmt;

use pennon_client::api::HistoryLine;
use pennon_raft_store::command::ObjectId;

use super::{Cause, ENABLED, Kept};
use crate::shell::argument;
use crate::time::moment;

/// `changed by ana, 2026-12-23 03:12Z: incident 42`.
fn who(change: &HistoryLine) -> String {
    let origin = &change.origin;
    let what = match change.op.as_str() {
        _ if origin.backup_version.is_some() => "restored from a backup",
        "delete" => "deleted",
        _ => "changed",
    };
    let mut text = format!("{what} by {}", origin.updated_by);
    if let Some(name) = &origin.directory {
        text += &format!(" from the directory {name}");
    }
    text += &format!(", {}", moment(&origin.updated_at));
    match origin.reason.as_deref().unwrap_or_default() {
        "" => text,
        reason => format!("{text}: {reason}"),
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Manual(line) => f.write_str(&who(line))?,
            Cause::Unknown => {
                f.write_str("changed by an unknown actor (history no longer retained)")?
            }
            Cause::KillSwitch(record, _) if self.fields == [ENABLED] => return record.fmt(f),
            Cause::KillSwitch(record, _) => record.fmt(f)?,
            Cause::Incomplete => f.write_str("not applied without the other edits in its file")?,
        }
        match self.fields.is_empty() {
            true => Ok(()),
            false => write!(f, " ({})", self.fields.join(", ")),
        }
    }
}

impl Kept {
    pub(super) fn remedy(&self, object: &ObjectId, is_removed: bool) -> String {
        let enable = || {
            let environment = object.environment().map_or("ENV", |key| key.as_str());
            format!(
                "pennon flag enable {} --env {environment}",
                argument(object.key())
            )
        };
        match &self.cause {
            _ if is_removed => {
                "Restore the file, run pennon export and sync that; then remove the file again. \
                Or delete the object by hand."
                    .into()
            }
            Cause::KillSwitch(..) if self.fields == [ENABLED] => format!(
                "Revert the edit, run pennon export, and make the edit again. Or lift it by hand: {}",
                enable()
            ),
            Cause::KillSwitch(..) => {
                "Revert the edit, run pennon export, and make the edit again.".into()
            }
            _ => "To keep the cluster's, revert the edit and run pennon export. \
                To keep the file's, then make the edit again."
                .into(),
        }
    }
}
