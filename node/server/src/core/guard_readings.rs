//! The leader's latest readings of each rollout's metrics, for the viewers at every node.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_raft_store::raft::Leader;
use pennon_raft_store::values::PendingChange;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Core;

pennon_cluster::calls! {
    /// The response is a JSON list of readings, if the leader has those of this step.
    "guard-readings", Bulk: GuardReadingsCall { rollout: String, step_version: u64 } -> Option<String>;
}

const CALL_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct GuardReadings(Mutex<BTreeMap<String, StepReadings>>);

struct StepReadings {
    /// A node that leads again must not show what it read the time before.
    term: u64,
    step_version: u64,
    json: String,
}

impl GuardReadings {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, StepReadings>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn step_version(change: &PendingChange) -> u64 {
    change.latest("step").map_or(0, |step| step.version)
}

impl Core {
    pub(crate) fn publish_readings(
        &self,
        rollout: &str,
        change: &PendingChange,
        readings: &[impl Serialize],
    ) {
        let view = self.view();
        let latest = StepReadings {
            term: self.status().term,
            step_version: step_version(change),
            json: serde_json::json!(readings).to_string(),
        };
        let mut all = self.guard_readings.lock();
        all.retain(|key, _| view.unfinished().any(|(open, _)| **open == **key));
        all.insert(rollout.into(), latest);
    }

    pub(super) fn published_readings(&self, call: &GuardReadingsCall) -> Option<String> {
        let current = (self.status().term, call.step_version);
        let all = self.guard_readings.lock();
        let latest = all.get(&call.rollout)?;
        ((latest.term, latest.step_version) == current).then(|| latest.json.clone())
    }

    /// `None` until the leader has read this step, and if it does not respond or runs the previous release.
    pub(crate) async fn leaders_readings<T: DeserializeOwned>(
        &self,
        rollout: &str,
        change: &PendingChange,
    ) -> Option<Vec<T>> {
        let call = GuardReadingsCall {
            rollout: rollout.into(),
            step_version: step_version(change),
        };
        let json = match self.raft.leader() {
            Leader::There(leader) => {
                let request = self.peers.encode(call, self.blocking).await.ok()?;
                let response = self.peers.ask_bulk(&leader.member, request, CALL_MAX).await;
                response.ok()??
            }
            _ => self.published_readings(&call)?,
        };
        serde_json::from_str(&json).ok()
    }
}
