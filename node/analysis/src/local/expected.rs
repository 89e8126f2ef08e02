//! Predicts how many subjects have their first outcome in some time, if they take as long as those before it did.

use std::ops::Range;

use super::Phase;
use crate::query::Measure;

/// With more first outcomes, an even sample stands for them.
const SAMPLE_MAX: usize = 200;

pub(super) struct ExpectedOutcomes {
    /// The times of the first exposures, in order.
    enrolled_ms: Vec<u64>,
    /// In the order of their times.
    firsts: Vec<FirstOutcome>,
    until_ms: u64,
}

/// A subject's first outcome within its window.
struct FirstOutcome {
    time_ms: u64,
    delay_ms: u64,
}

impl ExpectedOutcomes {
    pub(super) fn new(phase: &Phase<'_>, measure: Measure<'_>) -> Self {
        let mut delays = vec![None::<u64>; phase.subjects.len()];
        for (outcome, position) in phase.outcomes(measure.event) {
            if let Some(at) = position
                && let Some(ms) = outcome.time_ms.checked_sub(phase.subjects[at].first_ms)
                && ms <= measure.closes_ms
                && outcome.time_ms <= measure.until_ms
            {
                delays[at] = Some(delays[at].map_or(ms, |known| known.min(ms)));
            }
        }
        let mut firsts = Vec::new();
        for (subject, delay_ms) in phase.subjects.iter().zip(delays) {
            if let Some(delay_ms) = delay_ms {
                let time_ms = subject.first_ms + delay_ms;
                firsts.push(FirstOutcome { time_ms, delay_ms });
            }
        }
        firsts.sort_unstable_by_key(|one| (one.time_ms, one.delay_ms));
        let mut enrolled_ms = Vec::from_iter(phase.subjects.iter().map(|one| one.first_ms));
        enrolled_ms.sort_unstable();
        Self {
            enrolled_ms,
            firsts,
            until_ms: measure.until_ms,
        }
    }

    fn arrived_by(&self, time_ms: u64) -> usize {
        self.firsts.partition_point(|one| one.time_ms <= time_ms)
    }

    pub(super) fn arrived_after(&self, time_ms: u64) -> usize {
        self.firsts.len() - self.arrived_by(time_ms)
    }

    fn enrolled_by(&self, time_ms: u64) -> f64 {
        self.enrolled_ms.partition_point(|ms| *ms <= time_ms) as f64
    }

    /// With `only_new_subjects`, it counts only those that have enrolled in that time.
    pub(super) fn between(&self, times: Range<u64>, only_new_subjects: bool) -> f64 {
        let earlier = &self.firsts[..self.arrived_by(times.start)];
        let stride = earlier.len().div_ceil(SAMPLE_MAX).max(1);
        let until_ms = times.end.min(self.until_ms);
        let mut expected = 0.0;
        for FirstOutcome { delay_ms, .. } in earlier.iter().step_by(stride) {
            let observed = self.enrolled_by(times.start - delay_ms);
            let excused = match only_new_subjects {
                true => self.enrolled_by(times.start),
                false => observed,
            };
            let due = self.enrolled_by(until_ms.saturating_sub(*delay_ms)) - excused;
            // One outcome stands for at most one other, so that an unusual delay proves nothing.
            expected += (due / observed).clamp(0.0, 1.0);
        }
        expected * stride as f64
    }
}
