//! What the reason of a change said before origins had tagged fields.

/// From level 8 to 10, this separated a reason from the JSON of its approval.
pub(crate) const APPROVAL_MARKER: char = '\u{3}';

/// Starts the reason of `pennon apply`. Before 0.4.0, nothing else told its changes from others.
pub const APPLIED_REASON: &str = "applied from files";

/// Splits a stored reason into the caller's words and the JSON of an approval.
pub(crate) fn split_approval(reason: &str) -> (&str, Option<&str>) {
    match reason.split_once(APPROVAL_MARKER) {
        Some((words, approval)) => (words, Some(approval)),
        None => (reason, None),
    }
}

/// Whether a change that does not record whether it came from files was made by `pennon apply`.
pub fn has_applied_reason(reason: Option<&str>) -> bool {
    let rest = reason.and_then(|reason| reason.strip_prefix(APPLIED_REASON));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':') || rest.starts_with(" ("))
}
