//! Notices outcomes that have stopped arriving, or that are misdated.
//!
//! It reads only first exposures, so it finds the same in an environment that keeps no repeats.

use pennon_editing::time::in_words;

use super::Phase;
use crate::query::{GRACE_MS, Measure};
use crate::sums::{Arrivals, DAY_MS};

/// A shorter silence is not reported.
const SILENCE_MIN_MS: u64 = 3_600_000;
/// Of so many expected outcomes, none arrives by chance once in 22,000 times.
const EXPECTED_MIN: f64 = 10.0;
const EARLY_MIN: i64 = 20;

impl Phase<'_> {
    pub(super) fn arrivals(&self) -> Arrivals {
        let mut measures = self.query.measures();
        measures.sort_by_key(|measure| measure.event);
        measures.dedup_by_key(|measure| measure.event);
        Arrivals {
            stalled: measures
                .iter()
                .filter_map(|one| self.stalled(*one))
                .collect(),
            misdated: measures
                .iter()
                .filter_map(|one| self.misdated(*one))
                .collect(),
        }
    }

    fn stalled(&self, measure: Measure<'_>) -> Option<String> {
        let event = measure.event;
        if self.query.watermarks.contains_key(event) {
            return None;
        }
        let last_ms = self
            .index
            .outcomes(event)
            .iter()
            .map(|one| one.time_ms)
            .max()?;
        if self.query.now_ms < last_ms + SILENCE_MIN_MS {
            return None;
        }
        let later = self
            .subjects
            .iter()
            .filter(|one| one.first_ms > last_ms)
            .count();
        let mut has_outcome = vec![false; self.subjects.len()];
        for (outcome, position) in self.outcomes(measure) {
            if let Some(at) = position {
                has_outcome[at] |= outcome.time_ms >= self.subjects[at].first_ms;
            }
        }
        let active = has_outcome.iter().filter(|has| **has).count();
        let share = active as f64 / (self.subjects.len() - later) as f64;
        (share * later as f64 >= EXPECTED_MIN).then(|| {
            format!(
                "the last outcome of {event} is from {}, although {later} subjects enrolled later; \
                 if a job imports them, check it, and give it --complete-until",
                in_words(last_ms)
            )
        })
    }

    fn misdated(&self, measure: Measure<'_>) -> Option<String> {
        // At first, what regular users did on the day before the test outnumbers what they have done since.
        let span = self.onset.span(self.query);
        let is_young = self.query.now_ms.min(*span.end()) < span.start() + 3 * DAY_MS;
        let since_ms = if is_young { *span.start() } else { 0 };
        let (mut before, mut after) = (0, 0);
        for (outcome, position) in self.outcomes(measure) {
            let Some(at) = position.filter(|_| outcome.time_ms >= since_ms) else {
                continue;
            };
            match self.subjects[at].first_ms.saturating_sub(outcome.time_ms) {
                ..=GRACE_MS => after += i64::from(outcome.times),
                lead_ms if lead_ms <= DAY_MS => before += i64::from(outcome.times),
                _ => {}
            }
        }
        (before >= EARLY_MIN && before > after).then(|| {
            format!(
                "{before} outcomes of {} are dated up to a day before their exposure \
                 and do not count, and only {after} after it; \
                 check their time zone, and that they have a time of day",
                measure.event
            )
        })
    }
}
