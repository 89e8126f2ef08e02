//! Finds the services that keep restarting since a change of something that they read. Each node does so for itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_editing::stored;
use pennon_evaluator::EnvironmentKey;
use pennon_fleet::exits::{CrashLoop, Lifetimes};
use pennon_fleet::roster::Census;
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Change, Kind};

use super::Core;

const ROUND: Duration = Duration::from_secs(20);
/// A loop follows a change if it shows within this time.
const FOLLOWS_MS: u64 = 10 * 60_000;
/// A node that has just started finds the loops after the changes of this period. A known loop is followed for longer.
const HISTORY_MS: u64 = 2 * 3_600_000;
const HISTORY_LINES_MAX: usize = 10_000;
const HISTORY_CHUNK: usize = 64;
/// The leader dates changes, and other nodes date exits.
const CLOCKS_APART_MS: u64 = 2_000;

#[derive(Clone)]
pub(crate) struct Restarting {
    pub(crate) crash_loop: CrashLoop,
    /// Newest first.
    pub(crate) changes: Vec<Change>,
}

/// By environment and service.
type Loops = BTreeMap<EnvironmentKey, BTreeMap<String, Restarting>>;

#[derive(Default)]
pub(crate) struct Restarts(Mutex<Loops>);

impl Restarts {
    fn lock(&self) -> MutexGuard<'_, Loops> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self, environment: &EnvironmentKey) -> BTreeMap<String, Restarting> {
        self.lock().get(environment).cloned().unwrap_or_default()
    }
}

impl Core {
    /// Keeps the gauge current, and notes each loop while the roster still has the exits from before it.
    pub(crate) async fn watch_restarts(self: Arc<Self>) {
        loop {
            tokio::time::sleep(ROUND).await;
            let census = self.roster.read_cached();
            let view = self.view();
            // A learner, or a voter that is cut off, cannot follow a loop.
            self.restarts
                .lock()
                .retain(|key, _| view.compiled(key).is_some() && !census.is_incomplete);
            if census.is_incomplete {
                continue;
            }
            for environment in view.environments() {
                if let Err(error) = self.update_restarts(&census, environment).await {
                    tracing::warn!(%environment, %error, "cannot look for crash loops");
                }
            }
        }
    }

    pub(crate) async fn update_restarts(
        &self,
        census: &Census,
        environment: &EnvironmentKey,
    ) -> io::Result<()> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for (reader, processes) in census.processes_by_host(environment) {
            services
                .entry(reader.service)
                .or_default()
                .extend(processes);
        }
        let from_ms = census
            .now_ms
            .saturating_sub(HISTORY_MS)
            .max(census.exits_known_since_ms());
        let mut known = self.restarts.of(environment);
        let mut current = BTreeMap::new();
        let mut others = Vec::new();
        for (service, processes) in services {
            let lifetimes = Lifetimes::new(&processes, census.now_ms);
            if let Some(mut found) = known.remove(&service)
                && found.crash_loop.is_going_on(&lifetimes)
            {
                current.insert(service, found);
            } else if lifetimes.may_loop() {
                others.push((service, lifetimes));
            }
        }
        if !others.is_empty() {
            let key = environment.clone();
            let changes = self
                .consult(move |history| recent_changes(history, &key, from_ms))
                .await?;
            for (service, lifetimes) in others {
                // Usage is read only now, because that takes longest.
                if loop_after(&lifetimes, &changes, census.now_ms).is_some() {
                    let read = self.read_by(environment, &service, &changes).await;
                    current.extend(
                        loop_after(&lifetimes, &read, census.now_ms).map(|found| (service, found)),
                    );
                }
            }
        }
        self.restarts.lock().insert(environment.clone(), current);
        Ok(())
    }

    /// The changes of a service's flags, and of their segments and prerequisites.
    async fn read_by(
        &self,
        environment: &EnvironmentKey,
        service: &str,
        changes: &[Change],
    ) -> Vec<Change> {
        let readers = self.usage.recent_readers(environment, ROUND).await;
        let Some(flags) = readers.flags_of(service) else {
            return changes.to_vec();
        };
        let view = self.view();
        let inputs = BTreeSet::from_iter(
            flags
                .into_iter()
                .flat_map(|flag| stored::inputs(&view, environment, flag)),
        );
        changes
            .iter()
            .filter(|change| inputs.contains(&change.object))
            .cloned()
            .collect()
    }
}

/// The changes that can alter what an environment serves, newest first.
fn recent_changes(
    history: &Changes,
    environment: &EnvironmentKey,
    from_ms: u64,
) -> io::Result<Vec<Change>> {
    let mut all = Vec::<Change>::new();
    while all.len() < HISTORY_LINES_MAX && all.last().is_none_or(|last| last.time_ms >= from_ms) {
        let lines = history.lines(None, all.last().map(|last| last.version), HISTORY_CHUNK)?;
        if lines.is_empty() {
            break;
        }
        all.extend(lines.into_iter().map(|line| line.change));
    }
    all.retain(|change| match change.object.kind() {
        _ if change.time_ms < from_ms => false,
        // A new flag is not served yet.
        Kind::Flag => change.previous.is_some(),
        Kind::Policy | Kind::Overlay | Kind::PartialKillSwitch | Kind::Segment => {
            change.object.environment() == Some(environment)
        }
        _ => false,
    });
    Ok(all)
}

/// The earliest loop that followed one of these changes, and is going on.
fn loop_after(lifetimes: &Lifetimes, changes: &[Change], now_ms: u64) -> Option<Restarting> {
    let times = BTreeSet::from_iter(
        changes
            .iter()
            .map(|change| change.time_ms.saturating_sub(CLOCKS_APART_MS)),
    );
    times.into_iter().find_map(|start_ms| {
        let last_ms = now_ms.min(start_ms + FOLLOWS_MS);
        let mut ends = (start_ms..last_ms)
            .step_by(ROUND.as_millis() as usize)
            .chain([last_ms]);
        let mut crash_loop = ends.find_map(|end_ms| lifetimes.crash_loop(start_ms..end_ms))?;
        let period =
            crash_loop.since_ms.saturating_sub(FOLLOWS_MS)..=crash_loop.since_ms + CLOCKS_APART_MS;
        let preceding = changes
            .iter()
            .filter(|change| period.contains(&change.time_ms));
        crash_loop.is_going_on(lifetimes).then(|| Restarting {
            crash_loop,
            changes: preceding.cloned().collect(),
        })
    })
}
