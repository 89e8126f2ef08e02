//! What the first metric can show, the sample that a target effect needs, and when a test will have it.

use pennon_client::api::ExperimentPlan;
use pennon_raft_store::values::{FindingKind, MetricDirection};

use super::Report;
use super::table::Table;
use crate::moments::{Moments, Pair};
use crate::query::{self, AUTO_MAX_MS};
use crate::statistics::{Look, Test, fixed_sample, planned_sample};
use crate::sums::{DAY_MS, time};

/// The days before today over which the rate of new units is measured.
const RATE_DAYS: u64 = 7;

/// The first metric, once every variant has enough data for a test.
pub(super) struct Planner<'a> {
    report: Report<'a>,
    table: &'a Table<'a>,
    tests: Vec<Test>,
    /// The matured units of all variants, as one group.
    pooled: Moments,
}

impl Report<'_> {
    /// Whether a test with an automatic end ends now, at one of its [possible ends](query::possible_ends_ms).
    pub fn ends_now(self) -> bool {
        let table = Table::new(self, self.sums().cohorts.iter());
        let has_sample = |planner: Planner<'_>| {
            planner
                .planned_units()
                .is_some_and(|needed| planner.matured() >= needed)
        };
        self.now_ms >= self.phase.started_ms + AUTO_MAX_MS
            || Planner::new(self, &table).is_some_and(has_sample)
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(report: Report<'a>, table: &'a Table<'a>) -> Option<Self> {
        report.sums().metrics.first()?;
        let tests = table.arms[1..].iter().map(|arm| table.test(arm, 0).ok());
        Some(Self {
            report,
            table,
            tests: tests.collect::<Option<_>>()?,
            pooled: Moments::of(report.sums().cohorts.iter(), 0),
        })
    }

    pub(super) fn plan(&self) -> Option<ExperimentPlan> {
        let report = self.report;
        let mut ends = query::possible_ends_ms(report.config, report.phase);
        ends.extend(report.config.fixed_end_ms(report.phase));
        ends.retain(|end_ms| *end_ms + report.open_ms() > report.now_ms && !report.is_exploratory);
        let look = report.look(0);
        let needed = match ends.is_empty() && !report.is_decided() {
            true => self.sequential_units(),
            false => self.planned_units(),
        };
        let is_enough =
            |end_ms: &&u64| needed.is_some_and(|needed| self.matured_by(**end_ms) >= needed);
        let due_ms = ends
            .iter()
            .find(is_enough)
            .or(ends.last())
            .map(|end_ms| end_ms + report.open_ms());
        Some(build!(ExperimentPlan {
            detectable_effect: self.detectable(look, self.matured())?,
            target_effect: report.config.target_effect,
            units_needed: needed.map(|needed| needed as u64),
            days_left: needed.and_then(|needed| self.days_until(needed)),
            due_at: due_ms.map(time),
            detectable_at_end: due_ms
                .and_then(|ms| self.detectable(report.last_look(), self.matured_by(ms)))
        }))
    }

    fn matured(&self) -> f64 {
        self.pooled.units() as f64
    }

    /// The effect that all variants can show with so many matured units.
    fn detectable(&self, look: Look, units: f64) -> Option<f64> {
        let growth = units / self.matured();
        let differences = self
            .tests
            .iter()
            .map(|test| test.at(look).detectable(test.subjects * growth));
        Some(differences.reduce(f64::max)? / self.table.base(0)?)
    }

    /// The matured units that a test without an end needs for the target effect.
    fn sequential_units(&self) -> Option<f64> {
        let target = self.report.config.target_effect?;
        let sizes = std::iter::successors(Some(self.matured()), |units| Some(units * 1.01));
        let is_enough = |units: &f64| {
            self.detectable(Look::Sequential, *units)
                .is_some_and(|effect| effect <= target)
        };
        sizes.take(2_000).find(is_enough).map(f64::ceil)
    }

    /// Those that a test with an end needs. It reads only the pooled group, because an end that depends on the
    /// difference between the variants would give false winners.
    fn planned_units(&self) -> Option<f64> {
        let sums = self.report.sums();
        let metric = &sums.definitions[0];
        let target = self.report.config.target_effect?;
        let mut shares = self.table.arms.iter().map(|arm| arm.result.expected_share);
        let shares = [shares.next()?, shares.reduce(f64::min)?];
        let is_balanced = !sums.has_finding(&sums.metrics[0], FindingKind::UnbalancedCovariate);
        let [pooled, _] = Pair::new([&self.pooled; 2], metric.kind)
            .with_cuped(is_balanced)
            .cautious();
        // The target is a share of the control's mean, which is below the pooled one if the variants reach it.
        let excess = match metric.direction {
            MetricDirection::Increase => target * (1.0 - shares[0]),
            _ => 0.0,
        };
        let difference = target * self.pooled.mean()? / (1.0 + excess);
        let fixed = fixed_sample(pooled.variance(), difference, shares, self.tests.len());
        let units = planned_sample(fixed, self.report.config.stop_early);
        units.is_finite().then(|| units.ceil())
    }

    fn enrolled_since(&self, day: u64) -> f64 {
        let cohorts = self
            .report
            .sums()
            .cohorts
            .iter()
            .filter(|one| u64::from(one.day) >= day);
        cohorts
            .map(|one| one.units.unwrap_or(one.subjects))
            .sum::<u64>() as f64
    }

    /// New units per millisecond.
    fn rate(&self) -> f64 {
        let now_ms = self.report.now_ms;
        let day = (now_ms / DAY_MS).saturating_sub(RATE_DAYS);
        let since_ms = self.report.sums().first_ms.unwrap_or(0).max(day * DAY_MS);
        self.enrolled_since(day) / now_ms.saturating_sub(since_ms).max(1) as f64
    }

    /// The units that will have matured at a later time: first those that have enrolled, evenly, and then new ones.
    fn matured_by(&self, at_ms: u64) -> f64 {
        let wait_ms = self.table.wait_ms(0) as f64;
        let left_ms = at_ms.saturating_sub(self.report.now_ms) as f64;
        let enrolled = self.enrolled_since(0);
        match left_ms < wait_ms {
            true => self.matured() + (enrolled - self.matured()) * left_ms / wait_ms,
            false => enrolled + self.rate() * (left_ms - wait_ms),
        }
    }

    /// The inverse of [`Self::matured_by`].
    fn days_until(&self, needed: f64) -> Option<f64> {
        if needed <= self.matured() {
            return Some(0.0);
        }
        let wait_ms = self.table.wait_ms(0) as f64;
        let enrolled = self.enrolled_since(0);
        let left_ms = match needed <= enrolled {
            true => wait_ms * (needed - self.matured()) / (enrolled - self.matured()),
            false => wait_ms + (needed - enrolled) / self.rate(),
        };
        let is_open = self.report.phase.ended_ms.is_none() && !self.report.is_decided();
        (is_open && left_ms.is_finite()).then_some(left_ms / DAY_MS as f64)
    }
}
