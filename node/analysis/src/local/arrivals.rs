//! Notices outcomes that have stopped arriving, that lag, that have a gap, or that are misdated.
//!
//! It reads only first exposures, so it finds the same in an environment that keeps no repeats.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use pennon_editing::time::in_words;

use super::Phase;
use super::expected::ExpectedOutcomes;
use crate::query::{GRACE_MS, Measure, NEVER_MS};
use crate::sums::{Arrivals, DAY_MS};

/// A shorter silence is not reported.
const SILENCE_MIN_MS: u64 = 3_600_000;
/// A silence up to this long may be a weekend, so only the subjects that enrolled in it count as evidence.
const WEEKEND_MS: u64 = 3 * DAY_MS;
/// Of so many expected outcomes, none arrives by chance once in 22,000 times.
const EXPECTED_MIN: f64 = 10.0;
/// How far back, and in which steps, the start of a lag is sought.
const LAG_MAX_MS: u64 = 14 * DAY_MS;
const LAG_STEP_MS: u64 = DAY_MS / 4;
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
            let expected = ExpectedOutcomes::new(self, measure);
            let mut silences = self.gaps(measure, &expected);
            for gap in &silences {
                arrivals.stalled.push(format!(
                    "there is no outcome of {event} from {} to {}, although some were to be \
                     expected; subjects whose window overlaps that time do not count, \
                     so import the missing ones",
                    in_words(gap.start),
                    in_words(gap.end)
                ));
            }
            let stalled_ms = self.stalled_since(measure, &expected);
            let lagging_ms = self.lagging_since(measure, &expected);
            let earliest_ms = stalled_ms.into_iter().chain(lagging_ms).min();
            silences.extend(earliest_ms.map(|since_ms| since_ms..NEVER_MS));
            if let Some(last_ms) = stalled_ms {
                arrivals.stalled.push(format!(
                    "the last outcome of {event} is from {}, although more were to be expected; \
                     only subjects whose window closed by then count, \
                     so check the service or job that sends them",
                    in_words(last_ms)
                ));
            } else if let Some(since_ms) = lagging_ms
                && since_ms + WEEKEND_MS < self.query.now_ms.min(measure.until_ms)
            {
                arrivals.stalled.push(format!(
                    "since about {}, under half of the expected outcomes of {event} have arrived; \
                     only subjects whose window closed by then count, \
                     so check the service or job that sends them",
                    in_words(since_ms)
                ));
            }
            if !silences.is_empty() {
                arrivals.silences.insert(event.into(), silences);
            }
            arrivals.misdated.extend(self.misdated(measure));
        }
        arrivals
    }

    fn last_outcome_ms(&self, event: &str) -> Option<u64> {
        let outcomes = self.index.outcomes(event).iter();
        outcomes.map(|one| one.time_ms).max()
    }

    /// The time of the last outcome, if more were to be expected and no watermark says how far they are complete.
    fn stalled_since(&self, measure: Measure<'_>, expected: &ExpectedOutcomes) -> Option<u64> {
        if self.query.watermarks.contains_key(measure.event) {
            return None;
        }
        let last_ms = self.last_outcome_ms(measure.event)?;
        let now_ms = self.query.now_ms;
        if now_ms < last_ms + SILENCE_MIN_MS || last_ms >= measure.until_ms {
            return None;
        }
        (in_silence(expected, last_ms..now_ms) >= EXPECTED_MIN).then_some(last_ms)
    }

    /// The time since which under half of the expected outcomes have arrived, as when a few come at once and the rest
    /// with a late import. A weekend can look the same, but then a subject only counts a little later.
    fn lagging_since(&self, measure: Measure<'_>, expected: &ExpectedOutcomes) -> Option<u64> {
        if self.query.watermarks.contains_key(measure.event) || measure.wait_ms == 0 {
            return None;
        }
        let end_ms = self.query.now_ms.min(measure.until_ms);
        let latest_ms = self.last_outcome_ms(measure.event)?;
        let latest_ms = latest_ms.min(end_ms.checked_sub(SILENCE_MIN_MS)?);
        // Outcomes from after the end show that the sender has caught up.
        let outcomes = self.index.outcomes(measure.event).iter();
        let after_end = outcomes.filter(|one| one.time_ms > end_ms).count();
        let mut strongest = None;
        let mut evidence_min = EXPECTED_MIN;
        for back_ms in (0..LAG_MAX_MS.min(latest_ms)).step_by(LAG_STEP_MS as usize) {
            let since_ms = latest_ms - back_ms;
            let arrived = (expected.arrived_after(since_ms) + after_end) as f64;
            let due = expected.between(since_ms..end_ms, false);
            // The log-likelihood ratio of a Poisson count. For a silence, it is the expected number.
            let evidence = due - arrived + arrived * (arrived.max(1.0) / due).ln();
            if 2.0 * arrived < due && evidence >= evidence_min {
                evidence_min = evidence;
                // The lag began within a step of this time, unless nothing has arrived since.
                let margin_ms = if arrived > 0.0 { LAG_STEP_MS } else { 0 };
                strongest = Some(since_ms.saturating_sub(margin_ms));
            }
        }
        strongest
    }

    /// Finds days without an outcome before a later one, or before the watermark, which an empty import advances too.
    fn gaps(&self, measure: Measure<'_>, expected: &ExpectedOutcomes) -> Vec<Range<u64>> {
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
                && in_silence(expected, silence.clone()) >= EXPECTED_MIN
        });
        gaps.collect()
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

fn in_silence(expected: &ExpectedOutcomes, silence: Range<u64>) -> f64 {
    let may_be_weekend = silence.end <= silence.start + WEEKEND_MS;
    expected.between(silence, may_be_weekend)
}
