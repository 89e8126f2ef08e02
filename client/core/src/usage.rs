//! Evaluation counts: evaluations add to [`Counts`], and a [`Reporter`] turns them into requests.
//! The protocol is in the section "Usage" of `docs/streams.md`.

mod counts;
mod reporter;
mod table;
mod used_flags;

pub use counts::Counts;
pub(crate) use counts::ReadResult;
pub use reporter::{CLOSE_TIME_MAX, Delivery, Origin, Reporter, SEND_TIME_MAX};
pub use used_flags::UsedFlags;

/// The first 128 bytes of a name that the application chose.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(128)]
}
