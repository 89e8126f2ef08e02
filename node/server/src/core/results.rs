//! Sums the events of experiments, on this node or in ClickHouse.

use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::audience::Audience;
use pennon_analysis::early;
use pennon_analysis::erased::Erased;
use pennon_analysis::index::Index;
use pennon_analysis::local;
use pennon_analysis::query::{self, Query, Selection, Silences, final_ms};
use pennon_analysis::report::{Correction, Report};
use pennon_analysis::sums::{Summed, is_after_eviction, subjects, time};
use pennon_client::api::ExperimentResults;
use pennon_events::exposures::ExposureError;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::exposures::Exposures;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, ExperimentPhase};
use tokio::time::Instant;

use super::Core;

/// How long final sums wait for ClickHouse when it is behind.
const PATIENCE_MS: u64 = 86_400_000;
/// How long ClickHouse may take for all phases of an experiment.
pub(crate) const SUMS_MAX: Duration = Duration::from_secs(900);
const REASON_LEN_MAX: usize = 1_000;

/// Where sums come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Local,
    ClickHouse,
    /// They are stored in the experiment.
    Final,
    /// They are stored, and stand in for events that are gone.
    Provisional,
}

impl Backend {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Local | Self::Provisional => "local",
            Self::ClickHouse => "clickhouse",
            Self::Final => "final",
        }
    }
}

/// Why there are no sums.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SumsError {
    #[error("there is no {0}")]
    Missing(ObjectId),
    #[error(transparent)]
    Store(#[from] ExposureError),
    #[error("this node has no ClickHouse sink for the environment; see --sinks-file")]
    NoClickHouse,
    #[error("{0}")]
    ClickHouse(String),
    #[error("{0}")]
    Reading(String),
}

/// An experiment as it was read, or as it is about to be written.
#[derive(Clone, Copy)]
pub(crate) struct Experiment<'a> {
    pub(crate) view: &'a Machine,
    pub(crate) object: &'a ObjectId,
    pub(crate) config: &'a ExperimentConfig,
    pub(crate) selection: Option<&'a Selection>,
    /// Until when ClickHouse is waited for.
    pub(crate) deadline: Instant,
}

impl Core {
    /// Runs work on the index of an environment's events. One runs at a time, which bounds their memory.
    pub(crate) async fn with_index<T: Send + 'static>(
        &self,
        environment: String,
        work: impl FnOnce(&Exposures, &Index) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, SumsError> {
        let (mut indexes, store) = (
            self.indexes.clone().lock_owned().await,
            self.exposures().store()?,
        );
        let (now, erased) = (self.now(), Erased::of(&self.view()));
        let done = self.compute(move || {
            let index = indexes.current(&store, &environment, erased, now);
            index
                .and_then(|index| work(&store, index))
                .map_err(|why| why.to_string())
        });
        done.await.flatten().map_err(SumsError::Reading)
    }

    /// Frees the memory of the indexes that nobody has used lately.
    pub(crate) fn drop_idle_indexes(&self) {
        if let Ok(mut indexes) = self.indexes.try_lock() {
            indexes.drop_idle(self.now());
        }
    }

    pub(crate) async fn local_sums(&self, query: Arc<Query>) -> Result<Summed, SumsError> {
        let environment = query.environment.clone();
        self.with_index(environment, move |store, index| {
            local::summed(store, index, &query)
        })
        .await
    }

    pub(crate) async fn clickhouse_sums(
        &self,
        query: &Query,
        silences: &Silences,
        deadline: Instant,
    ) -> Result<Summed, SumsError> {
        let store = self.exposures().store()?;
        let summed = self.sinks.sums(&store, query, silences, deadline).await;
        summed
            .ok_or(SumsError::NoClickHouse)?
            .map_err(SumsError::ClickHouse)
    }

    /// The sums of a backend. By default they are this node's, or those of ClickHouse once it has evicted some of their events.
    pub(crate) async fn sums(
        &self,
        query: Arc<Query>,
        backend: Option<Backend>,
        deadline: Instant,
    ) -> Result<(Backend, Summed), SumsError> {
        if backend == Some(Backend::ClickHouse) {
            // Only a node's own events show a stalled import. ClickHouse must stay usable if they cannot be read.
            let (local, failure) = match self.local_sums(query.clone()).await {
                Ok(local) => (local, None),
                Err(why) => (Summed::default(), Some(why)),
            };
            let summed = self.clickhouse_sums(&query, &local.arrivals.silences, deadline);
            let mut summed = summed.await?.with_findings_of(local);
            if let Some(why) = failure {
                summed.sums.incomplete.push(format!(
                    "outcomes may have stopped arriving; \
                     this node cannot read its events to check: {why}"
                ));
            }
            return Ok((Backend::ClickHouse, summed));
        }
        let mut local = self.local_sums(query.clone()).await?;
        if backend.is_none() && (local.lacks_events || local.lacks_history) {
            match self
                .clickhouse_sums(&query, &local.arrivals.silences, deadline)
                .await
            {
                Ok(summed) if local.lacks_events || summed.sums.incomplete.is_empty() => {
                    return Ok((Backend::ClickHouse, summed.with_findings_of(local)));
                }
                Err(SumsError::ClickHouse(why)) if local.lacks_events => {
                    local.awaits_clickhouse = true;
                    local.is_partial = true;
                    local
                        .sums
                        .incomplete
                        .push(format!("ClickHouse could not be used instead: {why}"));
                }
                _ => {}
            }
        }
        Ok((Backend::Local, local))
    }

