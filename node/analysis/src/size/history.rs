//! Takes the baseline and the enrollment of a test from stored events.
//!
//! The best source is a replay: the test's own metric, summed over exposures that its flag had earlier.

use std::collections::BTreeMap;
use std::ops::Range;

use foldhash::HashMap;
use pennon_client::api::ExperimentSize;

use super::{Baseline, Enrollment, EnrollmentSource, Proposal, in_days};
use crate::filters::FilterResult;
use crate::index::{Exposed, Index, NO_EXPERIMENT};
use crate::local::{self, Phase};
use crate::moments::{Moments, Pair};
use crate::query::{Query, WEEK_MS};
use crate::statistics::{CONVERSIONS_MIN, SUBJECTS_MIN};
use crate::sums::DAY_MS;

/// The time over which a replay enrolls subjects.
const REPLAY_MS: u64 = 4 * WEEK_MS;
/// The days of outcomes that stand in for a replay.
const OUTCOME_DAYS: u64 = 14;

pub struct History<'a> {
    pub index: &'a Index,
    /// The query of the proposed test, with its first metric.
    pub query: &'a Query,
    /// For the flag's earlier experiments that had no conditions, the fraction of the traffic.
    pub traffic: &'a BTreeMap<String, f64>,
}

struct Replay {
    baseline: Baseline,
    enrollment: Option<Enrollment>,
}

