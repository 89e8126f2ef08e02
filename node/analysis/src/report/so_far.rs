//! Compares all subjects, as a guard does, so that harm shows before any window has closed.

use std::borrow::Cow;

use pennon_client::api::ExperimentResults;
use pennon_raft_store::values::{MetricKind, PhaseSums};

use super::Report;
use crate::moments::{self, Moments, Pair};
use crate::statistics::{SUBJECTS_MIN, is_harmed};

impl<'a> Report<'a> {
    fn sums_so_far(self) -> Option<Cow<'a, PhaseSums>> {
        if let Some(sums) = &self.summed.so_far {
            return Some(Cow::Borrowed(sums));
        }
        if self.summed.needs_sums_so_far() {
            return None;
        }
        let mut sums = Cow::Borrowed(self.sums());
        if self.summed.has_open_windows() {
            // Without moments, the plain sums apply, and they are over all subjects.
            let PhaseSums {
                cohorts, exposed, ..
            } = sums.to_mut();
            for cohort in cohorts.iter_mut().chain(exposed) {
                cohort.moments.clear();
            }
        }
        Some(sums)
    }

    /// Adds the means so far, and marks the comparisons that they show to be worse.
    pub(super) fn add_so_far(self, results: &mut ExperimentResults) {
        let Some(sums) = self.sums_so_far() else {
            return;
        };
        let tests = results.comparisons.len();
        let subjects_min = self.config.min_subjects.unwrap_or(SUBJECTS_MIN);
        // A variant can change who activates, so only all exposed subjects can show harm by themselves.
        let randomized = match self.config.activation {
            Some(_) => &sums.exposed,
            None => &sums.cohorts,
        };
        let mut comparisons = results.comparisons.iter_mut();
        for (column, metric) in sums.definitions.iter().enumerate() {
            let mut arms = Vec::new();
            for variant in &mut results.variants {
                let at = self
                    .phase
                    .variants
                    .iter()
                    .position(|name| *name == variant.variant);
                variant.metrics[column].mean_so_far = moments::of_variant(&sums, at, column).mean();
                let own = randomized.iter().filter(|one| Some(one.variant) == at);
                arms.push(Moments::of(own, column));
            }
            let is_open = !self.is_decided() && self.obstacle(column).is_none();
            let kind = metric
                .denominator
                .as_ref()
                .map_or(metric.kind, |_| MetricKind::Count);
            for (arm, comparison) in arms[1..].iter().zip(&mut comparisons) {
                let samples = Pair::new([&arms[0], arm], metric.kind)
                    .with_cuped(false)
                    .cautious();
                let is_worse =
                    is_open && is_harmed(samples, kind, metric.direction, tests, subjects_min);
                comparison.worse_so_far = is_worse.then_some(true);
            }
        }
    }
}
