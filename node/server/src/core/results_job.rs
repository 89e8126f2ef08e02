//! Computes the results of a phase, with the verdicts of the earlier ones and any exploratory metrics.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::audience::Audience;
use pennon_analysis::query::{self, Query, Selection};
use pennon_analysis::report::{Correction, Report};
use pennon_analysis::sums::{self, Summed};
use pennon_client::api::{ExperimentResults, PhaseVerdict};
use pennon_editing::stored;
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::values::{ExperimentConfig, ExperimentDesign, PhaseSums};
use tokio::time::Instant;

use super::Core;
use super::results::{Backend, Experiment, SUMS_MAX, SumsError};

/// How long final results wait for the search for later outcomes.
const LATE_CHECK_MAX: Duration = Duration::from_secs(5);

pub(crate) type JobOutcome = Arc<Result<ExperimentResults, SumsError>>;

/// What a request asks for.
pub(crate) struct ResultsJob {
    pub(crate) core: Arc<Core>,
    pub(crate) view: MachineView,
    pub(crate) object: ObjectId,
    pub(crate) config: ExperimentConfig,
    /// The index of the phase.
    pub(crate) at: usize,
    pub(crate) selection: Option<Selection>,
    pub(crate) backend: Option<Backend>,
    pub(crate) more_metrics: Vec<String>,
    /// Whether this node has every accepted event.
    pub(crate) is_current: bool,
}

impl ResultsJob {
    /// A hash of everything that the results depend on, apart from the events and the time.
    pub(crate) fn key(&self) -> u64 {
        let version = self.view.object(&self.object).map(|found| found.version);
        let queries = (
            Query::of(&self.view, &self.object, &self.config, self.at, 0),
            self.exploratory_query(0),
        );
        let options = (
            &self.selection,
            self.backend,
            self.config.target_effect,
            self.is_current,
        );
        let mut hasher = DefaultHasher::new();
        format!("{:?}", (&self.object, version, self.at, queries, options)).hash(&mut hasher);
        hasher.finish()
    }

    fn final_sums(&self, at: usize) -> Option<&PhaseSums> {
        let sums = self.config.phases[at].final_sums();
        sums.filter(|_| self.selection.is_none() && self.backend.is_none())
    }

    pub(crate) fn needs_events(&self) -> bool {
        (0..=self.at).any(|at| self.final_sums(at).is_none())
            || !self.exploratory_metrics().is_empty()
    }

    /// Those of the request, and those that the experiment has gained since its sums were stored.
    fn exploratory_metrics(&self) -> Vec<String> {
        let mut keys = self.config.metrics.clone();
        keys.retain(|key| stored::metric(&self.view, key).is_some());
        keys.extend_from_slice(&self.more_metrics);
        let query = Query::of(&self.view, &self.object, &self.config, self.at, 0);
        keys.retain(|key| match self.final_sums(self.at) {
            Some(sums) => !sums.metrics.contains(key),
            None => !query
                .iter()
                .flat_map(|query| &query.metrics)
                .any(|(own, _)| own == key),
        });
        keys.sort();
        keys.dedup();
        keys
    }

    pub(crate) fn exploratory_query(&self, now_ms: u64) -> Result<Query, SumsError> {
        let mut query = Query::new(&self.view, &self.object, &self.config, self.at, now_ms);
        query.design.breakdowns.clear();
        query.selection.clone_from(&self.selection);
        query
            .set_metrics(&self.exploratory_metrics(), |key| {
                stored::metric(&self.view, key)
            })
            .map_err(SumsError::Missing)?;
        Ok(query)
    }

    pub(crate) async fn run(self: Arc<Self>) -> Result<ExperimentResults, SumsError> {
        let deadline = Instant::now() + SUMS_MAX;
        let mut results = self.phase(self.at, deadline).await?;
        let now_ms = self.core.sharing.time_ms();
        let query = self.exploratory_query(now_ms)?;
        if !query.metrics.is_empty() {
            let (backend, summed) = self.core.sums(query.into(), self.backend, deadline).await?;
            add_exploratory(
                &mut results,
                self.report(self.at, backend, summed, Correction::AllMetrics, now_ms)
                    .await?,
            );
        }
        self.warn_of_bulk_readers(&mut results).await;
        let late = self.late_outcomes(now_ms).await;
        if late.iter().any(|one| one.is(Code::LateOutcomes)) {
            let verdict = &mut results.verdict;
            for text in verdict.screen_text.iter_mut().chain([&mut verdict.text]) {
                *text += " Outcomes that arrived later are left out.";
            }
        }
        for warning in late {
            results.warn(warning);
        }
        for at in (0..self.at).filter(|_| self.selection.is_none()) {
            let ExperimentResults { phase, verdict, .. } = self.phase(at, deadline).await?;
            results
                .earlier_phases
                .get_or_insert_default()
                .push(build!(PhaseVerdict { phase, verdict }));
        }
        Ok(results)
    }

    /// Warns of the outcomes that this node holds, and that the final sums lack.
    async fn late_outcomes(&self, now_ms: u64) -> Vec<Warning> {
        let (Some(kept), Ok(store)) = (self.final_sums(self.at), self.core.exposures().store())
        else {
            return Vec::new();
        };
        let mut query = Query::new(&self.view, &self.object, &self.config, self.at, now_ms);
        query.take_metrics_of(kept);
        if query.lacks_events(&store, kept.first_ms, u64::MAX) {
            return Vec::new();
        }
        let Ok(Ok(current)) =
            tokio::time::timeout(LATE_CHECK_MAX, self.core.local_sums(query.into())).await
        else {
            return vec![
                Code::Note.warning(
                    "this node has not yet checked for outcomes that arrived after these results"
                        .into(),
                ),
            ];
        };
        Vec::from_iter(kept.outcomes.iter().filter_map(|(metric, counts)| {
            let late = current
                .sums
                .outcomes
                .get(metric)?
                .used
                .saturating_sub(counts.used);
            (late > 0).then(|| {
                Code::LateOutcomes.warning(format!(
                    "{late} outcomes of {metric} arrived after these results became final, \
                     which use {}; to include them, \
                     run pennon experiment results with --backend local",
                    counts.used
                ))
            })
        }))
    }

