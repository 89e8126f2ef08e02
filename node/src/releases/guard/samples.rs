//! Reads the metrics of a rollout from this node's events.

use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::SUBJECT_KEY;
use pennon_evaluator::document::{Policy, Rule};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::{Body, Exposures, Select};
use pennon_raft_store::machine::View;
use pennon_raft_store::values::{
    ExperimentConfig, ExperimentPhase, Metric, MetricKind, PendingChange, PhaseSums, Ramp,
    StoredValue,
};
use serde_json::json;

use super::metric::{Arms, Observed, Terms, combined};
use super::{GuardVerdict, Reading};
use crate::core::Core;
use crate::experiments::report;
use crate::experiments::statistics::{MISMATCH_P, SUBJECTS_MIN, Sample, sample_ratio_p};
use crate::experiments::sums::Query;
use crate::stored;

const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// A started rollout with its experiment.
struct Watched<'a> {
    change: &'a PendingChange,
    ramp: &'a Ramp,
    view: View,
    store: Arc<Exposures>,
    experiment: ObjectId,
    config: ExperimentConfig,
    /// Whether it buckets by subject, so that subjects are independent.
    is_by_subject: bool,
}

/// The sums of some metrics.
struct Summed {
    /// Each with the subjects that were first exposed in it.
    phases: Vec<PhaseSums>,
    step: PhaseSums,
}

pub(super) async fn read(core: &Core, change: &PendingChange) -> Vec<Reading> {
    let Some(ramp) = change
        .started_rollout()
        .filter(|ramp| !ramp.metrics().is_empty())
    else {
        return Vec::new();
    };
    let for_each = |verdict, why: &str| {
        Vec::from_iter(
            ramp.metrics()
                .iter()
                .map(|key| Reading::new(key, verdict, why)),
        )
    };
    if ramp.steps[change.step - 1] >= 100.0 {
        return for_each(
            GuardVerdict::Skipped,
            "at 100% there is no control group, so only queries apply",
        );
    }
    let is_current = core.sharing.catch_up(CATCH_UP_MAX).await;
    let read = async { Watched::new(core, change, ramp)?.read(core).await };
    let mut readings = read
        .await
        .unwrap_or_else(|why| for_each(GuardVerdict::Blind, &why));
    for reading in readings
        .iter_mut()
        .filter(|one| !is_current && one.verdict == GuardVerdict::Safe)
    {
        reading.verdict = GuardVerdict::Waiting;
        reading.text = "this node could not copy the latest events from a majority".into();
    }
    readings
}

impl<'a> Watched<'a> {
    fn new(core: &Core, change: &'a PendingChange, ramp: &'a Ramp) -> Result<Self, String> {
        let (view, name) = (core.view(), change.rule_name());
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
        let rules = stored::document::<Policy>(&view, &policy).map(|policy| policy.rules);
        let is_clustered = |rule: &Rule| {
            let split = rule.serve.rollout().filter(|_| rule.has_experiment(&name));
            split.is_some_and(|split| split.bucketing.attribute() != SUBJECT_KEY)
        };
        Ok(Self {
            change,
            ramp,
            store: core.exposures().store().map_err(|why| why.to_string())?,
            is_by_subject: !rules.iter().flatten().any(is_clustered),
            view,
            experiment,
            config,
        })
    }

    /// A rollout from before feature level 8 has no copy of its metric, and counts browser events as it did then.
    fn definition(&self, key: &str) -> Result<Metric, String> {
        let stored = || {
            let mut metric =
                Metric::parse(&self.view.object(&ObjectId::metric(key))?.value).ok()?;
            metric.browser_events = true;
            Some(metric)
        };
        let kept = self.change.definitions.get(key).cloned();
        kept.or_else(stored)
            .ok_or(format!("there is no metric {key}"))
    }

    async fn read(&self, core: &Core) -> Result<Vec<Reading>, String> {
        let metrics = self
            .ramp
            .metrics()
            .into_iter()
            .map(|key| Ok((key.clone(), self.definition(&key)?)));
        let metrics: Vec<_> = metrics.collect::<Result<_, String>>()?;
        let (open, closed): (Vec<_>, Vec<_>) =
            metrics.into_iter().partition(|(_, one)| one.browser_events);
        let mut readings = Vec::new();
        for group in [closed, open].into_iter().filter(|group| !group.is_empty()) {
            let summed = self.sum(core, &group).await?;
            for (column, (key, metric)) in group.iter().enumerate() {
                let mut reading = self.judge(&summed, column);
                let is_silent = summed
                    .step
                    .cohorts
                    .iter()
                    .all(|cohort| cohort.sums[column][1] == 0.0);
                if is_silent
                    && !metric.browser_events
                    && reading.verdict != GuardVerdict::Harm
                    && let ignored @ 1.. = self.browser_outcomes(core, key).await?
                {
                    reading.verdict = GuardVerdict::NoData;
                    reading.text = format!(
                        "its only outcomes are {ignored} from browser tokens, which the metric does not allow; \
                         report them from a server, or abort and start again with a metric that has --browser-events"
                    );
                }
                readings.push(reading);
            }
        }
        Ok(readings)
    }

