//! Forecasts whether retention will evict the events of an experiment, and what the guards of rollouts add to that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pennon_analysis::query::{self, AUTO_MAX_MS};
use pennon_analysis::sums::DAY_MS;
use pennon_cluster::clock::Clock;
use pennon_editing::{managed, stored};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey};
use pennon_events::exposures::forecast::{Forecast, GuardLoad};
use pennon_fleet::usage::Selection;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::exposures::Exposures;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{ExperimentConfig, LATE_SECONDS, Ramp, StoredValue};

use super::Core;

/// How much longer a test without an end is assumed to enroll subjects.
const RUNS_FOR_MS: u64 = 14 * DAY_MS;
/// A burst of exposures or reads counts as those of at least this long.
const SPAN_MIN_MS: u64 = 3_600_000;
/// A member that takes longer is left out of the reads.
const GATHER_MAX: Duration = Duration::from_secs(1);

fn per_second(count: u64, span_ms: u64) -> f64 {
    1_000.0 * count as f64 / span_ms.max(1) as f64
}

fn stored_exposures(store: &Exposures, environment: &str, experiment: &str) -> u64 {
    let counts = store.counts(environment, None).into_iter();
    let own = counts.filter(|(counted, _)| counted.experiment.as_deref() == Some(experiment));
    own.map(|(_, count)| count).sum()
}

/// How long the steps from this index on record exposures, if none is held.
fn recording_time(ramp: &Ramp, from: usize) -> Duration {
    let steps = ramp.steps.iter().skip(from);
    let splits = steps.filter(|percent| **percent > 0.0 && **percent < 100.0);
    Duration::from_secs(ramp.step_seconds(false) * splits.count() as u64)
}

/// The exposures per second of a new guard, from the rates of its flag and of an experiment.
///
/// Clients and nodes drop repeats, so only a part of the reads is stored. The experiment shows which part.
fn expected_rate(reads: f64, experiment_reads: f64, experiment_exposures: f64) -> f64 {
    match (reads > 0.0, experiment_reads > 0.0) {
        (_, true) => reads * (experiment_exposures / experiment_reads).min(1.0),
        (true, false) => reads,
        // Exposures are posted without reads here, so the best estimate is the same audience.
        (false, false) => experiment_exposures,
    }
}

impl Core {
    /// Warns if a running or starting experiment will lose events before its results are final.
    pub(crate) fn eviction_forecast(
        &self,
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
    ) -> Option<Warning> {
        let forecast = self.forecast(view, object, config)?;
        let environment = object.environment()?.as_str();
        let why = forecast.warning(view, environment, "this experiment's first events")?;
        Some(Code::ShortRetention.warning(format!("at the current rate, {why}")))
    }

    /// By flag, the evaluations of all services during the last day.
    pub(crate) async fn reads_per_second(
        &self,
        environment: &EnvironmentKey,
        flags: BTreeSet<String>,
    ) -> BTreeMap<String, f64> {
        let now_ms = self.sharing.time_ms();
        let selection = Selection {
            flags: Some(flags.clone()),
            ..Selection::since(now_ms.saturating_sub(DAY_MS))
        };
        let usage = self.usage.gather(environment, selection, GATHER_MAX).await;
        let rates = flags.into_iter().map(|flag| {
            let services = usage.summary.readers(&flag).into_values();
            let rates = services.map(|total| {
                let span_ms = now_ms.saturating_sub(total.first_ms).max(SPAN_MIN_MS);
                per_second(total.count, span_ms)
            });
            let rate = rates.sum();
            (flag, rate)
        });
        rates.collect()
    }

