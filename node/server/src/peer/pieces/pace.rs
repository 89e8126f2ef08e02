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
/// How long a measurement holds.
const VALID_FOR: Duration = Duration::from_secs(2);
/// How long a peer that knows no pieces is sent none.
const WHOLE_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in crate::peer) struct Paces(Mutex<BTreeMap<String, Pace>>);

#[derive(Default)]
struct Pace {
    measured: Option<Measured>,
    whole_until: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Measured {
    len: usize,
    /// The shortest time that a piece took.
    round_trip: Duration,
    at: Instant,
}

impl Paces {
    fn with<T>(&self, address: &str, work: impl FnOnce(&mut Pace) -> T) -> T {
        let mut paces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pace = paces.entry(address.into()).or_default();
        pace.measured.take_if(|old| old.at.elapsed() > VALID_FOR);
        work(pace)
    }

    pub(super) fn len(&self, address: &str) -> usize {
        self.with(address, |pace| {
            pace.measured.map_or(FIRST_LEN, |now| now.len)
        })
    }

    /// Notes that so many bytes took so long. If that includes the peer's work, it cannot show that the link is slow.
    pub(super) fn note(&self, address: &str, moved: usize, took: Duration, includes_work: bool) {
        if moved < LEN_MIN {
            return;
        }
        self.with(address, |pace| {
            let before = pace.measured;
            let len = before.map_or(FIRST_LEN, |before| before.len);
            let round_trip = before.map_or(took, |before| before.round_trip.min(took));
            let (delay, allowed) = (took - round_trip, DELAY_MAX.max(round_trip));
            let len = if delay <= allowed / 2 && moved >= len {
                2 * len
            } else if delay > allowed && !includes_work {
                len / 2
            } else if delay > allowed {
                return;
            } else {
                len
            };
            pace.measured = Some(Measured {
                len: len.clamp(LEN_MIN, LEN_MAX),
                round_trip,
                at: Instant::now(),
            });
        });
    }

    pub(super) fn start_over(&self, address: &str) {
        self.with(address, |pace| pace.measured = None);
    }

    pub(super) fn knows_pieces(&self, address: &str) -> bool {
        self.with(address, |pace| {
            pace.whole_until.is_none_or(|until| until <= Instant::now())
        })
    }

    pub(super) fn note_no_pieces(&self, address: &str) {
        self.with(address, |pace| {
            pace.whole_until = Some(Instant::now() + WHOLE_FOR)
        });
    }
}
