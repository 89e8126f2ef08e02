//! What needs attention about an experiment, as far as that is known without summing its events.

use std::time::Duration;

use pennon_analysis::query::{self, AUTO_MAX_MS, Query};
use pennon_analysis::sums::DAY_MS;
use pennon_client::api::Finding;
use pennon_cluster::clock::Clock;
use pennon_editing::findings::Severity;
use pennon_editing::{managed, stored};
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_events::exposures::forecast::Forecast;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, LATE_SECONDS};

use super::Core;

/// How much longer a test without an end is assumed to enroll subjects.
const RUNS_FOR_MS: u64 = 14 * DAY_MS;

impl Core {
    /// Warns if a running or starting experiment will lose events before its results are final.
    pub(crate) fn eviction_forecast(
        &self,
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
    ) -> Option<Warning> {
        let environment = object.environment()?.as_str();
        let phase = config.phases.last();
        let is_over = phase.is_some_and(|phase| phase.sums.is_some() || phase.ended_ms.is_some());
        if is_over
            || self.sinks.has_clickhouse(environment)
            || managed::is_of_rollout(view, object, config)
        {
            return None;
        }
        let now_ms = self.sharing.time_ms();
        let started_ms = phase.map_or(now_ms, |phase| phase.started_ms);
        let end_ms = match phase.map_or(config.until_ms, |phase| config.fixed_end_ms(phase)) {
            Some(end_ms) => end_ms,
            None if config.auto_end => started_ms + AUTO_MAX_MS,
            None => {
                let metrics = config
                    .metrics
                    .iter()
                    .filter_map(|key| stored::metric(view, key));
                now_ms
                    + RUNS_FOR_MS
                    + metrics
                        .map(|metric| query::wait_ms(&metric))
                        .max()
                        .unwrap_or(0)
            }
        };
        let late = Duration::from_secs(config.late_seconds.unwrap_or(LATE_SECONDS).into());
        let takes_history = phase.is_some_and(|phase| phase.since_version == 0);
        let since_ms = if takes_history { 0 } else { started_ms };
        // The node's health reports a store that is not open.
        let store = self.exposures().store().ok()?;
        let now = self.sharing.clock.monotonic();
        let forecast = Forecast {
            budget: store.usage(environment).budget,
            headroom: store.headroom(environment, object.key(), since_ms, now),
            arrivals: store.recent_arrivals(environment, now).unwrap_or_default(),
            needed: Duration::from_millis(end_ms.saturating_sub(now_ms)) + late,
        };
        Some(Code::ShortRetention.warning(forecast.warning(view, environment)?))
    }

    pub(crate) fn experiment_findings(
        &self,
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
    ) -> Vec<Finding> {
        let mut problems = Vec::new();
        if config.awaits_stop() {
            problems.push("ended, still serving; ship a variant, or stop it".into());
        }
        let now_ms = self.sharing.time_ms();
        let is_open = !config.is_final() && (config.is_running() || config.is_stopped());
        if is_open
            && !managed::is_of_rollout(view, object, config)
            && let Ok(query) = Query::of(view, object, config, config.phases.len() - 1, now_ms)
        {
            let is_evicted = config
                .phases
                .last()
                .is_some_and(|phase| phase.sums.is_none())
                && !self.sinks.has_clickhouse(&query.environment)
                && self.exposures().store().is_ok_and(|store| {
                    query.lacks_events(&store, Some(query.started_ms), u64::MAX)
                });
            match is_evicted {
                true => problems
                    .push("some of its events were evicted, so it can have no winner".into()),
                false => problems.extend(
                    self.eviction_forecast(view, object, config)
                        .map(|one| one.message),
                ),
            }
            let stale = query.awaited().filter(|awaited| awaited.is_stale(now_ms));
            problems.extend(stale.map(|awaited| awaited.explain()));
        }
        let key = object.key();
        let environment = object.environment().map_or("", |key| key.as_str());
        Vec::from_iter(problems.into_iter().map(|problem: String| {
            let (problem, remedy) = problem
                .split_once("; ")
                .unwrap_or((&problem, "see its results"));
            let text = format!("environment {environment}: experiment {key}: {problem}");
            let mut finding = Severity::Warning
                .finding("experiments", text)
                .with_remedy(format!("What to do: {remedy}"));
            finding.environment = Some(environment.into());
            finding.experiment = Some(key.into());
            finding
        }))
    }
}
