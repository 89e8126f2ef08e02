//! Turns the sums of a phase into results and a verdict. Pure.

mod activation;
#[cfg(test)]
mod journey;
#[cfg(test)]
mod late_journey;
#[cfg(test)]
mod ordinary_journey;
mod plan;
#[cfg(test)]
mod planned_journey;
#[cfg(test)]
mod simulation;
mod so_far;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod verdict;
mod warnings;

use jiff::Timestamp;
use pennon_client::api::{
    Breakdown, BreakdownGroup, DailyResult, ExperimentResults, OutcomeCounts,
};
use pennon_editing::present::results::labelled;
use pennon_evaluator::document::Flag;
use pennon_raft_store::values::{
    BreakdownSums, ExperimentConfig, ExperimentDesign, ExperimentPhase, FindingKind, Metric, Pause,
    PhaseSums,
};

use self::plan::Planner;
use self::table::Table;
use super::query::{self, Awaited};
use super::statistics::Look;
use super::sums::{Summed, is_after_eviction, time};

/// A phase with its sums.
#[derive(Clone, Copy)]
pub struct Report<'a> {
    pub config: &'a ExperimentConfig,
    pub phase: &'a ExperimentPhase,
    pub design: &'a ExperimentDesign,
    pub summed: &'a Summed,
    pub pauses: &'a [Pause],
    /// Whether the subjects were selected after the fact.
    pub is_exploratory: bool,
    pub correction: Correction,
    /// Whether the experiment gets only some of its flag's subjects, so that others have outcomes too.
    pub has_partial_audience: bool,
    pub now_ms: u64,
}

/// Which metrics share one false positive rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Correction {
    /// The first metric decides, and has a rate of its own.
    LaterMetrics,
    /// For metrics that were added after the fact.
    AllMetrics,
    /// A guard has its own rule.
    Nothing,
}

