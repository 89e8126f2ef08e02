//! Keeps the subjects that have the activation event, and starts their windows there.

use foldhash::HashMap;

use super::Phase;
use crate::query::GRACE_MS;

impl Phase<'_> {
    pub(super) fn activate(&mut self, event: &str) {
        // A corrected time takes back the outcome at the earlier-known time, so the outcomes are counted first.
        let mut counts = HashMap::<(usize, u64), i64>::default();
        for (outcome, position) in self.outcomes(event) {
            if let Some(at) = position.filter(|at| self.can_activate(*at, outcome.time_ms)) {
                *counts.entry((at, outcome.time_ms)).or_default() += i64::from(outcome.times);
            }
        }
        let mut activated_ms = vec![None::<u64>; self.subjects.len()];
        for ((at, time_ms), _) in counts.into_iter().filter(|(_, count)| *count > 0) {
            activated_ms[at] = Some(activated_ms[at].map_or(time_ms, |ms| ms.min(time_ms)));
        }
        for (subject, time_ms) in self.subjects.iter_mut().zip(&activated_ms) {
            subject.first_ms = subject.first_ms.max(time_ms.unwrap_or(0));
        }
        self.renumber(|at| activated_ms[at].map(|_| at));
    }

    /// During a pause or after the phase, the subject does not see its variant.
    fn can_activate(&self, position: usize, time_ms: u64) -> bool {
        let is_paused = self.query.pauses.iter().any(|one| one.contains(&time_ms));
        time_ms + GRACE_MS >= self.subjects[position].first_ms
            && time_ms <= *self.query.times.end()
            && !is_paused
    }
}