    /// Results without data, for a caller that cannot wait for the first ones.
    pub(crate) async fn placeholder(self: &Arc<Self>) -> Result<ExperimentResults, SumsError> {
        let now_ms = self.core.sharing.time_ms();
        let query = Query::of(&self.view, &self.object, &self.config, self.at, now_ms)
            .map_err(SumsError::Missing)?;
        let empty = sums::by_day(&query, [].into());
        let mut results = self
            .report(
                self.at,
                self.backend.unwrap_or(Backend::Local),
                empty.into(),
                Correction::LaterMetrics,
                now_ms,
            )
            .await?;
        results.incomplete = true;
        results.verdict.text = "No results yet: they are still being computed.".into();
        results.warn(
            Code::IncompleteEvents
                .warning("the sums did not finish within the request's time".into()),
        );
        Ok(results)
    }

    async fn phase(
        self: &Arc<Self>,
        at: usize,
        deadline: Instant,
    ) -> Result<ExperimentResults, SumsError> {
        // Read before the sums, so that the last look is never taken at sums from before the end.
        let now_ms = self.core.sharing.time_ms();
        if let Some(sums) = self.final_sums(at) {
            return self
                .report(
                    at,
                    Backend::Final,
                    sums.clone().into(),
                    Correction::LaterMetrics,
                    now_ms,
                )
                .await;
        }
        let experiment = Experiment {
            view: &self.view,
            object: &self.object,
            config: &self.config,
            selection: self.selection.as_ref(),
            deadline,
        };
        let (backend, mut summed) = self.core.phase_sums(experiment, at, self.backend).await?;
        if !self.is_current {
            summed
                .sums
                .incomplete
                .push("this node could not copy the latest events from a majority".into());
        }
        if summed.needs_sums_so_far() && backend != Backend::Provisional && at == self.at {
            let mut query = Query::of(&self.view, &self.object, &self.config, at, now_ms)
                .map_err(SumsError::Missing)?
                .so_far();
            query.selection.clone_from(&self.selection);
            let (_, so_far) = self
                .core
                .sums(query.into(), Some(backend), deadline)
                .await?;
            summed.so_far = Some(so_far.sums);
        }
        let is_at_risk = at + 1 == self.config.phases.len() && !summed.lacks_events;
        let mut results = self
            .report(at, backend, summed, Correction::LaterMetrics, now_ms)
            .await?;
        if is_at_risk
            && let Some(warning) =
                self.core
                    .eviction_forecast(&self.view, &self.object, &self.config)
        {
            results.warn(warning);
        }
        Ok(results)
    }

    async fn report(
        self: &Arc<Self>,
        at: usize,
        backend: Backend,
        summed: Summed,
        correction: Correction,
        now_ms: u64,
    ) -> Result<ExperimentResults, SumsError> {
        let job = self.clone();
        let results = self.core.compute(move || {
            let Self {
                view,
                object,
                config,
                ..
            } = &*job;
            // Sums that were stored without moments read as they did then.
            let design = match summed.sums.cohorts.first() {
                Some(cohort) if cohort.moments.is_empty() => ExperimentDesign::default(),
                _ => query::design(view, object, config, at),
            };
            let report = Report {
                config,
                phase: &config.phases[at],
                design: &design,
                summed: &summed,
                pauses: &query::pauses(view, object, config, &config.phases[at]),
                is_exploratory: job.selection.is_some(),
                correction,
                has_partial_audience: Audience::is_partial(view, object, config),
                now_ms,
            };
            let mut results = report.results();
            let flag = stored::document(view, &ObjectId::flag(config.flag.as_str()));
            results.verdict.screen_text = report.screen_text(&results, flag.as_ref());
            results.experiment = object.key().into();
            results.backend = backend.as_str().into();
            let delay = match view.pending_on(object).next() {
                Some((key, _)) => Some(format!("the pending change {key} has ended")),
                None => summed
                    .awaits_clickhouse
                    .then(|| "ClickHouse has caught up".into()),
            };
            if let Some(until) = delay.filter(|_| report.final_ms().is_some_and(|ms| ms <= now_ms))
            {
                results.warn(
                    Code::FinalResultsDelayed
                        .warning(format!("the final results wait until {until}")),
                );
            }
            results
        });
        results.await.map_err(SumsError::Reading)
    }
}

/// Appends the metrics of other results, and leaves the verdict as it is.
fn add_exploratory(results: &mut ExperimentResults, more: ExperimentResults) {
    for (variant, more) in results.variants.iter_mut().zip(more.variants) {
        for mut metric in more.metrics {
            metric.exploratory = Some(true);
            variant.metrics.push(metric);
        }
    }
    results.comparisons.extend(more.comparisons);
    let outcomes = results.outcomes.get_or_insert_default();
    outcomes.extend(more.outcomes.into_iter().flatten());
    outcomes.sort_by(|a, b| a.metric.cmp(&b.metric));
    outcomes.dedup_by(|a, b| a.metric == b.metric);
    for warning in more.warnings {
        if !results.warnings.contains(&warning) {
            results
                .warn(Code::Exploratory.warning(format!("for the exploratory metrics: {warning}")));
        }
    }
}