impl<'a> Report<'a> {
    fn sums(self) -> &'a PhaseSums {
        &self.summed.sums
    }

    /// The definition of a metric or a denominator.
    fn definition(self, key: &str) -> Option<&'a Metric> {
        let sums = self.sums();
        let column = sums.metrics.iter().position(|one| one == key);
        column
            .map(|at| &sums.definitions[at])
            .or(sums.denominators.get(key))
    }

    fn subjects(self) -> u64 {
        self.sums().cohorts.iter().map(|one| one.subjects).sum()
    }

    /// Why the variants cannot be compared, however much data there is.
    pub fn flaw(self) -> Option<String> {
        if self.design.has_unequal_splits {
            return Some(
                "its rules have different weights, so the variants have different audiences; \
                 give them the same weights, or each its own experiment"
                    .into(),
            );
        }
        let unit = self.design.unit.as_ref()?;
        let (subjects, lacking) = (self.subjects(), self.sums().without_unit);
        (lacking > subjects / 100).then(|| {
            format!(
                "it buckets by {unit}, but the exposures of {lacking} of {subjects} subjects do not say which {unit} \
                 they belong to; upgrade the clients, or send `unit` with each exposure"
            )
        })
    }

    /// The time of the last look, if the test has an end. A selection does not wait for it.
    fn decides_ms(self) -> Option<u64> {
        let at_ms = self.config.fixed_end_ms(self.phase)? + self.open_ms();
        (at_ms <= self.now_ms || !self.is_exploratory).then_some(at_ms)
    }

    /// The latest time of the last look, while an automatic end is still to be chosen.
    fn decides_by_ms(self) -> Option<u64> {
        let is_open = self.phase.ended_ms.is_none() && !self.is_exploratory;
        let last_ms = query::possible_ends_ms(self.config, self.phase).pop();
        Some(last_ms.filter(|_| is_open)? + self.open_ms())
    }

    fn open_ms(self) -> u64 {
        query::open_ms(self.config, self.sums())
    }

    /// The number of metrics that share the false positive rate of this one.
    fn family_size(self, column: usize) -> usize {
        let metrics = self.sums().metrics.len();
        match self.correction {
            Correction::LaterMetrics if column > 0 => metrics - 1,
            Correction::AllMetrics => metrics,
            Correction::LaterMetrics | Correction::Nothing => 1,
        }
    }

    /// An event of this metric whose outcomes have stalled or have a gap, and may still arrive.
    fn silent_event(self, column: usize) -> Option<&'a str> {
        let sums = self.sums();
        let metric = &sums.definitions[column];
        let denominator = metric.denominator.as_ref();
        let denominator = denominator.and_then(|key| sums.denominators.get_key_value(key));
        let metrics = [(&sums.metrics[column], metric)]
            .into_iter()
            .chain(denominator);
        let mut events = metrics.map(|(key, metric)| metric.event(key));
        events.find(|event| self.summed.arrivals.silences.contains_key(*event))
    }

    /// The last look is valid only once. So it is not taken at a sample that a late import would change.
    fn look(self, column: usize) -> Look {
        if self.is_decided() && self.silent_event(column).is_none() {
            self.last_look()
        } else {
            Look::Sequential
        }
    }

    fn last_look(self) -> Look {
        if self.config.stop_early {
            Look::Last
        } else {
            Look::Only
        }
    }

    /// When the results become final, if the phase is over and they are not final yet.
    pub fn final_ms(self) -> Option<u64> {
        let is_over = self.phase.sums.is_some() || self.is_decided();
        query::final_ms(self.config, self.phase, self.sums())
            .filter(|_| is_over && self.phase.final_sums().is_none())
    }

    /// The fraction of the phase that was paused, from its first subject on.
    fn paused_share(self) -> Option<f64> {
        let since_ms = self.sums().first_ms?.max(self.phase.started_ms);
        let end_ms = self.config.fixed_end_ms(self.phase).or(self.phase.ended_ms);
        let until_ms = end_ms.map_or(self.now_ms, |end_ms| end_ms.min(self.now_ms));
        let overlap = |pause: &Pause| {
            let ended_ms = pause.until_ms.map_or(until_ms, |ms| ms.min(until_ms));
            ended_ms.saturating_sub(pause.since_ms.max(since_ms))
        };
        let paused_ms: u64 = self.pauses.iter().map(overlap).sum();
        (paused_ms > 0).then(|| paused_ms as f64 / (until_ms - since_ms) as f64)
    }

    fn is_decided(self) -> bool {
        self.decides_ms().is_some_and(|ms| ms <= self.now_ms) && self.summed.awaited.is_none()
    }

    /// The outcomes whose watermark holds up an end or the final results, or has stopped moving.
    fn overdue(self) -> Option<&'a Awaited> {
        let awaited = self.summed.awaited.as_ref()?;
        let mut ends = query::possible_ends_ms(self.config, self.phase);
        ends.extend(self.decides_ms().or(self.phase.ended_ms));
        let holds_up = ends
            .iter()
            .any(|ms| awaited.complete_ms < *ms && *ms <= self.now_ms);
        (holds_up || awaited.is_stale(self.now_ms)).then_some(awaited)
    }

    /// Whether events are gone for good. Those of partial sums may still be in ClickHouse.
    fn is_evicted(self) -> bool {
        !self.summed.is_partial && is_after_eviction(self.sums())
    }

    /// Why a metric is not tested, whatever its sample.
    fn obstacle(self, column: usize) -> Option<&'static str> {
        if self.is_evicted() {
            return Some("some events were evicted");
        }
        if self.summed.is_partial || self.summed.lacks_events {
            return Some("not all events have been summed");
        }
        self.flaw()
            .or_else(|| self.metric_flaw(column))
            .map(|_| "the variants cannot be compared")
    }

    /// Why a metric that counts events may not mean what it seems to.
    pub fn counted_zeros(self, column: usize) -> Option<String> {
        let sums = self.sums();
        let mut keys = [&sums.metrics[column]]
            .into_iter()
            .chain(&sums.definitions[column].denominator);
        let key = keys.find(|key| sums.has_finding(key, FindingKind::CountsZeros))?;
        Some(format!(
            "the outcomes of {key} have only the values 0 and 1, and it counts both; to count only the ones, run \
             pennon metric edit {key} --above 0, or else confirm with --any-event"
        ))
    }

    fn unequal_units(self, column: usize) -> Option<String> {
        let (key, unit) = (&self.sums().metrics[column], self.design.unit.as_ref()?);
        self.sums().has_finding(key, FindingKind::UnequalUnits).then(|| {
            format!(
                "the variants differ in subjects per {unit}, as when one makes more visitors log in, so means of {key} per \
                 subject are not comparable; compare means per {unit} with pennon experiment edit KEY --per-unit"
            )
        })
    }

    /// Why the variants cannot be compared on one metric.
    fn metric_flaw(self, column: usize) -> Option<String> {
        self.counted_zeros(column)
            .or_else(|| self.unequal_units(column))
    }

    /// The caller fills in the experiment's key and the backend.
    pub fn results(self) -> ExperimentResults {
        let mut results = self.totals();
        results.daily = self.daily();
        results
    }

    /// The verdict in the words of the flag, unless it reads the same.
    pub fn screen_text(self, results: &ExperimentResults, flag: Option<&Flag>) -> Option<String> {
        let text = verdict::verdict(self, &labelled(flag, results.clone())).text;
        (text != results.verdict.text).then_some(text)
    }

    fn totals(self) -> ExperimentResults {
        let (config, sums) = (self.config, self.sums());
        let all = Table::new(self, sums.cohorts.iter());
        let variants = all.variants();
        let mut results = build!(ExperimentResults {
            description: config.description.clone(),
            flag: config.flag.clone(),
            control: config.control.clone(),
            state: config.state().into(),
            phase: self.phase.number,
            incomplete: !sums.incomplete.is_empty(),
            multiple_variants: sums.multiple_variants,
            srm: all.sample_ratio(),
            activation: activation::results(self, &all),
            comparisons: all.comparisons(),
            variants,
            unit: self.design.unit.clone(),
            per_unit: (config.per_unit && self.design.unit.is_some()).then_some(true),
            paused: self
                .pauses
                .last()
                .is_some_and(|pause| pause.until_ms.is_none())
                .then_some(true),
            exploratory: self.is_exploratory.then_some(true),
            decides_at: self.decides_ms().map(time),
            fixed_interval: self.is_decided().then_some(true),
            decides_by: self.decides_by_ms().map(time),
            final_at: self.final_ms().map(time),
            paused_share: self.paused_share(),
            plan: Planner::new(self, &all).and_then(|planner| planner.plan()),
            outcomes: Some(self.outcomes()).filter(|all| !all.is_empty()),
            breakdowns: Some(self.breakdowns()).filter(|all| !all.is_empty())
        });
        self.add_so_far(&mut results);
        for warning in warnings::warnings(self, &results) {
            results.warn(warning);
        }
        results.verdict = verdict::verdict(self, &results);
        results
    }

    fn daily(self) -> Vec<DailyResult> {
        let (cohorts, mut len) = (&self.sums().cohorts, 0);
        let days = cohorts.chunk_by(|a, b| a.day == b.day).map(|same| {
            len += same.len();
            let table = Table::new(self, cohorts[..len].iter()).sequential();
            let day = Timestamp::from_second(i64::from(same[0].day) * 86_400).unwrap_or_default();
            build!(DailyResult {
                date: day.strftime("%F").to_string(),
                variants: table.variants(),
                comparisons: table.comparisons()
            })
        });
        days.collect()
    }

    fn outcomes(self) -> Vec<OutcomeCounts> {
        let all = self.sums().outcomes.iter().map(|(metric, counts)| {
            let is_filtered = self
                .definition(metric)
                .is_some_and(|one| !one.filter.is_empty());
            build!(OutcomeCounts {
                metric: metric.clone(),
                used: counts.used,
                too_early: counts.too_early,
                too_late: counts.too_late,
                excluded: counts.excluded,
                unmatched: counts.unmatched,
                filtered_out: is_filtered.then_some(counts.filtered_out),
                without_attribute: is_filtered.then_some(counts.without_attribute),
                complete_until: self.summed.complete_ms.get(metric).copied().map(time)
            })
        });
        all.collect()
    }

    fn breakdowns(self) -> Vec<Breakdown> {
        let all = &self.sums().breakdowns;
        let is_same =
            |a: &BreakdownSums, b: &BreakdownSums| a.attribute == b.attribute && a.value == b.value;
        let groups = all.chunk_by(is_same).count();
        let group = |cells: &[BreakdownSums]| {
            let table = Table::of_slice(self, cells.iter().map(|one| &one.cohort), groups);
            build!(BreakdownGroup {
                value: Some(cells[0].value.clone()).filter(|value| !value.is_empty()),
                srm: Some(table.sample_ratio()),
                variants: table.variants(),
                comparisons: table.comparisons()
            })
        };
        let breakdowns = all
            .chunk_by(|a, b| a.attribute == b.attribute)
            .map(|cells| {
                let shown: u64 = cells.iter().map(|one| one.cohort.subjects).sum();
                build!(Breakdown {
                    attribute: cells[0].attribute.clone(),
                    groups: cells.chunk_by(is_same).map(group).collect(),
                    omitted_subjects: self.subjects().saturating_sub(shown)
                })
            });
        breakdowns.collect()
    }
}
