//! Reads the metrics of a rollout from this node's events, or from ClickHouse once this node has evicted some.

use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::moments::{self, Pair};
use pennon_analysis::query::{self, Query};
use pennon_analysis::report::Report;
use pennon_analysis::statistics::{MISMATCH_P, SUBJECTS_MIN, sample_ratio_p};
use pennon_analysis::sums::Summed;
use pennon_editing::present::words::label;
use pennon_editing::stored::document;
use pennon_evaluator::document::Flag;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::Exposures;
use pennon_raft_store::machine::View;
use pennon_raft_store::values::{
    ExperimentConfig, ExperimentDesign, ExperimentPhase, Metric, MetricKind, PendingChange,
    PhaseSums, Ramp, StoredValue,
};
use serde_json::json;
use tokio::time::Instant;

use super::metric::{Arms, Finding, Observed, Terms, combined};
use super::{GuardVerdict, Reading};
use crate::core::Core;
use crate::core::results::SumsError;

const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// How long one reading waits for ClickHouse before it uses this node's events.
const CLICKHOUSE_MAX: Duration = Duration::from_secs(20);

/// A started rollout with its experiment.
struct Watched<'a> {
    change: &'a PendingChange,
    ramp: &'a Ramp,
    view: View,
    store: Arc<Exposures>,
    experiment: ObjectId,
    config: ExperimentConfig,
    design: ExperimentDesign,
    now_ms: u64,
}

