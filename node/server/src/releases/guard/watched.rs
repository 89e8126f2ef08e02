//! Says which sums the metrics of a rollout need, and turns them into readings. Pure.

use pennon_analysis::moments::{self, Pair};
use pennon_analysis::query::{self, Awaited, Query};
use pennon_analysis::report::{Correction, Report};
use pennon_analysis::statistics::{MISMATCH_P, SUBJECTS_MIN, sample_ratio_p};
use pennon_analysis::sums::Summed;
use pennon_editing::present::words::label;
use pennon_editing::stored::document;
use pennon_editing::time::in_words;
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::legacy::pending::GUARD_COUNTS_BROWSER_EVENTS;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{
    ExperimentConfig, ExperimentDesign, ExperimentPhase, Metric, MetricKind, PendingChange,
    PhaseSums, Ramp, StoredValue,
};
use serde_json::{Value, json};

use super::metric::{Arms, Finding, Observed, Terms, combined};
use super::{GuardVerdict, Reading};
use crate::core::results::SumsError;

/// A started rollout with its experiment.
pub(super) struct Watched<'a> {
    change: &'a PendingChange,
    ramp: &'a Ramp,
    view: &'a Machine,
    experiment: ObjectId,
    config: ExperimentConfig,
    design: ExperimentDesign,
    now_ms: u64,
}

/// The sums of some metrics.
pub(super) struct Evidence {
    pub(super) latest: Samples,
    /// If a metric has a watermark, the same with only the subjects whose outcomes have arrived.
    arrived: Option<Samples>,
    /// For each metric, the import that it awaits.
    awaited: Vec<Option<Awaited>>,
    /// Whether the subjects from before an eviction are left out.
    is_partial: bool,
}

pub(super) struct Samples {
    /// Each with the subjects that were first exposed in it.
    phases: Vec<Summed>,
    pub(super) step: Summed,
}

impl<'a> Watched<'a> {
    pub(super) fn new(
        view: &'a Machine,
        change: &'a PendingChange,
        ramp: &'a Ramp,
        now_ms: u64,
    ) -> Result<Self, String> {
        let name = change.experiment_name(change.is_at_canary());
        let missing = || format!("there is no experiment {name}");
        let policy = change.objects().next().ok_or_else(missing)?;
        let experiment = ObjectId::experiment(
            policy.environment().ok_or_else(missing)?.clone(),
            name.as_str(),
        );
        let config = view
            .object(&experiment)
            .and_then(|found| ExperimentConfig::parse(&found.value).ok());
        let mut config = config
            .filter(|config| !config.phases.is_empty())
            .ok_or_else(missing)?;
        config.control.clone_from(&ramp.control);
        let mut design = query::design(view, &experiment, &config, config.phases.len() - 1);
        design.breakdowns.clear();
        Ok(Self {
            change,
            ramp,
            view,
            experiment,
            config,
            design,
            now_ms,
        })
    }

    pub(super) fn started_ms(&self) -> u64 {
        self.config.phases[0].started_ms
    }

    /// The rollout's own copy of a metric, or else the stored one.
    fn definition(&self, key: &str) -> Option<Metric> {
        let stored = || {
            let mut metric = pennon_editing::stored::metric(self.view, key)?;
            metric.browser_events = GUARD_COUNTS_BROWSER_EVENTS;
            Some(metric)
        };
        let mut metric = self.change.definitions.get(key).cloned().or_else(stored)?;
        // The rollout keeps its copy, but a later answer to what the zeros mean applies.
        if let Some(now) = stored().filter(|_| metric.may_miscount_zeros()) {
            (metric.above, metric.any_event) = (now.above, now.any_event);
        }
        Some(metric)
    }

    /// Whether a metric and its denominator both allow events from browser tokens.
    pub(super) fn counts_browsers(&self, key: &str) -> bool {
        let allows = |key: &str| self.definition(key).is_some_and(|one| one.browser_events);
        let denominator = self.definition(key).and_then(|one| one.denominator);
        allows(key) && denominator.as_deref().is_none_or(allows)
    }

    pub(super) fn environment(&self) -> &str {
        self.experiment.environment().map_or("", |key| key.as_str())
    }

