//! The request-id window: a retry gets the first answer instead of a second effect (I9).
//!
//! Source configuration, replicated, decided by `apply` alone: what is remembered, for how long, and in
//! which order it is forgotten depends only on the number of committed requests. Not on time: the
//! time of day of a leader may jump by a month, and a request of a second ago must be known then. It
//! is kept in memory because `apply` must not wait for a disk, and in every snapshot because it must
//! survive.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::model::command::{Kind, Outcome, RequestId};
use crate::model::level::Features;

/// Requests remembered, the newest ones.
pub const REQUESTS_MAX: usize = 100_000;

/// A list of results up to this length, such as that of a kill switch with its records, is kept as long as its request.
const SHORT_LEN_MAX: usize = 4;
/// The results in all longer lists together.
const RESULTS_MAX: usize = 200_000;

/// One remembered request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// Position in the order of arrival.
    pub sequence: u64,
    /// The caller's name and the hash of what was asked.
    pub request: RequestId,
    /// Leader time of the first decision.
    pub time_ms: u64,
    /// The first answer.
    pub outcome: Outcome,
}

impl Remembered {
    /// The length of its list of results, unless that is short.
    fn long_len(&self) -> Option<usize> {
        match &self.outcome {
            Outcome::Written { results, .. } if results.len() > SHORT_LEN_MAX => {
                Some(results.len())
            }
            _ => None,
        }
    }

    /// Keeps only the results that a response needs: the first object, and the pending change if one was made.
    fn shortened(&self) -> Self {
        let mut short = self.clone();
        if let Outcome::Written { results, .. } = &mut short.outcome {
            let mut others = results.iter().skip(1);
            let pending = others.find(|one| one.object.kind() == Kind::Pending);
            *results = results
                .first()
                .into_iter()
                .chain(pending)
                .cloned()
                .collect();
        }
        short
    }
}

/// What the window knows about a request id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Known {
    /// Never seen, or forgotten.
    New,
    /// Seen with the same content: this was the answer.
    Repeat(Arc<Remembered>),
    /// Seen with other content.
    Mismatch,
}

/// The window. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct DeduplicationTable {
    /// It knows nothing: see [`crate::level::Features`].
    off: bool,
    by_key: OrdMap<Arc<str>, Arc<Remembered>>,
    by_arrival: OrdMap<u64, Arc<str>>,
    next: u64,
    /// The requests with a long list of results, by arrival, and the sum of those lengths.
    long: OrdSet<u64>,
    long_results: usize,
}

impl DeduplicationTable {
    /// The same of a release that has a window, or has none.
    pub(crate) fn of(self, features: Features) -> DeduplicationTable {
        let off = !features.remembers();
        DeduplicationTable { off, ..self }
    }

    /// Looks a request up.
    pub fn look_up(&self, request: &RequestId) -> Known {
        if cfg!(debug_assertions) && self.off {
            return Known::New;
        }
        match self.by_key.get(&request.key) {
            None => Known::New,
            Some(seen) if seen.request.fingerprint == request.fingerprint => {
                Known::Repeat(seen.clone())
            }
            Some(_) => Known::Mismatch,
        }
    }

    /// Remembers the first answer to a request and forgets the oldest of too many.
    pub(crate) fn remember(&mut self, request: RequestId, time_ms: u64, outcome: Outcome) {
        let sequence = self.next;
        self.restore(Remembered {
            sequence,
            request,
            time_ms,
            outcome,
        });
        self.forget();
    }

    /// Puts back one remembered request from a snapshot.
    pub(crate) fn restore(&mut self, remembered: Remembered) {
        let key = remembered.request.key.clone();
        self.next = self.next.max(remembered.sequence.saturating_add(1));
        self.by_arrival.insert(remembered.sequence, key.clone());
        if let Some(len) = remembered.long_len() {
            self.long.insert(remembered.sequence);
            self.long_results += len;
        }
        self.by_key.insert(key, Arc::new(remembered));
    }

    fn forget(&mut self) {
        while self.by_key.len() > REQUESTS_MAX
            && let Some((sequence, _)) = self.by_arrival.get_min()
        {
            self.remove(*sequence);
        }
    }