    /// Sums the phase at index `at` now. If events are gone that its provisional sums have, it returns those.
    pub(crate) async fn phase_sums(
        &self,
        Experiment {
            view,
            object,
            config,
            selection,
            deadline,
        }: Experiment<'_>,
        at: usize,
        backend: Option<Backend>,
    ) -> Result<(Backend, Summed), SumsError> {
        let query = Query::of(view, object, config, at, self.sharing.time_ms());
        let query = Arc::new(Query {
            selection: selection.cloned(),
            ..query.map_err(SumsError::Missing)?
        });
        let (used, summed) = self.sums(query, backend, deadline).await?;
        let kept = config.phases[at].sums.as_ref().filter(|kept| {
            selection.is_none()
                && backend.is_none()
                && !kept.predate_stop()
                && match summed.lacks_events {
                    true => !is_after_eviction(kept),
                    false => {
                        kept.incomplete.is_empty()
                            && !summed.sums.incomplete.is_empty()
                            && subjects(&summed.sums) < subjects(kept)
                    }
                }
        });
        let Some((kept, Some(at_ms))) = kept.map(|kept| (kept, kept.provisional_at_ms)) else {
            return Ok((used, summed));
        };
        let mut kept = kept.clone();
        kept.incomplete.push(format!(
            "events that arrived after {} are left out, because earlier ones are gone",
            time(at_ms)
        ));
        Ok((
            Backend::Provisional,
            Summed {
                sums: kept,
                is_partial: false,
                lacks_events: false,
                ..summed
            },
        ))
    }

    /// The experiment with new sums in each phase that is due and has no final ones. The caller has caught up.
    pub(crate) async fn with_sums(
        &self,
        experiment: Experiment<'_>,
        backend: Option<Backend>,
        is_due: impl Fn(&ExperimentPhase) -> bool,
    ) -> Result<ExperimentConfig, SumsError> {
        let (mut config, now_ms) = (experiment.config.clone(), self.sharing.time_ms());
        for (at, phase) in config.phases.iter_mut().enumerate() {
            if phase.final_sums().is_some() || !is_due(phase) {
                continue;
            }
            let (used, summed) = self.phase_sums(experiment, at, backend).await?;
            let patience_ms = if summed.awaits_clickhouse {
                PATIENCE_MS
            } else {
                0
            };
            let mut sums = summed.sums;
            // The end of a running experiment may still wait for its time or for an approval.
            let is_final = !summed.is_partial
                && summed.awaited.is_none()
                && final_ms(experiment.config, phase, &sums)
                    .is_some_and(|ms| ms + patience_ms <= now_ms);
            match (is_final, used) {
                (true, _) => {
                    // Sums that stand in for evicted events have gained a reason, but were complete at the end.
                    let computed = phase.sums.as_ref().filter(|_| used == Backend::Provisional);
                    let computed = computed.unwrap_or(&sums);
                    match phase.early_sums.take() {
                        Some(kept) if !early::may_replace(computed, &kept) => sums = kept,
                        _ => sums.incomplete.extend(summed.arrivals.stalled),
                    }
                    sums.provisional_at_ms = None;
                }
                (false, Backend::Provisional) => continue,
                (false, _) => sums.provisional_at_ms = Some(now_ms),
            }
            phase.sums = Some(sums);
        }
        Ok(config)
    }

    /// The results that readers get once the sums of the phase at index `at` are stored.
    pub(crate) async fn stored_results(
        &self,
        experiment: Experiment<'_>,
        at: usize,
    ) -> Result<ExperimentResults, SumsError> {
        let Experiment {
            view,
            object,
            config,
            ..
        } = experiment;
        let phase = &config.phases[at];
        let summed = match phase.final_sums() {
            Some(sums) => sums.clone().into(),
            None => self.phase_sums(experiment, at, None).await?.1,
        };
        let report = Report {
            config,
            phase,
            design: &query::design(view, object, config, at),
            summed: &summed,
            pauses: &query::pauses(view, object, config, phase),
            is_exploratory: false,
            correction: Correction::LaterMetrics,
            has_partial_audience: Audience::is_partial(view, object, config),
            now_ms: self.sharing.time_ms(),
        };
        Ok(report.results())
    }
}

/// The reason of a write that stores sums, which takes their verdict to the history and the webhooks.
pub(crate) fn verdict_reason(
    occasion: &str,
    config: &ExperimentConfig,
    results: &ExperimentResults,
) -> String {
    let phase = match config.phases.len() {
        1 => String::new(),
        _ => format!(" (phase {})", results.phase),
    };
    let mut reason = format!("{occasion}{phase}: {}", results.verdict.text);
    reason.truncate(reason.floor_char_boundary(REASON_LEN_MAX));
    reason
}