    /// The outcomes of a metric that browser tokens have reported since the rollout began.
    async fn browser_outcomes(&self, core: &Core, key: &str) -> Result<u64, String> {
        let environment = self
            .experiment
            .environment()
            .map(ToString::to_string)
            .unwrap_or_default();
        let (store, key, since_ms) = (
            self.store.clone(),
            key.to_owned(),
            self.config.phases[0].started_ms,
        );
        let counted = core.compute(move || {
            let mut count = 0;
            let scanned = store.scan(&environment, Select::Outcomes, store.end(), |event| {
                let is_of_metric =
                    matches!(event.body, Body::Outcome { metric, .. } if metric == key);
                count +=
                    u64::from(is_of_metric && event.is_from_browser() && event.time_ms >= since_ms);
            });
            scanned.map(|()| count).map_err(|why| why.to_string())
        });
        counted.await.flatten()
    }

    async fn sum(&self, core: &Core, metrics: &[(String, Metric)]) -> Result<Summed, String> {
        let select = |at: usize| {
            let query = Query::of(&self.view, &self.experiment, &self.config, at);
            let mut query = query.map_err(|missing| format!("there is no {missing}"))?;
            query.metrics = metrics.to_vec();
            query.skips_browsers = !metrics[0].1.browser_events;
            // All later events are retained, so the subjects since then are a fair sample.
            let lost = query
                .losses(&self.store)
                .into_iter()
                .map(|loss| loss.until_ms);
            query.after_ms = lost.fold(self.store.evicted(&query.environment).until_ms, u64::max);
            Ok::<_, String>(query)
        };
        let mut phases = Vec::new();
        for at in 0..self.config.phases.len() {
            let query = Query {
                skips_earlier_subjects: true,
                ..select(at)?
            };
            phases.push(core.sums(self.store.clone(), query).await?);
        }
        let step = match (&phases[..], self.change.step) {
            ([only], 1) => only.clone(),
            _ => {
                let mut query = select(phases.len() - 1)?;
                let since = self.change.latest("step").map_or(0, |step| step.version);
                query.versions.start = query.versions.start.max(since);
                core.sums(self.store.clone(), query).await?
            }
        };
        Ok(Summed { phases, step })
    }

    fn names(&self) -> [&str; 2] {
        [&self.ramp.control, &self.ramp.variant]
    }

    fn arms(&self, phase: &ExperimentPhase, sums: &PhaseSums, column: usize) -> Arms {
        self.names().map(|name| {
            let mut arm = Sample {
                is_proportion: sums.definitions[column].kind == MetricKind::Conversion,
                ..Sample::default()
            };
            for cohort in sums
                .cohorts
                .iter()
                .filter(|one| phase.variants[one.variant] == name)
            {
                let [sum, squares] = cohort.sums[column];
                arm.subjects += cohort.subjects;
                arm.sum += sum;
                arm.sum_squares += squares;
            }
            arm
        })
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
        self.is_by_subject && sample_ratio_p(&groups).is_some_and(|p| p < MISMATCH_P)
    }

    fn judge(&self, summed: &Summed, column: usize) -> Reading {
        let (key, metric) = (
            &summed.step.metrics[column],
            &summed.step.definitions[column],
        );
        let phases = self.config.phases.iter().zip(&summed.phases);
        let phases = Vec::from_iter(phases.map(|(phase, sums)| self.arms(phase, sums, column)));
        let latest = phases.len() - 1;
        let phase = &self.config.phases[latest];
        let step = self.arms(phase, &summed.step, column);
        let observed = Observed {
            all: combined(&phases),
            step,
            is_mismatched: [phases[latest], step]
                .iter()
                .any(|arms| self.is_mismatched(phase, *arms)),
        };
        let (steps, mut guards) = (&self.ramp.steps, self.ramp.all_guards());
        let guard = guards.find(|guard| guard.metric.as_ref() == Some(key));
        let terms = Terms {
            kind: metric.kind,
            direction: metric.direction,
            tolerance: guard.unwrap_or_default().tolerance(),
            percent: steps[self.change.step.min(steps.len() - 1)],
            subjects_min: self.ramp.min_subjects.unwrap_or(SUBJECTS_MIN),
            metrics: self.ramp.metrics().len(),
            steps: steps.len(),
        };
        let finding = terms.decide(&observed);
        let text = terms.explain(finding, &observed, self.names());
        let mut reading = Reading::new(key, finding.verdict(), text);
        let environment = self.experiment.environment().map_or("", |key| key.as_str());
        if self.store.evicted(environment).until_ms >= self.config.phases[0].started_ms {
            reading.text +=
                "; earlier events were evicted, so raise the retention if evidence does not grow";
        }
        let results = report::results(&self.config, phase, &summed.phases[latest]);
        reading.details = json!({
            "phase": phase.number,
            "subjects": phases[latest][1].subjects,
            "total": phases[latest][0].sum + phases[latest][1].sum,
            "comparison": results.comparisons.iter().find(|one| one.metric == *key),
            "variants": results.variants,
        });
        reading
    }
}
