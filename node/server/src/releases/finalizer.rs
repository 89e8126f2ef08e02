//! On the leader: chooses the automatic ends of tests, and stores the sums of phases at their end and again once late
//! events have had their time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::early;
use pennon_analysis::query::{Query, SKEW_MS, final_ms, possible_ends_ms, test_end_ms};
use pennon_analysis::report::{Correction, Report};
use pennon_evaluator::Version;
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::level::FEATURE_LEVEL;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::raft::Leader;
use pennon_raft_store::values::{ExperimentConfig, ExperimentPhase, PendingChange, StoredValue};
use tokio::time::{Instant, sleep};

use super::scheduler::{origin, write};
use crate::core::Core;
use crate::core::results::{Experiment, SUMS_MAX, SumsError, verdict_reason};

const TICK: Duration = Duration::from_secs(1);
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const RETRY_MS: u64 = 30_000;

/// What the leader remembers of an experiment.
#[derive(Default)]
struct Agenda {
    /// The version for which `due_ms` holds.
    read: Option<Version>,
    due_ms: Option<u64>,
    /// The possible ends up to this time had too small a sample.
    checked_ms: u64,
}

pub(crate) async fn run(core: Arc<Core>) {
    let mut agendas = BTreeMap::<ObjectId, Agenda>::new();
    let mut last_tick_ms = 0;
    let mut last_level = 0;
    loop {
        sleep(TICK).await;
        core.drop_idle_indexes();
        // After a correction of the clock, or the upgrade that can store it, early results are taken back.
        let now_ms = core.sharing.time_ms();
        let level = core.view().level();
        if now_ms + SKEW_MS < last_tick_ms || level != last_level {
            agendas.clear();
        }
        last_tick_ms = now_ms;
        last_level = level;
        if !matches!(core.raft.leader(), Leader::Here) {
            continue;
        }
        let view = core.view();
        agendas.retain(|id, _| view.object(id).is_some());
        for environment in view.environments() {
            for (id, object) in view.objects(Kind::Experiment, Some(environment), None) {
                let agenda = agendas.entry(id.clone()).or_default();
                let read = Some(object.version);
                if agenda.read == read && agenda.due_ms.is_none_or(|ms| ms > core.sharing.time_ms())
                {
                    continue;
                }
                agenda.read = read;
                // The planner stores no other value.
                let Ok(config) = ExperimentConfig::parse(&object.value) else {
                    continue;
                };
                let experiment = Experiment {
                    view: &view,
                    object: id,
                    config: &config,
                    selection: None,
                    deadline: Instant::now() + SUMS_MAX,
                };
                if let Err(why) = attend(&core, experiment, object.version, agenda).await {
                    tracing::warn!(experiment = %id, %why, "cannot store the results; retrying");
                }
            }
        }
    }
}

/// When the sums of a phase are stored next.
fn sums_due_ms(config: &ExperimentConfig, phase: &ExperimentPhase) -> Option<u64> {
    let Some(sums) = &phase.sums else {
        return test_end_ms(config, phase);
    };
    sums.provisional_at_ms?;
    match sums.predate_stop() {
        true => phase.ended_ms,
        false => final_ms(config, phase, sums),
    }
}

/// Whether the outcomes that the phase at index `at` reads have arrived up to a time.
fn has_outcomes(experiment: Experiment<'_>, at: usize, until_ms: u64) -> bool {
    // Summing reports a missing metric.
    let query = Query::of(
        experiment.view,
        experiment.object,
        experiment.config,
        at,
        until_ms,
    )
    .ok();
    query
        .and_then(|query| query.awaited())
        .is_none_or(|awaited| awaited.complete_ms >= until_ms)
}

/// The numbers of the phases whose sums can be stored now.
fn ready_phases(experiment: Experiment<'_>, now_ms: u64) -> Vec<u32> {
    let phases = experiment.config.phases.iter().enumerate();
    Vec::from_iter(phases.filter_map(|(at, phase)| {
        let due_ms = sums_due_ms(experiment.config, phase)?;
        (due_ms <= now_ms && has_outcomes(experiment, at, due_ms)).then_some(phase.number)
    }))
}