/// The sums of some metrics.
struct Evidence {
    /// Each with the subjects that were first exposed in it.
    phases: Vec<Summed>,
    step: Summed,
    /// Whether the subjects from before an eviction are left out.
    is_partial: bool,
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
    if change.is_at_canary()
        && !change
            .canary
            .as_ref()
            .is_some_and(|one| one.is_split && one.attempts > 0)
    {
        return for_each(
            GuardVerdict::Skipped,
            "no subjects are split between the variant and the control yet",
        );
    }
    if ramp.steps[change.step - 1] >= 100.0 {
        return for_each(
            GuardVerdict::Skipped,
            "at 100% there is no control group, so only queries apply",
        );
    }
    let is_current = core.sharing.catch_up(CATCH_UP_MAX).await;
    let read = async {
        Watched::new(core, change, ramp)?
            .read(core)
            .await
            .map_err(|why| why.to_string())
    };
    let mut readings = read
        .await
        .unwrap_or_else(|why: String| for_each(GuardVerdict::Blind, &why));
    // These subjects get the control on other hosts, which hides harm. So the canary's metrics can only roll back.
    for reading in readings
        .iter_mut()
        .filter(|one| change.is_at_canary() && one.verdict != GuardVerdict::Harm)
    {
        reading.verdict = GuardVerdict::Skipped;
        reading.text += "; at the canary, a metric can only roll back";
    }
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
        let view = core.view();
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
        let mut design = query::design(&view, &experiment, &config, config.phases.len() - 1);
        design.breakdowns.clear();
        Ok(Self {
            change,
            ramp,
            store: core.exposures().store().map_err(|why| why.to_string())?,
            design,
            now_ms: core.sharing.time_ms(),
            view,
            experiment,
            config,
        })
    }

    /// A rollout from before feature level 8 has no copy of its metric, and counts browser events as it did then.
    fn definition(&self, key: &str) -> Option<Metric> {
        let stored = || {
            let mut metric = pennon_editing::stored::metric(&self.view, key)?;
            metric.browser_events = true;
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
    fn counts_browsers(&self, key: &str) -> bool {
        let allows = |key: &str| self.definition(key).is_some_and(|one| one.browser_events);
        let denominator = self.definition(key).and_then(|one| one.denominator);
        allows(key) && denominator.as_deref().is_none_or(allows)
    }

    fn environment(&self) -> &str {
        self.experiment.environment().map_or("", |key| key.as_str())
    }

    async fn read(&self, core: &Core) -> Result<Vec<Reading>, SumsError> {
        let (open, closed): (Vec<_>, Vec<_>) =
            (self.ramp.metrics().into_iter()).partition(|key| self.counts_browsers(key));
        let mut readings = Vec::new();
        for group in [closed, open].into_iter().filter(|group| !group.is_empty()) {
            let evidence = self.sum(core, &group).await?;
            let step = &evidence.step.sums;
            for (column, (key, metric)) in group.iter().zip(&step.definitions).enumerate() {
                let mut reading = self.judge(&evidence, column);
                let is_silent = step
                    .cohorts
                    .iter()
                    .all(|cohort| cohort.sums[column][1] == 0.0);
                if is_silent
                    && !self.counts_browsers(key)
                    && reading.verdict != GuardVerdict::Harm
                    && let ignored @ 1.. = self.browser_outcomes(core, metric.event(key)).await?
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

    /// The outcomes with this name that browser tokens have reported since the rollout began.
    async fn browser_outcomes(&self, core: &Core, event: &str) -> Result<usize, SumsError> {
        let (event, since_ms) = (event.to_owned(), self.config.phases[0].started_ms);
        let counted = core.with_index(self.environment().into(), move |_, index| {
            let outcomes = index.outcomes(&event).iter();
            Ok(outcomes
                .filter(|one| one.is_from_browser && one.time_ms >= since_ms)
                .count())
        });
        counted.await
    }

    /// One query for each phase, and one for the current step unless that is the only phase.
    fn queries(&self, metrics: &[String]) -> Result<Vec<Query>, SumsError> {
        let select = |at: usize, skips_earlier_subjects: bool| {
            let mut query = Query::new(&self.view, &self.experiment, &self.config, at, self.now_ms);
            query
                .set_metrics(metrics, |key| self.definition(key))
                .map_err(SumsError::Missing)?;
            Ok(Query {
                design: self.design.clone(),
                is_for_guard: true,
                skips_browsers: !self.counts_browsers(&metrics[0]),
                skips_earlier_subjects,
                ..query
            })
        };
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
        Ok(queries)
    }

    async fn sum(&self, core: &Core, metrics: &[String]) -> Result<Evidence, SumsError> {
        let queries = self.queries(metrics)?;
        let evicted_ms = self.store.evicted(self.environment()).until_ms;
        let mut is_partial = evicted_ms >= self.config.phases[0].started_ms;
        let mut all = Vec::new();
        if is_partial && let Some(complete) = from_clickhouse(core, &queries).await {
            (all, is_partial) = (complete, false);
        } else {
            for mut query in queries {
                // All later events are retained, so the subjects since then are a fair sample.
                let lost = query
                    .losses(&self.store)
                    .into_iter()
                    .map(|loss| loss.until_ms);
                let since_ms = lost.fold(evicted_ms, u64::max) + 1;
                query.times = since_ms.max(*query.times.start())..=*query.times.end();
                all.push(core.local_sums(query.into()).await?);
            }
        }
        let step = all.last().cloned().unwrap_or_default();
        all.truncate(self.config.phases.len());
        Ok(Evidence {
            phases: all,
            step,
            is_partial,
        })
    }

    fn names(&self) -> [&str; 2] {
        [&self.ramp.control, &self.ramp.variant]
    }

    fn labels(&self) -> [&str; 2] {
        let flag = document::<Flag>(&self.view, &ObjectId::flag(self.config.flag.as_str()));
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

    fn judge(&self, summed: &Evidence, column: usize) -> Reading {
        let (key, metric) = (
            &summed.step.sums.metrics[column],
            &summed.step.sums.definitions[column],
        );
        let phases = self.config.phases.iter().zip(&summed.phases);
        let phases = Vec::from_iter(phases.map(|(phase, one)| self.arms(phase, &one.sums, column)));
        let latest = phases.len() - 1;
        let phase = &self.config.phases[latest];
        let step = self.arms(phase, &summed.step.sums, column);
        // A phase that keeps the split has changed something else, such as the variant's value, so earlier evidence is void.
        let mut neighbors = self.config.phases.windows(2);
        let first = neighbors
            .rposition(|pair| pair[0].weights == pair[1].weights)
            .map_or(0, |at| at + 1);
        let observed = Observed {
            all: combined(&phases[first..]),
            step,
            is_mismatched: [phases[latest], step]
                .iter()
                .any(|arms| self.is_mismatched(phase, *arms)),
        };
        let (steps, mut guards) = (&self.ramp.steps, self.ramp.all_guards());
        let guard = guards.find(|guard| guard.metric.as_ref() == Some(key));
        let terms = Terms {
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
        };
        let finding = match self.change.is_at_canary() {
            false => terms.decide(&observed),
            true if terms.is_step_harmed(step) => Finding::HarmAtThisStep,
            true => {
                return Reading::new(key, GuardVerdict::Skipped, terms.means(step, self.labels()));
            }
        };
        let text = terms.explain(finding, &observed, self.labels());
        let mut reading = Reading::new(key, finding.verdict(), text);
        reading.gauge = terms.gauge(finding, &observed);
        // A rollback on weak evidence costs less than harm that stays live.
        let mut all = summed.phases[first..].iter().chain([&summed.step]);
        let zeros = all.find_map(|one| self.report(one).counted_zeros(column));
        if let Some(flaw) = self.report(&summed.step).flaw().or(zeros)
            && reading.verdict != GuardVerdict::Harm
        {
            reading = Reading::new(key, GuardVerdict::Blind, flaw);
        }
        if summed.is_partial {
            reading.text += "; earlier events were evicted, so raise the retention or use a healthy ClickHouse sink if evidence does not grow";
        }
        let results = self.report(&summed.phases[latest]).results();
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

/// The sums of all queries, if ClickHouse has all of their events.
async fn from_clickhouse(core: &Core, queries: &[Query]) -> Option<Vec<Summed>> {
    let (mut all, deadline) = (Vec::new(), Instant::now() + CLICKHOUSE_MAX);
    for query in queries {
        let summed = core.clickhouse_sums(query, deadline).await.ok();
        all.push(summed.filter(|summed| summed.sums.incomplete.is_empty())?);
    }
    Some(all)
}
