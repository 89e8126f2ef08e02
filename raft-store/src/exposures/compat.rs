//! How events and side records hold their fields below feature level 11, where they have no [tail].

use smol_str::format_smolstr;

use super::{Checkpoint, Event, Loss};
use crate::model::level::{ANALYSIS, GUARDS, TAILS};
use crate::storage::tail;

/// Starts the stored id of an event from a browser token. Senders cannot use a slash in an id.
const BROWSER: &str = "browser/";

/// Separates the stored id of an exposure from its context in JSON. Senders cannot use a space in an id.
const CONTEXT: char = ' ';

/// Starts the name of a loss record.
const LOSS: &str = "lost ";

pub(super) fn is_from_browser(id: &str) -> bool {
    id.starts_with(BROWSER)
}

pub(super) fn sent_id(id: &str) -> &str {
    let id = id.split_once(CONTEXT).map_or(id, |(id, _)| id);
    id.strip_prefix(BROWSER).unwrap_or(id)
}

pub(super) fn context(id: &str) -> Option<&str> {
    Some(id.split_once(CONTEXT)?.1)
}

/// An id with its tail, but without a marked context.
pub(super) fn without_context(id: &str) -> String {
    let (head, tail) = id.split_at(tail::head(id).len());
    [head.split_once(CONTEXT).map_or(head, |(id, _)| id), tail].concat()
}

impl Event {
    /// Gives it the form that every node of a cluster at this feature level reads. Older nodes would take a tail for
    /// part of the id. Below level 9 this drops the context, and below level 8 that a browser sent it.
    pub fn downgrade(&mut self, level: u32) {
        if level >= TAILS {
            return;
        }
        let is_marked = self.is_from_browser() && level >= GUARDS;
        let prefix = if is_marked { BROWSER } else { "" };
        let id = self.sent_id();
        self.id = match self.encoded_context().filter(|_| level >= ANALYSIS) {
            Some(context) => format_smolstr!("{prefix}{id}{CONTEXT}{context}"),
            None => format_smolstr!("{prefix}{id}"),
        };
    }
}

/// The number in a side record: a count of a sink, or the end of a loss.
pub(super) fn number(checkpoint: &Checkpoint) -> Option<u64> {
    checkpoint.lost_until_ms
}

pub(super) fn set_number(checkpoint: &mut Checkpoint, number: Option<u64>) {
    checkpoint.lost_until_ms = number;
}

/// The name of a loss record. It is the same at every level, so that an extension replaces the record.
pub(super) fn loss_name(loss: &Loss) -> String {
    let cause = serde_json::json!(loss.cause);
    let cause = cause.as_str().unwrap_or_default();
    format!("{LOSS}{cause} {} {}", loss.since_ms, loss.scope)
}

pub(super) fn loss(name: &str, checkpoint: &Checkpoint) -> Option<Loss> {
    let mut parts = name.strip_prefix(LOSS)?.splitn(3, ' ');
    Some(Loss {
        cause: serde_json::from_value(parts.next()?.into()).ok()?,
        since_ms: parts.next()?.parse().ok()?,
        until_ms: number(checkpoint)?,
        scope: parts.next()?.into(),
    })
}
