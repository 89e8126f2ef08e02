//! A table of the exposures that were recorded lately.
//!
//! What must hold: looking takes no lock, allocates nothing and reads eight numbers that stand side by
//! side; noting writes one. An exposure that was noted is known until its time is over or its place was
//! needed for others; what was never noted is taken for known with a chance of one in 2^36. Of threads that
//! note the same at the same moment, one is told that it is new.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of cells: 256 KiB.
const LEN: usize = 1 << 15;
/// The cells that an exposure can be in, as many as a cache line has.
const SET_LEN: usize = 8;
/// The bits of a cell that hold the second in which it was noted; they begin anew after 194 days. The
/// others are of the hash.
const TIME: u64 = (1 << 24) - 1;
/// Threads may read the time some milliseconds apart, so one can find what was noted a second later.
const AHEAD: u64 = 1;

/// What was recorded lately, by hash.
pub(super) struct Lately {
    cells: Box<[AtomicU64]>,
    /// In seconds.
    window: u64,
}

impl Lately {
    pub(super) fn new(window: Duration) -> Lately {
        Lately {
            cells: (0..LEN).map(|_| AtomicU64::new(0)).collect(),
            window: window.as_secs(),
        }
    }

    /// Says whether this was noted within the window.
    pub(super) fn knows(&self, hash: u64, now: Duration) -> bool {
        let cell = cell_of(hash, now);
        let set = self.set_of(hash).iter();
        set.map(|found| found.load(Ordering::Relaxed))
            .any(|found| self.is_same(found, cell))
    }

    /// Notes this, and says whether it is new. What was noted longest ago of its set makes room.
    pub(super) fn note(&self, hash: u64, now: Duration) -> bool {
        let cell = cell_of(hash, now);
        loop {
            // Each cell is read once, and the oldest taken only as it was read: whoever else notes this
            // chose the same one, or finds it here.
            let mut oldest: Option<(u64, u64, &AtomicU64)> = None;
            for place in self.set_of(hash) {
                let found = place.load(Ordering::Relaxed);
                if self.is_same(found, cell) {
                    return false;
                }
                let rank = match found {
                    0 => u64::MAX,
                    found => age(found, cell),
                };
                if oldest.is_none_or(|(older, ..)| rank > older) {
                    oldest = Some((rank, found, place));
                }
            }
            let Some((_, found, place)) = oldest else {
                return true;
            };
            let taken = place.compare_exchange(found, cell, Ordering::Relaxed, Ordering::Relaxed);
            if taken.is_ok() {
                return true;
            }
        }
    }

    fn set_of(&self, hash: u64) -> &[AtomicU64] {
        let first = hash as usize % (LEN / SET_LEN) * SET_LEN;
        self.cells.get(first..first + SET_LEN).unwrap_or_default()
    }

    fn is_same(&self, found: u64, cell: u64) -> bool {
        found & !TIME == cell & !TIME && age(found, cell) <= self.window + AHEAD
    }
}

/// What stands in a cell. It is never 0, which is what stands in one that was never used.
fn cell_of(hash: u64, now: Duration) -> u64 {
    (hash | (TIME + 1)) & !TIME | now.as_secs() & TIME
}

/// The seconds between two cells, and `AHEAD`.
fn age(found: u64, cell: u64) -> u64 {
    cell.wrapping_sub(found).wrapping_add(AHEAD) & TIME
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn what_was_noted_is_known_for_the_window() {
        let lately = Lately::new(s(600));
        for (hash, began) in [(0, 0), (7 << 40, 5), (u64::MAX, TIME - 10)] {
            assert!(!lately.knows(hash, s(began)));
            assert!(lately.note(hash, s(began)));
            assert!(!lately.note(hash, s(began)), "only once");
            for later in [0, 1, 599, 600] {
                assert!(lately.knows(hash, s(began + later)), "{hash} {later}");
            }
            assert!(!lately.knows(hash, s(began + 601)));
            assert!(lately.note(hash, s(began + 601)));
            // A thread that read the time a moment before.
            assert!(lately.knows(hash, s(began + 600)));
        }
    }

    #[test]
    fn the_oldest_of_a_set_makes_room() {
        let lately = Lately::new(s(600));
        let known = |now| {
            (1..=9)
                .map(|n| lately.knows(n << 40, s(now)))
                .collect::<Vec<_>>()
        };
        assert!((1..=8).all(|n| lately.note(n << 40, s(n))));
        assert_eq!(
            known(9),
            [true, true, true, true, true, true, true, true, false]
        );
        assert!(lately.note(9 << 40, s(9)));
        assert_eq!(
            known(9),
            [false, true, true, true, true, true, true, true, true]
        );
    }

    #[test]
    fn of_many_threads_one_is_told_that_it_is_new() {
        let lately = Lately::new(s(600));
        let new = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for n in 1..1_000_u64 {
                        let hash = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                        let first = !lately.knows(hash, s(1)) && lately.note(hash, s(1));
                        new.fetch_add(u64::from(first), Ordering::Relaxed);
                    }
                });
            }
        });
        assert_eq!(new.into_inner(), 999);
    }
}
