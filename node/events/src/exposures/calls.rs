//! The calls between members for events. Field order is part of the wire format.

use pennon_cluster::calls;
use pennon_raft_store::exposures::{Counted, Dated, Event, Evicted, Offer, Place};
use pennon_raft_store::tail::Tail;
use serde::{Deserialize, Serialize};

// Events and side records. A response of `None` means that the peer's store is unavailable.
calls! {
    /// Events to store, with their periods.
    "events-hold", Bulk: HoldEventsCall { events: Vec<(Option<u64>, Event)> } -> Held;
    "events-offer", Bulk: OfferCall { from: Place, with_events: bool } -> Option<Offer> where {
        fn response_tail(offer: &mut Option<Offer>) -> Option<&mut Tail> {
            Some(&mut offer.as_mut()?.tail)
        }
    };
    "events-evicted", Bulk: EvictedCall { environment: String } -> Option<Evicted>;
    /// Below feature level 4, in place of [`HoldEventsCall`].
    "exposures-hold", Bulk: HoldCall { events: Vec<Dated> } -> Held;
    /// Below feature level 4, in place of [`OfferCall`].
    "exposures-missed", Bulk: MissedCall { from: Place } -> Option<Missed>;
    /// Below feature level 4, in place of [`EvictedCall`].
    "exposures-old", Bulk: OldCountsCall -> Option<OldCounts>;
}

/// The response to a request to hold events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Held {
    /// It holds all of them, durably.
    All,
    /// It does not hold all of them, and cannot.
    Not,
    /// It has too much to do.
    Busy,
}

/// A page of the events that the caller missed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missed {
    /// The newest period.
    pub newest: u64,
    /// Whether it has forgotten some of it but for the counts.
    pub has_forgotten: bool,
    pub events: Vec<Dated>,
    pub next: Place,
    pub more: bool,
}

/// The newest period and the counts of those that are not held any more.
pub type OldCounts = (u64, Vec<(Counted, u64)>);
