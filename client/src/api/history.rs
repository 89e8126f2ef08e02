//! Object history and the audit log.

use pennon_evaluator::Version;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::fields;
#[cfg(feature = "schema")]
use super::schema;

api_types! {
    /// A page of an object's history.
    struct HistoryPage {
        /// Changes, newest first.
        items: Vec<HistoryLine>,
        /// On the last page: what stays of trimmed changes, newest first, for merging files. Each stands for all changes
        /// since its `previous_version`, which were all from files or all manual.
        trimmed?: Vec<HistoryLine>,
        /// Hashes of the fields of other trimmed values, by which `pennon apply` recognizes an export of one.
        fingerprints?: Vec<u32>,
        /// The version that was read.
        version: Version as "schema::Version",
        /// The `before` cursor of the next page.
        #[serde(default, deserialize_with = "fields::text")]
        next?: String,
    }

    /// A change to one object.
    struct HistoryLine {
        /// The version of the change.
        version: Version as "schema::Version",
        /// The object's previous version, if it existed.
        previous_version?: Version as "schema::Version",
        /// The operation.
        #[serde(default)]
        op: String [extend("enum" = ["put", "delete"])],
        /// Time, actor and reason.
        #[serde(flatten)]
        origin: Origin,
        /// The previous value: null if there was none, omitted if it is no longer retained.
        #[serde(default, skip_serializing_if = "Replaced::is_not_retained")]
        before: Replaced as "Value",
        /// The new value; null after a deletion.
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<Value>,
        /// True if `values=small` left out the values, so that `value` is null whatever the operation.
        values_omitted?: bool,
    }

    /// When, by whom and why a change was made.
    struct Origin {
        /// The leader's time, in RFC 3339.
        updated_at: String as "schema::Time",
        /// The actor.
        updated_by: String,
        /// The reason, if one was given.
        reason?: String,
        /// Who approved it, or overrode the requirement.
        approved_by?: String,
        /// With `approved_by`: whether it was an admin's override.
        is_override?: bool,
        /// Whether it applied files from version control. If absent, a reason that starts with "applied from files" says so.
        from_files?: bool,
        /// The name of the directory that `pennon sync` applied.
        directory?: String,
        /// If it restored a backup of this cluster: the version of that backup.
        backup_version?: u64,
        /// Hashes of the parts in which the applied files have adopted a manual change.
        agreed?: Vec<u32>,
        /// The idempotency key, if one was given.
        request_id?: String,
    }

    /// A page of the audit log. A version is never split across pages.
    struct Audit {
        /// Changes, newest first.
        items: Vec<AuditLine>,
        /// The version that was read.
        version: Version as "schema::Version",
        /// The number of changes examined. A page ends after 10,000, even if none matched.
        #[serde(default)]
        scanned: u64,
        /// The `before` cursor of the next page.
        #[serde(default, deserialize_with = "fields::text")]
        next?: String,
    }

    /// An entry of the audit log.
    struct AuditLine {
        /// The changed object.
        #[serde(flatten)]
        object: super::ObjectName,
        /// The version of the change.
        version: Version as "schema::Version",
        /// The object's previous version, if it existed.
        previous_version?: Version as "schema::Version",
        /// The operation.
        #[serde(default)]
        op: String [extend("enum" = ["create", "change", "delete"])],
        /// Time, actor and reason.
        #[serde(flatten)]
        origin: Origin,
        /// The previous value: null if there was none, omitted if it is no longer retained.
        #[serde(default, skip_serializing_if = "Replaced::is_not_retained")]
        before: Replaced as "Value",
        /// The new value; null after a deletion.
        #[serde(deserialize_with = "Option::deserialize")]
        after: Option<Value>,
        /// True if `values=small` left out the values, so that `after` is null whatever the operation.
        values_omitted?: bool,
        /// With `diff=lines`. Each starts with `+`, `-` or a space.
        lines?: Vec<String>,
        /// With `diff=lines`: what it changed, in one line.
        title?: String,
        /// With `title`, of a pending change: the same without its flag and environment.
        short_title?: String,
        /// With `short_title`: the latest event of its timeline, such as `suspended`.
        event?: String,
    }
}

/// What a change replaced.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Replaced {
    /// The object did not exist.
    Nothing,
    /// This value.
    Value(Value),
    /// What it was is not kept any more.
    #[default]
    NotRetained,
}

impl Replaced {
    /// Returns the value that was replaced, if there was one and it is still kept.
    pub fn value(&self) -> Option<&Value> {
        match self {
            Replaced::Value(value) => Some(value),
            Replaced::Nothing | Replaced::NotRetained => None,
        }
    }

    fn is_not_retained(&self) -> bool {
        *self == Replaced::NotRetained
    }
}

impl<'de> Deserialize<'de> for Replaced {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Replaced, D::Error> {
        Ok(match Value::deserialize(deserializer)? {
            Value::Null => Replaced::Nothing,
            value => Replaced::Value(value),
        })
    }
}