    /// One query for each phase, and one for the current step unless that is the only phase. If a metric has a
    /// watermark, all of them follow again, and then await it.
    pub(super) fn queries(&self, metrics: &[String]) -> Result<Vec<Query>, SumsError> {
        let select = |at: usize, skips_earlier_subjects: bool| {
            let mut query =
                Query::for_guard(self.view, &self.experiment, &self.config, at, self.now_ms);
            query
                .set_metrics(metrics, |key| self.definition(key))
                .map_err(SumsError::Missing)?;
            Ok(Query {
                design: self.design.clone(),
                skips_browsers: !self.counts_browsers(&metrics[0]),
                skips_earlier_subjects,
                ..query
            })
        };
        // A subject stays with the variant of its first phase, also if it returns and gets the other one. Leaving those
        // out would leave only the control without its returning subjects.
        let phases = 0..self.config.phases.len();
        let mut queries: Vec<_> = phases
            .map(|at| select(at, true))
            .collect::<Result<_, SumsError>>()?;
        if (queries.len(), self.change.step) != (1, 1) {
            let mut query = select(queries.len() - 1, false)?;
            let since = self.change.latest("step").map_or(0, |step| step.version);
            query.versions.start = query.versions.start.max(since);
            queries.push(query);
        }
        let mut all = Vec::from_iter(queries.iter().map(Query::so_far));
        if !self.change.is_at_canary() && queries.iter().any(|one| one.awaited().is_some()) {
            all.extend(queries);
        }
        Ok(all)
    }

    /// Sorts the sums of the [queries](Self::queries).
    pub(super) fn evidence(
        &self,
        queries: &[Query],
        mut sums: Vec<Summed>,
        is_partial: bool,
    ) -> Evidence {
        debug_assert_eq!(queries.len(), sums.len());
        let samples = |mut phases: Vec<Summed>| {
            let step = phases.last().cloned().unwrap_or_default();
            phases.truncate(self.config.phases.len());
            Samples { phases, step }
        };
        let last = &queries[queries.len() - 1];
        let arrived = (!last.watermarks.is_empty()).then(|| sums.split_off(sums.len() / 2));
        Evidence {
            latest: samples(sums),
            arrived: arrived.map(samples),
            awaited: Vec::from_iter((0..last.metrics.len()).map(|at| last.awaited_by(at))),
            is_partial,
        }
    }

    fn names(&self) -> [&str; 2] {
        [&self.ramp.control, &self.ramp.variant]
    }

    fn labels(&self) -> [&str; 2] {
        let flag = document::<Flag>(self.view, &ObjectId::flag(self.config.flag.as_str()));
        self.names().map(|name| label(flag.as_ref(), name))
    }

    fn arms(&self, phase: &ExperimentPhase, sums: &PhaseSums, column: usize) -> Arms {
        let arms = self.names().map(|name| {
            let at = phase.variants.iter().position(|one| one == name);
            moments::of_variant(sums, at, column)
        });
        Pair::new(arms.each_ref(), sums.definitions[column].kind).cautious()
    }

    fn report<'r>(&'r self, summed: &'r Summed) -> Report<'r> {
        Report {
            config: &self.config,
            phase: &self.config.phases[self.config.phases.len() - 1],
            design: &self.design,
            summed,
            pauses: &[],
            is_exploratory: false,
            correction: Correction::Nothing,
            has_partial_audience: false,
            now_ms: self.now_ms,
        }
    }

    fn is_mismatched(&self, phase: &ExperimentPhase, arms: Arms) -> bool {
        let total = phase.weights.iter().sum::<u64>() as f64;
        let groups = [0, 1].map(|arm| {
            let at = phase
                .variants
                .iter()
                .position(|name| name == self.names()[arm]);
            (
                arms[arm].subjects,
                at.map_or(0, |at| phase.weights[at]) as f64 / total,
            )
        });
        sample_ratio_p(&groups).is_some_and(|p| p < MISMATCH_P)
    }

    /// The index of the first phase whose subjects count.
    fn first_phase(&self) -> usize {
        // A phase that keeps the split has changed something else, such as the variant's value, so earlier evidence is void.
        let mut neighbors = self.config.phases.windows(2);
        neighbors
            .rposition(|pair| pair[0].weights == pair[1].weights)
            .map_or(0, |at| at + 1)
    }

    fn observe(&self, samples: &Samples, column: usize) -> Observed {
        let phases = self.config.phases.iter().zip(&samples.phases);
        let phases = Vec::from_iter(phases.map(|(phase, one)| self.arms(phase, &one.sums, column)));
        let latest = phases.len() - 1;
        let phase = &self.config.phases[latest];
        let step = self.arms(phase, &samples.step.sums, column);
        Observed {
            all: combined(&phases[self.first_phase()..]),
            step,
            is_mismatched: [phases[latest], step]
                .iter()
                .any(|arms| self.is_mismatched(phase, *arms)),
        }
    }