#[derive(Debug, thiserror::Error)]
enum FinalizeError {
    #[error("this node could not copy the latest events from a majority")]
    Behind,
    #[error("its events are evicted, and ClickHouse is behind or unreachable")]
    ClickHouse,
    #[error(transparent)]
    Sums(#[from] SumsError),
}

/// Does what is due, and notes when to look again.
async fn attend(
    core: &Core,
    experiment: Experiment<'_>,
    version: Version,
    agenda: &mut Agenda,
) -> Result<(), FinalizeError> {
    let Experiment {
        view,
        object,
        config,
        ..
    } = experiment;
    let now_ms = core.sharing.time_ms();
    // New sums would conflict with those of a stop that waits.
    let is_blocked = view.pending_on(object).next().is_some();
    let reopened = early::reopened(config, now_ms).filter(|_| view.level() >= FEATURE_LEVEL);
    if let Some(next) = reopened {
        agenda.due_ms = Some(now_ms + RETRY_MS);
        if !is_blocked {
            let reason = "reopen the results: a wrong clock had stored them before they were due";
            store(core, object, version, &next, reason.into()).await;
        }
        return Ok(());
    }
    let next_end = config.phases.iter().enumerate().find_map(|(at, phase)| {
        let mut ends = possible_ends_ms(config, phase).into_iter();
        Some((at, ends.find(|end_ms| *end_ms > agenda.checked_ms)?))
    });
    let sums_ms = config
        .phases
        .iter()
        .filter_map(|phase| sums_due_ms(config, phase));
    agenda.due_ms = sums_ms.chain(next_end.map(|(_, end_ms)| end_ms)).min();
    let due_end =
        next_end.filter(|(at, end_ms)| *end_ms <= now_ms && has_outcomes(experiment, *at, *end_ms));
    if due_end.is_none() && (is_blocked || ready_phases(experiment, now_ms).is_empty()) {
        return Ok(());
    }
    agenda.due_ms = Some(now_ms + RETRY_MS);
    if !core.sharing.catch_up(CATCH_UP_MAX).await {
        return Err(FinalizeError::Behind);
    }
    let (next, reason) = match due_end {
        Some((at, end_ms)) if ends_at(core, experiment, at, end_ms).await? => {
            let mut next = config.clone();
            next.auto_ends_ms.push(end_ms);
            (next, "end the test as planned".into())
        }
        Some((_, end_ms)) => {
            agenda.checked_ms = end_ms;
            agenda.due_ms = Some(now_ms);
            return Ok(());
        }
        None => with_due_sums(core, experiment, now_ms).await?,
    };
    store(core, object, version, &next, reason).await;
    Ok(())
}

/// After a failure, the agenda's retry does the same work again.
async fn store(
    core: &Core,
    object: &ObjectId,
    version: Version,
    next: &ExperimentConfig,
    reason: String,
) {
    let put = Operation::Put(serde_json::json!(next).to_string().into());
    let writes = vec![RequestedWrite::new(
        object.clone(),
        put,
        Expected::At(version),
    )];
    write(core, writes, origin(PendingChange::SCHEDULER, reason)).await;
}

/// Whether the phase at index `at` had its sample at this time.
async fn ends_at(
    core: &Core,
    experiment: Experiment<'_>,
    at: usize,
    end_ms: u64,
) -> Result<bool, FinalizeError> {
    let mut config = experiment.config.clone();
    config.auto_ends_ms.push(end_ms);
    let query = Query::of(experiment.view, experiment.object, &config, at, end_ms);
    // Stalled outcomes must not delay an end.
    let query = Arc::new(Query {
        ignores_silences: true,
        ..query.map_err(SumsError::Missing)?
    });
    let (_, summed) = core.sums(query.clone(), None, experiment.deadline).await?;
    if summed.is_partial {
        return Err(FinalizeError::ClickHouse);
    }
    // Only the early sums can give such a test a result.
    if summed.lacks_events && config.phases[at].early_sums.is_some() {
        return Ok(true);
    }
    let report = Report {
        config: &config,
        phase: &config.phases[at],
        design: &query.design,
        summed: &summed,
        pauses: &[],
        is_exploratory: false,
        correction: Correction::LaterMetrics,
        has_partial_audience: false,
        now_ms: end_ms,
    };
    Ok(report.ends_now())
}

/// The experiment with the sums that are due, and the reason of its write.
async fn with_due_sums(
    core: &Core,
    experiment: Experiment<'_>,
    now_ms: u64,
) -> Result<(ExperimentConfig, String), FinalizeError> {
    let config = experiment.config;
    let due_ms = |phase: &ExperimentPhase| sums_due_ms(config, phase);
    let stage = |phase: &ExperimentPhase| {
        phase
            .sums
            .as_ref()
            .map(|sums| (sums.predate_stop(), due_ms(phase)))
    };
    let ready = ready_phases(experiment, now_ms);
    let next = core
        .with_sums(experiment, None, |phase| ready.contains(&phase.number))
        .await?;
    let mut pairs = next.phases.iter().zip(&config.phases);
    let at = pairs
        .rposition(|(after, before)| stage(after) != stage(before))
        .ok_or(FinalizeError::ClickHouse)?;
    let occasion = match &config.phases[at].sums {
        _ if next.phases[at].final_sums().is_some() => "final results",
        Some(_) => "results at the stop",
        None => "results at the end of the test",
    };
    let experiment = Experiment {
        config: &next,
        ..experiment
    };
    let results = core.stored_results(experiment, at).await?;
    let reason = verdict_reason(occasion, &next, &results);
    Ok((next, reason))
}
