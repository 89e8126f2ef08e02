//! Reads the metrics of a rollout from this node's events, or from ClickHouse once this node has evicted some.

use std::time::Duration;

use pennon_analysis::query::{Query, Silences};
use pennon_analysis::sums::Summed;
use pennon_raft_store::values::{PendingChange, Ramp};
use tokio::time::Instant;

use super::watched::{Evidence, Watched};
use super::{GuardVerdict, Reader, Reading};
use crate::core::Core;
use crate::core::results::SumsError;

const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// How long one reading waits for ClickHouse before it uses this node's events.
const CLICKHOUSE_MAX: Duration = Duration::from_secs(20);

pub(super) async fn read(
    core: &Core,
    key: &str,
    change: &PendingChange,
    reader: Reader,
) -> Vec<Reading> {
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
    let view = core.view();
    let watched = Watched::new(&view, change, ramp, core.sharing.time_ms());
    if reader == Reader::Viewer
        && watched
            .as_ref()
            .is_ok_and(|watched| needs_clickhouse(core, watched))
    {
        let why = "the leader has not reported its reading of ClickHouse for this step yet";
        let shared = core.leaders_readings(key, change).await;
        return shared.unwrap_or_else(|| for_each(GuardVerdict::Waiting, why));
    }
    let read = async {
        let readings = read_metrics(core, &watched?, ramp).await;
        readings.map_err(|why| why.to_string())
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
    if reader == Reader::Watcher {
        core.publish_readings(key, change, &readings);
    }
    readings
}

fn needs_clickhouse(core: &Core, watched: &Watched<'_>) -> bool {
    let environment = watched.environment();
    // Summing reports a store that is not open.
    let has_evicted = core
        .exposures()
        .store()
        .is_ok_and(|store| store.evicted(environment).until_ms >= watched.started_ms());
    has_evicted && core.sinks.has_clickhouse(environment)
}

async fn read_metrics(
    core: &Core,
    watched: &Watched<'_>,
    ramp: &Ramp,
) -> Result<Vec<Reading>, SumsError> {
    let (open, closed): (Vec<_>, Vec<_>) =
        (ramp.metrics().into_iter()).partition(|key| watched.counts_browsers(key));
    let mut readings = Vec::new();
    for group in [closed, open].into_iter().filter(|group| !group.is_empty()) {
        let evidence = sum(core, watched, &group).await?;
        let step = &evidence.latest.step.sums;
        for (column, (key, metric)) in group.iter().zip(&step.definitions).enumerate() {
            let mut reading = watched.judge(&evidence, column);
            let is_silent = step
                .cohorts
                .iter()
                .all(|cohort| cohort.sums[column][1] == 0.0);
            if is_silent
                && !watched.counts_browsers(key)
                && reading.verdict != GuardVerdict::Harm
                && let ignored @ 1.. = browser_outcomes(core, watched, metric.event(key)).await?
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
async fn browser_outcomes(
    core: &Core,
    watched: &Watched<'_>,
    event: &str,
) -> Result<usize, SumsError> {
    let (event, since_ms) = (event.to_owned(), watched.started_ms());
    let counted = core.with_index(watched.environment().into(), move |_, index| {
        let outcomes = index.outcomes(&event).iter();
        Ok(outcomes
            .filter(|one| one.is_from_browser && one.time_ms >= since_ms)
            .count())
    });
    counted.await
}

async fn sum(
    core: &Core,
    watched: &Watched<'_>,
    metrics: &[String],
) -> Result<Evidence, SumsError> {
    let queries = watched.queries(metrics)?;
    let store = core.exposures().store()?;
    let evicted_ms = store.evicted(watched.environment()).until_ms;
    let is_partial = evicted_ms >= watched.started_ms();
    if is_partial && let Some(complete) = from_clickhouse(core, &queries).await {
        return Ok(watched.evidence(&queries, complete, false));
    }
    let mut all = Vec::new();
    for mut query in queries.iter().cloned() {
        // All later events are retained, so the subjects since then are a fair sample.
        let lost = query.losses(&store).into_iter().map(|loss| loss.until_ms);
        let since_ms = lost.fold(evicted_ms, u64::max) + 1;
        query.times = since_ms.max(*query.times.start())..=*query.times.end();
        all.push(core.local_sums(query.into()).await?);
    }
    Ok(watched.evidence(&queries, all, is_partial))
}

/// The sums of all queries, if ClickHouse has all of their events.
async fn from_clickhouse(core: &Core, queries: &[Query]) -> Option<Vec<Summed>> {
    let (mut all, deadline) = (Vec::new(), Instant::now() + CLICKHOUSE_MAX);
    for query in queries {
        let summed = core
            .clickhouse_sums(query, &Silences::new(), deadline)
            .await
            .ok();
        all.push(summed.filter(|summed| summed.sums.incomplete.is_empty())?);
    }
    Some(all)
}
