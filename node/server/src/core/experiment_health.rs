//! What needs attention about an experiment, as far as that is known without summing its events.

use pennon_analysis::query::Query;
use pennon_client::api::Finding;
use pennon_editing::findings::Severity;
use pennon_editing::managed;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::ExperimentConfig;

use super::Core;

impl Core {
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
