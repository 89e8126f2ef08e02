//! On the leader: follows the deployments that pending changes wait for.
//!
//! What holds a change is read from the roster when someone asks. Only its end is written, so a crash loop adds no history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pennon_fleet::roster::{Census, Progress, Steadiness};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PendingAction, PendingChange, PendingState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::scheduler::Entry;
use crate::core::Core;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A look that is older says nothing, and a longer gap between two starts the minute over. The process may have been frozen.
const LOOK_AGE_MAX: Duration = Duration::from_secs(5);

/// The changes whose deployment was complete at the last look, and when that began.
#[derive(Default)]
pub(super) struct Complete {
    keys: Vec<Arc<str>>,
    looked_at: Option<Instant>,
}

impl Complete {
    /// Whether a change may take its next step. A stored result is not enough, since it may be that of an earlier leader.
    pub(super) fn allows(&self, key: &Arc<str>, change: &PendingChange) -> bool {
        let Some(deployment) = change.required_deployment() else {
            return true;
        };
        deployment.is_complete && self.is_current() && self.keys.contains(key)
    }

    fn is_current(&self) -> bool {
        self.looked_at
            .is_some_and(|at| at.elapsed() <= LOOK_AGE_MAX)
    }
}

/// How far the deployment of a change has come, if it waits for one.
pub(crate) fn progress(census: &Census, change: &PendingChange) -> Option<Progress> {
    let deployment = change.required_deployment()?;
    let policy = change.objects().next()?;
    Some(census.progress(policy.environment()?, deployment))
}

/// The same in one sentence.
pub(crate) fn status(census: &Census, change: &PendingChange) -> Option<String> {
    let deployment = change.required_deployment()?;
    let progress = progress(census, change)?;
    let versions = progress.versions();
    let mut parts = Vec::from_iter(versions.map(|all| format!("{} has {all}", deployment.service)));
    if progress.holds.is_empty() {
        parts.push("it is due once that has lasted for a minute".into());
    }
    parts.extend(progress.holds);
    Some(parts.join("; "))
}

/// Runs beside the scheduler, which must not wait for the rosters of other members.
pub(super) async fn follow(core: Arc<Core>, complete: watch::Sender<Complete>) {
    let mut timers = BTreeMap::<Arc<str>, Steadiness>::new();
    let began = Instant::now();
    loop {
        sleep(LOOK_INTERVAL).await;
        let view = core.view();
        let waiting = waiting(&view);
        let is_continuous = complete.borrow().is_current();
        timers.retain(|key, _| is_continuous && waiting.iter().any(|one| one.key == *key));
        if waiting.is_empty() {
            continue;
        }
        let looked_at = Instant::now();
        let census = core.roster.read().await;
        let mut keys = Vec::new();
        for entry in &waiting {
            let timer = timers.entry(entry.key.clone()).or_default();
            let found = progress(&census, &entry.change);
            if found.is_some_and(|found| timer.look(&found, looked_at - began)) {
                keys.push(entry.key.clone());
            }
        }
        complete.send_replace(Complete {
            keys: keys.clone(),
            looked_at: Some(looked_at),
        });
        for entry in waiting {
            let is_complete = keys.contains(&entry.key);
            let was_complete = !entry.change.awaits_deployment();
            if entry.change.state == PendingState::Active && is_complete != was_complete {
                entry.act(&core, PendingAction::Deployed(is_complete)).await;
            }
        }
    }
}

/// Also those that await an approval or are paused, so that they need not wait another minute afterwards.
fn waiting(view: &Machine) -> Vec<Entry> {
    let changes = view.unfinished();
    let changes = changes.filter(|(_, change)| change.required_deployment().is_some());
    Vec::from_iter(changes.filter_map(|(key, _)| Entry::read(view, key)))
}
