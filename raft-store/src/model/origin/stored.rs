//! The bytes of an [`Origin`]: the actor, the request id, and one text with the reason and a [tail](crate::tail).

use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Origin;
use crate::legacy::origin::{APPROVAL_MARKER, split_approval};
use crate::model::command::RequestId;
use crate::storage::tail::SEPARATOR;

// A stored tag keeps its type, and is never reused. Earlier releases also wrote `hold` and `restore`.
const APPROVAL: &str = "approval";
const FROM_FILES: &str = "files";
const DIRECTORY: &str = "directory";
const AGREED: &str = "agreed";
const BASE: &str = "base";
const ALERTS: &str = "alerts";
const BACKUP: &str = "backup";

/// A reason without the characters that would end it, so that it cannot forge a field.
pub(super) fn without_separators(reason: &str) -> Cow<'_, str> {
    const SEPARATORS: [char; 2] = [SEPARATOR, APPROVAL_MARKER];
    if reason.contains(SEPARATORS) {
        return reason.replace(SEPARATORS, "\u{fffd}").into();
    }
    reason.into()
}

impl Origin {
    fn tail(&self) -> String {
        let mut tail = self.unknown_fields.clone();
        push_field(&mut tail, FROM_FILES, self.from_files.as_ref());
        push_field(&mut tail, ALERTS, self.alerts.as_ref());
        push_field(&mut tail, BASE, self.base.as_ref());
        push_field(&mut tail, AGREED, self.agreed.as_ref());
        push_field(&mut tail, BACKUP, self.backup_version.as_ref());
        push_field(&mut tail, DIRECTORY, self.directory.as_ref());
        push_field(&mut tail, APPROVAL, self.approval.as_ref());
        tail
    }

    fn read_field(&mut self, field: &str) {
        let (tag, json) = field.split_once('=').unwrap_or((field, ""));
        match tag {
            APPROVAL => self.approval = parse(tag, json),
            FROM_FILES => self.from_files = parse(tag, json),
            DIRECTORY => self.directory = parse(tag, json),
            AGREED => self.agreed = parse(tag, json),
            BASE => self.base = parse(tag, json),
            ALERTS => self.alerts = parse(tag, json),
            BACKUP => self.backup_version = parse(tag, json),
            _ => {
                self.unknown_fields.push(SEPARATOR);
                self.unknown_fields.push_str(field);
            }
        }
    }
}

fn push_field(tail: &mut String, tag: &str, value: Option<&impl Serialize>) {
    if let Some(value) = value {
        // Writing to a string cannot fail.
        let _ = write!(tail, "{SEPARATOR}{tag}={}", serde_json::json!(value));
    }
}

/// Checksums find damage, so this fails only if a writer changed the type. The rest of the origin is still valid.
fn parse<T: DeserializeOwned>(tag: &str, json: &str) -> Option<T> {
    serde_json::from_str(json)
        .inspect_err(|error| tracing::error!(tag, %error, "ignored an invalid field"))
        .ok()
}

impl Serialize for Origin {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = self.reason.as_deref().map(without_separators);
        let tail = self.tail();
        if !tail.is_empty() {
            text.get_or_insert_default().to_mut().push_str(&tail);
        }
        (&self.actor, &self.request, text).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Origin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (actor, request, text): (Arc<str>, Option<RequestId>, Option<String>) =
            Deserialize::deserialize(deserializer)?;
        let mut origin = Self {
            actor,
            request,
            ..Self::default()
        };
        let Some(text) = text else {
            return Ok(origin);
        };
        let mut parts = text.split(SEPARATOR);
        let (reason, approval) = split_approval(parts.next().unwrap_or_default());
        // A text that begins with its tail has no reason.
        if !text.starts_with(SEPARATOR) {
            origin.reason = Some(reason.into());
        }
        if let Some(json) = approval {
            origin.approval = parse(APPROVAL, json);
        }
        for field in parts {
            origin.read_field(field);
        }
        Ok(origin)
    }
}
