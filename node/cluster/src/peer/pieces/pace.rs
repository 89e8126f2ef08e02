//! The size of the next piece for each peer. It follows the delay that pieces add to the link's round trip.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The piece that a link of unknown bandwidth begins with. A request up to this size needs no pieces.
pub(in crate::peer) const FIRST_LEN: usize = 8 << 10;
const LEN_MIN: usize = 4 << 10;
const LEN_MAX: usize = 1 << 20;
/// How long a piece may delay a heartbeat. On a longer link it is the round trip, whose jitter would keep pieces small.
const DELAY_MAX: Duration = Duration::from_millis(80);
const LEN_VALID_FOR: Duration = Duration::from_secs(2);
const ROUND_TRIP_VALID_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(in crate::peer) struct Paces(Mutex<BTreeMap<String, Pace>>);

#[derive(Default)]
struct Pace {
    /// The size of the next piece, and when that was measured.
    len: Option<(usize, Instant)>,
    /// The shortest time that a piece took, and when.
    round_trip: Option<(Duration, Instant)>,
}

impl Pace {
    fn len(&self) -> usize {
        let valid = self.len.filter(|(_, at)| at.elapsed() <= LEN_VALID_FOR);
        valid.map_or(FIRST_LEN, |(len, _)| len)
    }

    /// Only a small call, such as the poll for events each second, can show that the round trip has grown.
    fn round_trip(&mut self, took: Duration, is_small: bool) -> Duration {
        let holds = |(shortest, at): &(Duration, Instant)| {
            *shortest < took && !(is_small && at.elapsed() > ROUND_TRIP_VALID_FOR)
        };
        let shortest = self
            .round_trip
            .filter(holds)
            .unwrap_or((took, Instant::now()));
        self.round_trip.insert(shortest).0
    }
}

impl Paces {
    fn with<T>(&self, address: &str, work: impl FnOnce(&mut Pace) -> T) -> T {
        let mut paces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        work(paces.entry(address.into()).or_default())
    }

    pub(super) fn len(&self, address: &str) -> usize {
        self.with(address, |pace| pace.len())
    }

    /// Notes that so many bytes took so long. If that includes the peer's work, it cannot show that the link is slow.
    pub(super) fn note(&self, address: &str, moved: usize, took: Duration, includes_work: bool) {
        self.with(address, |pace| {
            let is_small = moved < LEN_MIN;
            let round_trip = pace.round_trip(took, is_small);
            let (delay, allowed) = (took - round_trip, DELAY_MAX.max(round_trip));
            if is_small || delay > allowed && includes_work {
                return;
            }
            let len = pace.len();
            let len = if delay > allowed {
                len / 2
            } else if delay <= allowed / 2 && moved >= len {
                2 * len
            } else {
                len
            };
            pace.len = Some((len.clamp(LEN_MIN, LEN_MAX), Instant::now()));
        });
    }

    pub(super) fn start_over(&self, address: &str) {
        self.with(address, |pace| pace.len = None);
    }
}