    fn terms(&self, key: &String, metric: &Metric) -> Terms {
        let steps = &self.ramp.steps;
        let mut guards = self.ramp.all_guards();
        let guard = guards.find(|guard| guard.metric.as_ref() == Some(key));
        Terms {
            kind: match (metric.kind, &metric.denominator) {
                (MetricKind::Conversion, Some(_)) => MetricKind::Count,
                (kind, _) => kind,
            },
            direction: metric.direction,
            tolerance: guard.unwrap_or_default().tolerance(),
            percent: steps[self.change.step.min(steps.len() - 1)],
            subjects_min: self.ramp.min_subjects.unwrap_or(SUBJECTS_MIN),
            noun: if self.design.unit.is_some() {
                "units"
            } else {
                "subjects"
            },
            metrics: self.ramp.metrics().len(),
            steps: steps.len(),
        }
    }

    pub(super) fn judge(&self, evidence: &Evidence, column: usize) -> Reading {
        let Samples { phases, step } = &evidence.latest;
        let key = &step.sums.metrics[column];
        let terms = self.terms(key, &step.sums.definitions[column]);
        let latest = self.observe(&evidence.latest, column);
        let arrived = evidence.arrived.as_ref();
        let arrived = arrived.map(|samples| self.observe(samples, column));
        let (finding, observed) = match self.change.is_at_canary() {
            false => terms.decide_on_arrived(&latest, arrived.as_ref()),
            true if terms.is_step_harmed(latest.step) => (Finding::HarmAtThisStep, &latest),
            true => {
                let means = terms.means(latest.step, self.labels());
                return Reading::new(key, GuardVerdict::Skipped, means);
            }
        };
        let text = terms.explain(finding, observed, self.labels());
        let mut reading = Reading::new(key, finding.verdict(), text);
        reading.gauge = terms.gauge(finding, observed);
        let has_exposures = step.sums.cohorts.iter().any(|one| one.subjects > 0);
        if finding == Finding::NoSubjects && has_exposures {
            reading.verdict = GuardVerdict::Waiting;
            reading.text = "the outcomes of this step's subjects do not count yet".into();
        }
        if let Some(awaited) = evidence.awaited[column].as_ref().filter(|_| has_exposures) {
            self.note_import(&mut reading, awaited);
        }
        // A rollback on weak evidence costs less than harm that stays live.
        let mut all = phases[self.first_phase()..].iter().chain([step]);
        let zeros = all.find_map(|one| self.report(one).counted_zeros(column));
        if let Some(flaw) = self.report(step).flaw().or(zeros)
            && reading.verdict != GuardVerdict::Harm
        {
            reading = Reading::new(key, GuardVerdict::Blind, flaw);
        }
        if evidence.is_partial {
            reading.text += "; earlier events were evicted, so raise the retention or use a healthy ClickHouse sink if evidence does not grow";
        }
        reading.details = self.details(&phases[phases.len() - 1], column);
        reading
    }

    /// Names the import that may bring the evidence that a reading lacks.
    fn note_import(&self, reading: &mut Reading, awaited: &Awaited) {
        if matches!(reading.verdict, GuardVerdict::Safe | GuardVerdict::Harm) {
            return;
        }
        let event = &awaited.event;
        let until = in_words(awaited.complete_ms);
        // Without the import's lag, the step would have had until its hold limit to gather evidence. Once the import
        // covers all of that time, what is lacking is traffic.
        let hold_ms = u64::from(self.ramp.hold_max_seconds.unwrap_or(0)) * 1_000;
        let is_stale = awaited.is_stale(self.now_ms);
        if !is_stale && awaited.complete_ms >= self.change.due_ms + hold_ms {
            reading.text += &format!("; this counts the import of {event} up to {until}");
            return;
        }
        reading.text = format!(
            "the next import of {event} is awaited, because its outcomes are complete only until {until}; {}",
            reading.text
        );
        match is_stale {
            true => reading.text += &format!("; {}", awaited.remedy()),
            false => reading.verdict = GuardVerdict::AwaitingImport,
        }
    }

    /// The numbers of the latest phase.
    fn details(&self, summed: &Summed, column: usize) -> Value {
        let report = self.report(summed);
        let [control, variant] = self.arms(report.phase, &summed.sums, column);
        let key = &summed.sums.metrics[column];
        let results = report.results();
        json!({
            "phase": report.phase.number,
            "subjects": variant.subjects,
            "total": control.sum + variant.sum,
            "comparison": results.comparisons.iter().find(|one| one.metric == *key),
            "variants": results.variants,
        })
    }
}
