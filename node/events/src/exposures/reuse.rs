//! Tells an event whose id was used for something else from a copy.

use pennon_raft_store::exposures::{Event, Exposures, Stored};

/// What came of a client's event.
pub type Taken = Result<Stored, Reuse>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reuse {
    #[error(
        "this id was already used for an event with another subject, variant or value; give each event its own id"
    )]
    OtherContents,
    /// It is a duplicate, and keeps this time.
    #[error("this outcome was already recorded with another time")]
    OtherTime(u64),
}

/// What came of the events that the store was given. One with a reused id loses its period, and so is not shared.
/// `sent_ms` has the times that their sender gave them, or 0.
pub(super) fn sort_out(
    store: &Exposures,
    events: &mut [(Option<u64>, Event)],
    stored: Vec<Stored>,
    sent_ms: &[u64],
) -> Vec<Taken> {
    let taken =
        events
            .iter_mut()
            .zip(stored)
            .zip(sent_ms)
            .map(|(((period, event), stored), sent_ms)| {
                if matches!(stored, Stored::Duplicate(_)) && store.has_other_contents(event) {
                    *period = None;
                    return Err(Reuse::OtherContents);
                }
                if event.is_outcome() && ![0, event.time_ms].contains(sent_ms) {
                    return Err(Reuse::OtherTime(event.time_ms));
                }
                Ok(stored)
            });
    taken.collect()
}
