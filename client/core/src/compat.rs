//! Reads what nodes up to release 0.3.0 say only in a sentence. No other Rust code may branch on a node's wording.
//!
//! Released clients match the same words, so `node/tests/http_api/codes.rs` keeps nodes from changing them.

use pennon_evaluator::Code;

/// The code of a problem of this type.
pub fn problem_code(problem_type: Code, detail: &str) -> Code {
    match problem_type {
        Code::Forbidden if detail.contains("in no project") => Code::NoProject,
        Code::NoQuorum if detail.contains("=stale") => Code::ReadWithoutQuorum,
        Code::NotFound if detail.contains("unknown path") => Code::UnknownPath,
        Code::NotFreshEnough if detail.contains("=stale") => Code::PastStalenessBound,
        Code::Validation if detail.contains("keep or overwrite") => Code::SegmentDiffers,
        Code::Validation if detail.contains("name the one column") => Code::AmbiguousColumn,
        Code::Validation if detail.contains("no sign-in") => Code::NotSignedIn,
        Code::Validation if detail.contains("write https://") => Code::TlsRequired,
        other => other,
    }
}

/// The code of a rejected event, if it is one that a client acts on.
pub(crate) fn event_code(detail: &str) -> Option<Code> {
    if detail.starts_with("unknown field") {
        return Some(Code::UnknownField);
    }
    detail
        .starts_with("at is in the future")
        .then_some(Code::FutureTime)
}

/// The segment that a `forbidden` problem is about.
pub fn forbidden_segment(detail: &str) -> Option<&str> {
    let (_, rest) = detail.split_once("but changing the segment ")?;
    rest.split(' ').next()
}

/// How a `forbidden` problem describes the caller's token.
pub fn caller(detail: &str) -> Option<&str> {
    Some(detail.split_once(", and this needs")?.0)
}
