//! Evaluation counts: evaluations add to [`Counts`], and a [`Reporter`](crate::reporter::Reporter) turns them into requests.
//! The protocol is in the section "Usage" of `docs/internals/streams.md`.

mod counts;
mod table;

pub use counts::Counts;
pub(crate) use counts::{Key, ReadResult};

/// The first 128 bytes of a name that the application chose.
pub(crate) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(128)]
}
