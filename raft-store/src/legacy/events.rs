//! Event data as clusters below feature level 11 stored it, without [tails](crate::tail).
//!
//! | Data | Stored form | Written |
//! |---|---|---|
//! | A chunk of events | Format 1: only exposures, without a time, of any environments | Below level 4 |
//! | That a browser sent an event | `browser/` before its id | Levels 8 to 10 |
//! | The unit and attributes of an exposure | A space and their JSON after its id | Levels 9 and 10 |
//! | The number in a side record | The checkpoint's `lost_until_ms` | Below level 11 |
//! | A loss | The side record's name, and its number as the end | Below level 11 |
//!
//! Senders cannot use a slash or a space in an id, so no other id looks like these.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

/// The format of a chunk of [`Exposure`]s.
pub(crate) const CHUNK_FORMAT: u8 = 1;

const BROWSER_PREFIX: &str = "browser/";
const CONTEXT_SEPARATOR: char = ' ';

/// An event in a chunk of format 1. The layout is frozen.
#[derive(Deserialize)]
pub(crate) struct Exposure {
    pub(crate) id: String,
    pub(crate) environment: String,
    pub(crate) flag: String,
    pub(crate) variant: String,
    pub(crate) subject_key: String,
    pub(crate) version: u64,
    pub(crate) experiment: Option<String>,
    /// The client's timestamp as sent, valid or not.
    pub(crate) at: Option<String>,
}

/// Whether a stored id is marked as sent by a browser.
pub(crate) fn is_from_browser(id: &str) -> bool {
    id.starts_with(BROWSER_PREFIX)
}

/// A stored id without its markers.
pub(crate) fn sent_id(id: &str) -> &str {
    let id = id.split_once(CONTEXT_SEPARATOR).map_or(id, |(id, _)| id);
    id.strip_prefix(BROWSER_PREFIX).unwrap_or(id)
}

/// The JSON of the context in a stored id.
pub(crate) fn context(id: &str) -> Option<&str> {
    let (_, json) = id.split_once(CONTEXT_SEPARATOR)?;
    Some(json)
}

/// The number in a side record without a tail.
pub(crate) fn number(lost_until_ms: Option<u64>) -> Option<u64> {
    lost_until_ms
}

/// The loss in a side record without a tail, which is named `lost CAUSE SINCE_MS SCOPE`. `None` for any other record.
pub(crate) fn loss<T: DeserializeOwned>(name: &str, lost_until_ms: Option<u64>) -> Option<T> {
    let mut parts = name.strip_prefix("lost ")?.splitn(3, ' ');
    let cause = parts.next()?;
    let since_ms: u64 = parts.next()?.parse().ok()?;
    let scope = parts.next()?;
    let until_ms = number(lost_until_ms)?;
    let loss = json!({"cause": cause, "since_ms": since_ms, "until_ms": until_ms, "scope": scope});
    serde_json::from_value(loss).ok()
}
