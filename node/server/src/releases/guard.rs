//! What the guards of a rollout see now. Only data makes a rollout safe.

pub(super) mod metric;
mod query;
mod samples;
#[cfg(test)]
mod simulation;
mod watched;

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use pennon_raft_store::values::{PendingChange, RolloutGuard};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use super::{Prometheus, canary};
use crate::core::Core;

/// How long a failing query waits for the metrics, which may wait for ClickHouse.
const FAILING_WAIT: Duration = Duration::from_millis(500);

/// Who reads a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// It acts on the readings.
    Watcher,
    /// It gets the watcher's readings of ClickHouse, and sends no statement.
    Viewer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GuardVerdict {
    Safe,
    /// It does not apply at this step, or it is a canary that leaves a streaming reader untested.
    Skipped,
    /// It needs more time, as expected. The step goes on, and is not held.
    Running,
    /// Data arrives, but is not enough yet.
    Waiting,
    /// The evidence is due with the next import. That wait has no limit until the watermark is stale.
    AwaitingImport,
    /// Nothing arrives. That is normal just after a step.
    NoData,
    /// Its source fails or answers in part.
    Blind,
    /// Its source refuses the query, so waiting will not help.
    Rejected,
    /// A query is out of its bounds.
    Failing,
    /// A metric is proven to be worse.
    Harm,
}

impl GuardVerdict {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Skipped => "skipped",
            Self::Running | Self::Waiting | Self::AwaitingImport => "waiting",
            Self::NoData => "no_data",
            Self::Blind | Self::Rejected => "blind",
            Self::Failing | Self::Harm => "regression",
        }
    }
}

/// What one guard sees.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reading {
    /// Its metric or its query.
    pub(crate) guard: String,
    pub(crate) verdict: GuardVerdict,
    pub(crate) text: String,
    pub(crate) details: Value,
    pub(crate) gauge: Option<pennon_client::api::GuardGauge>,
}

impl Reading {
    pub(super) fn new(guard: &str, verdict: GuardVerdict, text: impl Into<String>) -> Self {
        Self {
            guard: guard.into(),
            verdict,
            text: text.into(),
            details: Value::Null,
            gauge: None,
        }
    }

    pub(crate) fn sentence(&self) -> String {
        let more = if self.guard.chars().count() > 80 {
            "…"
        } else {
            ""
        };
        format!("{:.80}{more}: {}", self.guard, self.text)
    }
}

/// Reads the metrics of a rollout, its queries, and last its canary. Only queries say anything before the first step.
pub(crate) async fn read(
    core: &Core,
    prometheus: Option<&Prometheus>,
    key: &str,
    change: &PendingChange,
    reader: Reader,
) -> Vec<Reading> {
    let guards = Vec::from_iter(change.rollout.iter().flat_map(|ramp| ramp.all_guards()));
    let queries = guards.iter().filter(|guard| guard.query.is_some());
    let has_canary = change
        .rollout
        .as_ref()
        .is_some_and(|ramp| ramp.canary.is_some());
    let serving = change.canary.as_ref().filter(|canary| canary.is_serving);
    let canaries = has_canary.then(|| serving.map_or(&[][..], |canary| &canary.hosts));
    let queries = join_all(queries.map(|guard| read_query(core, prometheus, guard, canaries)));
    let mut metrics = pin!(samples::read(core, key, change, reader));
    let (mut readings, queries) = match select(pin!(queries), &mut metrics).await {
        Either::Right((readings, queries)) => (readings, queries.await),
        Either::Left((queries, _))
            if queries
                .iter()
                .any(|one| one.verdict == GuardVerdict::Failing) =>
        {
            let readings = timeout(FAILING_WAIT, metrics).await;
            let keys = change.rollout.iter().flat_map(|ramp| ramp.metrics());
            let skipped = |key: String| {
                Reading::new(&key, GuardVerdict::Waiting, "not read while a query fails")
            };
            (
                readings.unwrap_or_else(|_| keys.map(skipped).collect()),
                queries,
            )
        }
        Either::Left((queries, _)) => (metrics.await, queries),
    };
    readings.extend(queries);
    readings.extend(canary::read(core, key, change).await);
    readings
}

/// Runs the query of a guard. With a canary, `canaries` are the hosts that serve it now.
pub(crate) async fn read_query(
    core: &Core,
    prometheus: Option<&Prometheus>,
    guard: &RolloutGuard,
    canaries: Option<&[String]>,
) -> Reading {
    let name = guard.query.as_deref().unwrap_or_default();
    let blind = |why: String| Reading::new(name, GuardVerdict::Blind, why);
    let Some(server) = prometheus else {
        return blind("the node has no --prometheus-url or --prometheus-file".into());
    };
    let text = match canaries.filter(|_| guard.names_canaries()) {
        None => name.into(),
        Some([]) => {
            return Reading::new(
                name,
                GuardVerdict::Skipped,
                "it applies while canary hosts serve the variant",
            );
        }
        Some(hosts) => name.replace(RolloutGuard::CANARIES, &query::any_of(hosts)),
    };
    match server.query(&text).await {
        Ok(response) => {
            let guard = guard.clone();
            let judged = core.compute(move || query::judge(&guard, &response));
            judged.await.unwrap_or_else(blind)
        }
        Err(why) => blind(format!("cannot query Prometheus: {why}")),
    }
}
