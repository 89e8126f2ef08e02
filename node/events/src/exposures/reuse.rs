//! Tells an event whose id was used for something else from a copy.

use pennon_raft_store::exposures::{Body, Event, Exposures, Stored};

/// What came of a client's event.
pub type Taken = Result<Stored, Reuse>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reuse {
    #[error(
        "this id was already used for an event with another subject, variant or value; give each event its own id"
    )]
    OtherContents,
    #[error(
        "this id was already used for another metric, which needs all nodes to be upgraded first"
    )]
    OtherMetric,
    /// It is a duplicate, and keeps this time.
    #[error("this outcome was already recorded with another time")]
    OtherTime(u64),
}

/// For each event, whether a node below feature level 9 would take it for a duplicate of another metric's outcome.
pub(super) fn of_other_metrics<'a>(
    store: &Exposures,
    events: impl Iterator<Item = &'a Event>,
) -> Vec<bool> {
    let mut first = foldhash::HashMap::default();
    let is_reused = |event: &'_ Event| {
        let Body::Outcome { metric, .. } = &event.body else {
            return false;
        };
        let earlier = first
            .entry(event.sent_id().to_owned())
            .or_insert_with(|| metric.clone());
        earlier != metric || store.has_id_for_other_metric(event)
    };
    events.map(is_reused).collect()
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
                if matches!(stored, Stored::Held(_)) && store.has_other_contents(event) {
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

/// Puts the events that [`of_other_metrics`] has kept out back into their places.
pub(super) fn merged(is_reused: &[bool], taken: Vec<Taken>) -> Vec<Taken> {
    let mut taken = taken.into_iter();
    let early = is_reused.iter().map_while(|is_reused| match is_reused {
        true => Some(Err(Reuse::OtherMetric)),
        false => taken.next(),
    });
    early.collect()
}
