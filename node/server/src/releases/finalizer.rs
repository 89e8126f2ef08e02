//! On the leader: stores the final sums of stopped experiments, once late events have had their time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::query::final_ms;
use pennon_evaluator::Version;
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::{Machine, Object};
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::raft::Leader;
use pennon_raft_store::values::{ExperimentConfig, PendingChange, PhaseSums, StoredValue};
use tokio::time::{Instant, sleep};

use super::scheduler::{origin, write};
use crate::core::Core;
use crate::core::results::{Experiment, SumsError};

const TICK: Duration = Duration::from_secs(1);
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Enough for every phase of an experiment.
const SUMS_MAX: Duration = Duration::from_secs(300);
const RETRY_MS: u64 = 30_000;

pub(crate) async fn run(core: Arc<Core>) {
    // For each experiment: the version that was read, and when to sum it.
    let mut due = BTreeMap::<ObjectId, (Version, Option<u64>)>::new();
    loop {
        sleep(TICK).await;
        core.drop_idle_indexes();
        if !matches!(core.raft.leader(), Leader::Here) {
            continue;
        }
        let (view, now_ms) = (core.view(), core.sharing.time_ms());
        let mut known = std::mem::take(&mut due);
        for environment in view.environments() {
            for (id, object) in view.objects_of(Kind::Experiment, Some(environment), None) {
                let read = known
                    .remove(id)
                    .filter(|(version, _)| *version == object.version);
                let mut at_ms = read.map_or_else(|| due_ms(object), |(_, at_ms)| at_ms);
                // A write would void the approval of a change that waits, such as a ship.
                if at_ms.is_some_and(|at_ms| at_ms <= now_ms)
                    && view.pending_on(id).next().is_none()
                {
                    if let Err(why) = sum(&core, &view, id, object).await {
                        tracing::warn!(experiment = %id, %why, "cannot store the results; retrying");
                    }
                    at_ms = Some(now_ms + RETRY_MS);
                }
                due.insert(id.clone(), (object.version, at_ms));
            }
        }
    }
}

/// When a stopped experiment is summed again; `None` unless its sums are provisional.
fn due_ms(object: &Object) -> Option<u64> {
    let config = ExperimentConfig::parse(&object.value).ok()?;
    let phase = config.phases.last()?;
    let sums = phase
        .sums
        .as_ref()
        .filter(|sums| sums.provisional_at_ms.is_some())?;
    match sums.predate_stop() {
        true => phase.ended_ms,
        false => Some(final_ms(&config, sums, phase.ended_ms?)),
    }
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

async fn sum(
    core: &Core,
    view: &Machine,
    id: &ObjectId,
    object: &Object,
) -> Result<(), FinalizeError> {
    let Ok(config) = ExperimentConfig::parse(&object.value) else {
        return Ok(());
    };
    if !core.sharing.catch_up(CATCH_UP_MAX).await {
        return Err(FinalizeError::Behind);
    }
    let experiment = Experiment {
        view,
        object: id,
        config: &config,
        selection: None,
        deadline: Instant::now() + SUMS_MAX,
    };
    let summed = core.with_sums(experiment, None).await?;
    let was_requested = config
        .phases
        .iter()
        .flat_map(|phase| &phase.sums)
        .any(PhaseSums::predate_stop);
    let reason = match (summed.is_final(), was_requested) {
        (true, _) => "store the final results",
        (false, true) => "store the results at the stop",
        (false, false) => return Err(FinalizeError::ClickHouse),
    };
    let put = Operation::Put(serde_json::json!(summed).to_string().into());
    let writes = vec![RequestedWrite::new(
        id.clone(),
        put,
        Expected::At(object.version),
    )];
    write(
        core,
        writes,
        origin(PendingChange::SCHEDULER, reason.into()),
    )
    .await;
    Ok(())
}