    /// Warns of each experiment that needs a higher limit if this rollout of a policy starts.
    pub(crate) async fn evictions_by(&self, policy: &ObjectId, ramp: &Ramp) -> Vec<Warning> {
        let view = self.view();
        let (Some(environment), Ok(store)) = (policy.environment(), self.exposures().store())
        else {
            return Vec::new();
        };
        let experiments = view.objects(Kind::Experiment, Some(environment), None);
        let running = Vec::from_iter(experiments.filter_map(|(id, found)| {
            // The planner stores no other value.
            let config = ExperimentConfig::parse(&found.value).ok()?;
            let forecast = self.forecast(&view, id, &config)?;
            Some((id.key(), config, forecast))
        }));
        if running.is_empty() || ramp.metrics().is_empty() {
            return Vec::new();
        }

        let now_ms = self.sharing.time_ms();
        let mut flags = BTreeSet::from([policy.key().to_owned()]);
        flags.extend(running.iter().map(|(_, config, _)| config.flag.clone()));
        let rates = self.reads_per_second(environment, flags).await;
        let reads = |flag: &str| rates.get(flag).copied().unwrap_or_default();
        let (retention, _) = view
            .event_retention(environment.as_str())
            .unwrap_or_default();
        // Without repeats, an experiment stores a subject once, but a guard stores it again each day.
        let span_max_ms = match retention.repeats {
            Some(true) => u64::MAX,
            _ => DAY_MS,
        };

        let mut warnings = Vec::new();
        for (key, config, mut forecast) in running {
            let started_ms = config.phases.first().map_or(now_ms, |one| one.started_ms);
            let span_ms = now_ms
                .saturating_sub(started_ms)
                .clamp(SPAN_MIN_MS, span_max_ms);
            let exposures =
                per_second(stored_exposures(&store, environment.as_str(), key), span_ms);
            let load = GuardLoad {
                per_second: expected_rate(reads(policy.key()), reads(&config.flag), exposures),
                lasts: recording_time(ramp, 0),
            };
            let needed_anyway = forecast.events_needed();
            forecast.guards.push(load);
            if forecast.events_needed() > needed_anyway {
                let what = format!("the first events of experiment {key}");
                let why = forecast.warning(&view, environment.as_str(), &what);
                let per_hour = (load.per_second * 3_600.0).ceil();
                warnings.extend(why.map(|why| {
                    Code::ShortRetention.warning(format!(
                        "the guard will store an estimated {per_hour} exposures an hour, so {why}"
                    ))
                }));
            }
        }
        warnings
    }

    /// `None` if the experiment needs no local events.
    fn forecast(
        &self,
        view: &Machine,
        object: &ObjectId,
        config: &ExperimentConfig,
    ) -> Option<Forecast> {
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
        let mut forecast = Forecast {
            budget: store.usage(environment).budget,
            headroom: store.headroom(environment, object.key(), since_ms, now),
            arrivals: store.recent_arrivals(environment, now).unwrap_or_default(),
            needed: Duration::from_millis(end_ms.saturating_sub(now_ms)) + late,
            guards: Vec::new(),
        };
        for (_, change) in view.unfinished().filter(|(_, one)| one.state.is_open()) {
            let Some(ramp) = change.started_rollout() else {
                continue;
            };
            let name = change.experiment_name(false);
            let id = ObjectId::experiment(object.environment()?.clone(), name.as_str());
            let guard = view.object(&id);
            let guard = guard.and_then(|found| ExperimentConfig::parse(&found.value).ok());
            let Some(first) = guard.as_ref().and_then(|guard| guard.phases.first()) else {
                continue;
            };
            let stored = stored_exposures(&store, environment, &name);
            let span_ms = now_ms.saturating_sub(first.started_ms).max(SPAN_MIN_MS);
            let load = GuardLoad {
                per_second: per_second(stored, span_ms),
                lasts: recording_time(ramp, change.step - 1),
            };
            forecast.add_running_guard(stored, load);
        }
        Some(forecast)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_stores_the_same_part_of_its_reads_as_an_experiment() {
        for ([reads, experiment_reads, exposures], expected) in [
            ([1_000.0, 10.0, 5.0], 500.0),
            ([1_000.0, 10.0, 50.0], 1_000.0),
            ([0.0, 10.0, 5.0], 0.0),
            ([1_000.0, 0.0, 5.0], 1_000.0),
            ([0.0, 0.0, 5.0], 5.0),
        ] {
            assert_eq!(expected_rate(reads, experiment_reads, exposures), expected);
        }
    }
}