    fn remove(&mut self, sequence: u64) -> Option<Arc<Remembered>> {
        self.long.remove(&sequence);
        let key = self.by_arrival.remove(&sequence)?;
        let removed = self.by_key.remove(&key)?;
        self.long_results -= removed.long_len().unwrap_or(0);
        Some(removed)
    }

    /// Takes the lists of objects from the oldest outcomes while there are too many. Their keys and versions stay (I9).
    pub(crate) fn shorten(&mut self) {
        while self.long_results > RESULTS_MAX
            && let Some(&oldest) = self.long.get_min()
        {
            if let Some(whole) = self.remove(oldest) {
                self.restore(whole.shortened());
            }
        }
    }

    /// Everything remembered, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Remembered>> {
        self.by_arrival
            .values()
            .filter_map(|key| self.by_key.get(key))
    }

    /// How many requests are remembered.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether nothing is remembered.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pennon_evaluator::Version;

    fn request(key: &str, fingerprint: u128) -> RequestId {
        RequestId {
            key: key.into(),
            fingerprint,
        }
    }

    fn written(version: u64) -> Outcome {
        Outcome::Written {
            version: Version::new(version).unwrap(),
            results: Vec::new(),
        }
    }

    #[test]
    fn a_repeat_gets_the_first_answer_and_other_content_is_a_mismatch() {
        let mut window = DeduplicationTable::default();
        assert_eq!(window.look_up(&request("a", 1)), Known::New);
        window.remember(request("a", 1), 10, written(7));
        match window.look_up(&request("a", 1)) {
            Known::Repeat(seen) => assert_eq!(seen.outcome, written(7)),
            other => panic!("{other:?}"),
        }
        assert_eq!(window.look_up(&request("a", 2)), Known::Mismatch);
    }

    #[test]
    fn the_oldest_goes_first_when_there_are_too_many_whatever_the_time() {
        let mut window = DeduplicationTable::default();
        for n in 0..=REQUESTS_MAX as u64 {
            let any_time = n * 7_919 % 1_000 * 86_400_000;
            window.remember(request(&n.to_string(), 0), any_time, written(n));
        }
        assert_eq!(window.len(), REQUESTS_MAX);
        assert_eq!(window.look_up(&request("0", 0)), Known::New);
        assert!(matches!(window.look_up(&request("1", 0)), Known::Repeat(_)));
        window.remember(request("late", 0), u64::MAX, written(1));
        assert_eq!(window.len(), REQUESTS_MAX);
        assert!(matches!(window.look_up(&request("2", 0)), Known::Repeat(_)));
    }

    #[test]
    fn old_outcomes_lose_their_objects_but_not_their_keys_also_after_a_restart() {
        use crate::model::command::{ObjectId, WriteResult};
        let outcome = |version, len| {
            let version = Version::new(version).unwrap();
            let result = WriteResult {
                object: ObjectId::flag("f"),
                version,
                previous: None,
            };
            let results = vec![result; len];
            Outcome::Written { version, results }
        };
        let mut window = DeduplicationTable::default();
        window.remember(request("short", 0), 0, outcome(1, SHORT_LEN_MAX));
        for n in 2..32 {
            if n == 15 {
                let stored = std::mem::take(&mut window);
                stored
                    .iter()
                    .for_each(|seen| window.restore((**seen).clone()));
            }
            window.remember(request(&n.to_string(), 0), 0, outcome(n, 10_000));
            window.shorten();
        }
        for (key, version, len) in [
            ("short", 1, 4),
            ("2", 2, 1),
            ("11", 11, 1),
            ("12", 12, 10_000),
        ] {
            let Known::Repeat(seen) = window.look_up(&request(key, 0)) else {
                panic!("{key} was forgotten");
            };
            assert!(seen.outcome == outcome(version, len), "{key}");
        }
    }

    #[test]
    fn restoring_in_any_order_keeps_the_order_of_arrival() {
        let mut first = DeduplicationTable::default();
        for n in 0..10u64 {
            first.remember(request(&n.to_string(), 0), n, written(n));
        }
        let mut second = DeduplicationTable::default();
        for seen in first.iter().cloned().collect::<Vec<_>>().into_iter().rev() {
            second.restore((*seen).clone());
        }
        assert!(first.iter().eq(second.iter()));
        assert_eq!(first.next, second.next);
    }
}