impl History<'_> {
    /// What the user gave holds. `reads` is the last resort for the enrollment.
    pub fn size(
        &self,
        proposal: &Proposal,
        baseline: Option<Baseline>,
        enrollment: Option<Enrollment>,
        reads: Option<Enrollment>,
    ) -> ExperimentSize {
        // Without a window, a subject's value grows with the length of the test, so that is found week by week.
        let shortest = match proposal.metric.window_seconds {
            Some(_) => REPLAY_MS / WEEK_MS,
            None => 1,
        };
        let mut size = ExperimentSize::default();
        for weeks in shortest..=REPLAY_MS / WEEK_MS {
            let replay = self.best_replay(weeks * WEEK_MS + proposal.wait_ms);
            let (replayed_baseline, replayed_enrollment) =
                replay.map(|one| (one.baseline, one.enrollment)).unzip();
            let enrollment = enrollment
                .clone()
                .or(replayed_enrollment.flatten())
                .or_else(|| match &self.query.activation {
                    Some(event) => self.activations(event),
                    None => reads.clone(),
                });
            let baseline = baseline
                .clone()
                .or(replayed_baseline)
                .or_else(|| self.of_outcomes(proposal, enrollment.as_ref()?));
            size = proposal.size(baseline.as_ref(), enrollment.as_ref());
            if size
                .days
                .is_some_and(|days| days <= in_days(weeks * WEEK_MS))
            {
                break;
            }
        }
        size
    }

    /// The replay of the flag's latest exposures that give a baseline.
    fn best_replay(&self, length_ms: u64) -> Option<Replay> {
        let last_ms = |exposed: &Exposed| exposed.exposures.iter().map(|one| one.time_ms).max();
        let sources = self.index.exposed_to(&self.query.flag);
        let mut sources = Vec::from_iter(sources.map(|(name, one)| (last_ms(one), name, one)));
        sources.sort_by_key(|(last_ms, name, _)| (*last_ms, *name));
        let mut latest_first = sources.into_iter().rev();
        latest_first
            .find_map(|(last_ms, name, exposed)| self.replay(name, exposed, last_ms?, length_ms))
    }

    /// From when on the metric could have counted: before that, its outcomes or their attributes were not stored.
    fn measurable_since_ms(&self) -> Option<u64> {
        let mut since_ms = 0;
        for measure in self.query.measures() {
            let outcomes = self.index.outcomes(measure.event).iter();
            let usable = outcomes.filter(|one| {
                self.index.filter(measure.metric, one) != FilterResult::LacksAttribute
            });
            since_ms = since_ms.max(usable.map(|one| one.time_ms).min()?);
        }
        Some(since_ms)
    }

    fn replay(
        &self,
        experiment: &str,
        exposed: &Exposed,
        last_ms: u64,
        length_ms: u64,
    ) -> Option<Replay> {
        let times = exposed.exposures.iter().map(|one| one.time_ms);
        let first_ms = times.filter(|ms| *ms > 0).min()?;
        // An experiment stores only first exposures, so only its beginning has the returning users too.
        let since_ms = match experiment {
            NO_EXPERIMENT => last_ms.saturating_sub(length_ms).max(first_ms),
            _ => first_ms,
        };
        let since_ms = since_ms.max(self.measurable_since_ms()?);
        let until_ms = last_ms.min(since_ms + length_ms);
        let query = Query {
            experiment: experiment.into(),
            versions: 0..u64::MAX,
            first_version: 0,
            times: since_ms..=until_ms,
            started_ms: since_ms,
            first_started_ms: since_ms,
            variants: Vec::from_iter(exposed.variants.values.iter().map(ToString::to_string)),
            ..self.query.clone()
        };
        let phase = Phase::new(self.index, &query);
        let sums = phase.summed().sums;
        let pooled = Moments::of(sums.cohorts.iter(), 0);
        let subjects: u64 = sums.cohorts.iter().map(|one| one.subjects).sum();
        if pooled.units() < SUBJECTS_MIN || sums.without_unit > subjects / 100 {
            return None;
        }
        let [sample, _] = Pair::new([&pooled; 2], sums.definitions[0].kind).cautious();
        let source = match experiment {
            NO_EXPERIMENT => "from the flag's exposures".into(),
            _ => format!("from experiment {experiment}"),
        };
        let traffic = match experiment {
            NO_EXPERIMENT => Some(1.0),
            _ => self.traffic.get(experiment).copied(),
        };
        let enrollment = traffic.and_then(|traffic| {
            let firsts = phase.first_times_of_units();
            enrollment(firsts, since_ms..until_ms, traffic, &source)
        });
        let baseline = Baseline {
            mean: pooled.mean().filter(|mean| mean.is_normal())?,
            variance: sample.variance(),
            source: Some(source),
        };
        Some(Replay {
            baseline,
            enrollment,
        })
    }

    /// The recent times of which there are outcomes with this name, in whole days.
    fn recent_times(&self, event: &str, since_ms: u64) -> Option<Range<u64>> {
        let times = self.index.outcomes(event).iter().map(|one| one.time_ms);
        let last_ms = times.clone().max()?;
        let days = (last_ms.checked_sub(since_ms.max(times.min()?))? / DAY_MS).min(OUTCOME_DAYS);
        (days > 0).then(|| last_ms - days * DAY_MS..last_ms)
    }

    /// The subjects that have had the activation event lately.
    fn activations(&self, event: &str) -> Option<Enrollment> {
        if self.query.design.unit.is_some() {
            return None;
        }
        let times = self.recent_times(event, 0)?;
        let mut firsts = HashMap::<u32, u64>::default();
        for outcome in self.index.outcomes(event) {
            if times.contains(&outcome.time_ms) {
                let first_ms = firsts.entry(outcome.subject).or_insert(outcome.time_ms);
                *first_ms = outcome.time_ms.min(*first_ms);
            }
        }
        let source = format!("from the outcomes of {event}");
        enrollment(firsts.into_values().collect(), times, 1.0, &source)
    }

    /// Spreads the recent outcomes over the subjects that would have enrolled meanwhile.
    fn of_outcomes(&self, proposal: &Proposal, enrollment: &Enrollment) -> Option<Baseline> {
        let metric = &proposal.metric;
        if metric.denominator.is_some() || proposal.unit.is_some() {
            return None;
        }
        let event = metric.event(&proposal.metric_key);
        let times = self.recent_times(event, self.measurable_since_ms()?)?;
        let mut totals = HashMap::<u32, f64>::default();
        for outcome in self.index.outcomes(event) {
            if times.contains(&outcome.time_ms)
                && self.index.filter(metric, outcome) == FilterResult::Passes
            {
                *totals.entry(outcome.subject).or_default() += local::amount(metric, outcome);
            }
        }
        let values = local::limited(metric, totals.into_values().collect());
        let subjects = enrollment.after_days(((times.end - times.start) / DAY_MS) as usize);
        // With more, many outcomes are of people who do not read the flag.
        if !(CONVERSIONS_MIN..subjects).contains(&(values.len() as f64)) {
            return None;
        }
        let mean = values.iter().sum::<f64>() / subjects;
        let squares = values.iter().map(|value| value * value).sum::<f64>() / subjects;
        Some(Baseline {
            mean,
            variance: squares - mean * mean,
            source: Some(format!("if all outcomes of {event} are of these subjects")),
        })
    }
}

/// `firsts` are the times at which units were first seen. `None` if they cover less than a day.
fn enrollment(
    mut firsts: Vec<u64>,
    times: Range<u64>,
    traffic: f64,
    source: &str,
) -> Option<Enrollment> {
    firsts.sort_unstable();
    let days = (times.end.checked_sub(times.start)? / DAY_MS) as usize;
    let totals = Vec::from_iter((0..=days).map(|day| {
        let end_ms = times.start + day as u64 * DAY_MS;
        firsts.partition_point(|ms| *ms < end_ms) as f64 / traffic
    }));
    // The last week, or the later half of a short time, has the fewest returning users among its new ones.
    let recent_days = days.div_ceil(2).min(7);
    let later_per_day = (totals[days] - totals[days - recent_days]) / recent_days as f64;
    (later_per_day > 0.0).then(|| Enrollment {
        totals: totals[1..].to_vec(),
        later_per_day,
        source: EnrollmentSource::Events(source.into()),
    })
}
