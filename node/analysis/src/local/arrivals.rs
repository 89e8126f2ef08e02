//! Notices outcomes that have stopped arriving, that have a gap, or that are misdated.
//!
//! It reads only first exposures, so it finds the same in an environment that keeps no repeats.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use pennon_editing::time::in_words;

use super::Phase;
use crate::query::{GRACE_MS, Measure, NEVER_MS};
use crate::sums::{Arrivals, DAY_MS};

/// A shorter silence is not reported.
const SILENCE_MIN_MS: u64 = 3_600_000;
/// A silence up to this long may be a weekend, so only the subjects that enrolled in it count as evidence.
const WEEKEND_MS: u64 = 3 * DAY_MS;
/// Of so many expected outcomes, none arrives by chance once in 22,000 times.
const EXPECTED_MIN: f64 = 10.0;
const EARLY_MIN: i64 = 20;

impl Phase<'_> {
    pub(super) fn arrivals(&self) -> Arrivals {
        let mut measures = self.query.measures();
        // Of the metrics that read one event, the longest window has the most evidence.
        measures.sort_by_key(|measure| (measure.event, Reverse(measure.closes_ms)));
        measures.dedup_by_key(|measure| measure.event);
        let mut arrivals = Arrivals::default();
        for measure in measures {
            let event = measure.event;
            let mut silences = self.gaps(measure);
            for gap in &silences {
                arrivals.stalled.push(format!(
                    "there is no outcome of {event} from {} to {}, although some were to be expected; \
                     subjects whose window overlaps that time do not count, so import the missing ones",
                    in_words(gap.start),
                    in_words(gap.end)
                ));
            }
            if let Some(last_ms) = self.stalled_since(measure) {
                silences.push(last_ms..NEVER_MS);
                arrivals.stalled.push(format!(
                    "the last outcome of {event} is from {}, although more were to be expected; \
                     only subjects whose window closed by then count, so check the service or job that sends them",
                    in_words(last_ms)
                ));
            }
            if !silences.is_empty() {
                arrivals.silences.insert(event.into(), silences);
            }
            arrivals.misdated.extend(self.misdated(measure));
        }
        arrivals
    }

    /// The time of the last outcome, if more were to be expected and no watermark says how far they are complete.
    fn stalled_since(&self, measure: Measure<'_>) -> Option<u64> {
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
        if self.query.now_ms < last_ms + SILENCE_MIN_MS || last_ms >= measure.until_ms {
            return None;
        }
        let expected = self.expected_in(last_ms..self.query.now_ms, measure);
        (expected >= EXPECTED_MIN).then_some(last_ms)
    }

    /// Finds days without an outcome before a later one, or before the watermark, which an empty import advances too.
    fn gaps(&self, measure: Measure<'_>) -> Vec<Range<u64>> {
        let event = measure.event;
        let mut days = BTreeMap::new();
        let outcomes = self.index.outcomes(event).iter();
        let times = outcomes.filter(|one| one.times > 0).map(|one| one.time_ms);
        for time_ms in times.chain(self.query.watermarks.get(event).copied()) {
            let (first_ms, last_ms) = days.entry(time_ms / DAY_MS).or_insert((time_ms, time_ms));
            *first_ms = time_ms.min(*first_ms);
            *last_ms = time_ms.max(*last_ms);
        }
        let neighbors = days.values().zip(days.values().skip(1));
        let silences = neighbors.map(|((_, last_ms), (next_ms, _))| *last_ms..*next_ms);
        // Outcomes may well stop while the flag is off.
        let unpaused = |time_ms| self.query.unpaused_ms(time_ms);
        let gaps = silences.filter(|silence| {
            unpaused(silence.end) > unpaused(silence.start) + WEEKEND_MS
                && Some(silence.start) >= self.first_ms
                && silence.start < measure.until_ms
                && self.expected_in(silence.clone(), measure) >= EXPECTED_MIN
        });
        gaps.collect()
    }

    /// How many subjects should have had their first outcome in a silence, if they take as long as those before it did.
    fn expected_in(&self, silence: Range<u64>, measure: Measure<'_>) -> f64 {
        let last_ms = silence.start;
        let mut delays = vec![u64::MAX; self.subjects.len()];
        for (outcome, position) in self.outcomes(measure.event) {
            if let Some(at) = position.filter(|_| outcome.time_ms <= last_ms)
                && let Some(ms) = outcome.time_ms.checked_sub(self.subjects[at].first_ms)
            {
                delays[at] = delays[at].min(ms);
            }
        }
        let mut firsts = Vec::from_iter(self.subjects.iter().map(|one| one.first_ms));
        firsts.sort_unstable();
        let enrolled_by = |time_ms: u64| firsts.partition_point(|ms| *ms <= time_ms) as f64;
        let until_ms = silence.end.min(measure.until_ms);
        let is_long = silence.end > last_ms + WEEKEND_MS;
        let shares = delays
            .into_iter()
            .filter(|ms| *ms <= measure.closes_ms)
            .map(|delay_ms| {
                let observed = enrolled_by(last_ms - delay_ms);
                let excused = if is_long {
                    observed
                } else {
                    enrolled_by(last_ms)
                };
                // One outcome stands for at most one other, so that an unusual delay proves nothing.
                ((enrolled_by(until_ms.saturating_sub(delay_ms)) - excused) / observed)
                    .clamp(0.0, 1.0)
            });
        shares.sum()
    }

    fn misdated(&self, measure: Measure<'_>) -> Option<String> {
        // At first, what regular users did on the day before the test outnumbers what they have done since.
        let span = self.onset.span(self.query);
        let is_young = self.query.now_ms.min(*span.end()) < span.start() + 3 * DAY_MS;
        let since_ms = if is_young { *span.start() } else { 0 };
        // A variant that converts sooner loses more of its outcomes, so each is counted apart.
        let mut counts = vec![[0; 2]; self.query.variants.len()];
        for (outcome, position) in self.outcomes(measure.event) {
            let Some(at) = position.filter(|_| outcome.time_ms >= since_ms) else {
                continue;
            };
            let Ok(variant) = usize::try_from(self.subjects[at].variant) else {
                continue;
            };
            let [before, after] = &mut counts[variant];
            match self.subjects[at].first_ms.saturating_sub(outcome.time_ms) {
                ..=GRACE_MS => *after += i64::from(outcome.times),
                lead_ms if lead_ms <= DAY_MS => *before += i64::from(outcome.times),
                _ => {}
            }
        }
        let mut variants = counts.into_iter().zip(&self.query.variants);
        let ([before, after], variant) =
            variants.find(|([before, after], _)| *before >= EARLY_MIN && before > after)?;
        Some(format!(
            "with {variant}, {before} outcomes of {} are dated up to a day before their exposure \
             and do not count, and only {after} after it; \
             check their time zone, and that they have a time of day",
            measure.event
        ))
    }
}
