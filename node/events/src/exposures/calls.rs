//! The calls between members for events. Field order is part of the wire format.

use pennon_cluster::calls;
use pennon_raft_store::exposures::{Event, Evicted, Offer, Place};
use pennon_raft_store::tail::Tail;
use serde::{Deserialize, Serialize};

// Events and side records. A response of `None` means that the peer's store is unavailable.
calls! {
    /// Events to store, with their periods.
    "events-hold", Bulk: HoldEventsCall { events: Vec<(Option<u64>, Event)> } -> StoreResult;
    "events-offer", Bulk: OfferCall { from: Place, with_events: bool } -> Option<Offer> where {
        fn response_tail(offer: &mut Option<Offer>) -> Option<&mut Tail> {
            Some(&mut offer.as_mut()?.tail)
        }
    };
    "events-evicted", Bulk: EvictedCall { environment: String } -> Option<Evicted>;
}

/// The response to a request to hold events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreResult {
    /// It holds all of them, durably.
    Stored,
    /// It does not hold all of them, and cannot.
    Failed,
    /// It has too much to do.
    Busy,
}
