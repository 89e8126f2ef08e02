//! The data plane: all that streams, polls and evaluations use. A node has one over its replica, and a relay over its copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::store::read_index::{ReadError, ReadIndex};
use pennon_evaluator::{EnvironmentKey, Snapshot, Version};
use pennon_events::exposures::recorder::Recorder;
use pennon_fleet::protocol::clients::ClientKey;
use pennon_fleet::roster::LocalSessions;
use pennon_fleet::streams::hub::{self, Hub, Streaming, Subscription};
use pennon_fleet::usage::UsageSink;
use pennon_raft_store::command::ClusterId;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::raft::Blocking;
use tokio_util::sync::CancellationToken;

use crate::broken::Broken;

/// How long after its start a process waits for a proof before it serves its stored state.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

pub(crate) struct DataPlane {
    pub(crate) read_index: ReadIndex,
    pub(crate) clock: Arc<dyn Clock>,
    /// When it began to serve, on the monotonic clock.
    pub(crate) started: Duration,
    pub(crate) hub: Arc<Hub>,
    pub(crate) sessions: Arc<LocalSessions>,
    pub(crate) usage: Arc<dyn UsageSink>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) draining: CancellationToken,
    pub(crate) loaded: Mutex<BTreeMap<EnvironmentKey, Arc<Snapshot>>>,
    pub(crate) blocking: Blocking,
    pub(crate) broken: Option<Broken>,
}

impl DataPlane {
    pub(crate) fn view(&self) -> MachineView {
        self.read_index.view()
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.view().cluster()
    }

    /// The monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// The time of day, for `$now`.
    pub(crate) fn time_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    /// The moment before which everything committed is in the view. Read it before the view (I5).
    pub(crate) fn fresh_at(&self) -> Option<Duration> {
        self.read_index.fresh_at()
    }

    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.fresh_at().map(|at| self.now().saturating_sub(at))
    }

    /// Waits for the first proof since the start.
    pub(crate) async fn proved(&self, within: Duration) -> Result<(), ReadError> {
        let proved = tokio::time::timeout(within, self.read_index.first_proof());
        proved.await.map_err(|_| ReadError::NoQuorum)
    }

    /// Gives a process that has just started a moment to catch up. Without a quorum it then serves what it has stored.
    pub(crate) async fn catch_up_briefly(&self, within: Duration) {
        let left = (self.started + CATCH_UP_MAX).saturating_sub(self.now());
        // Either outcome will do.
        let _ = self.proved(within.min(left)).await;
    }

    pub(crate) async fn confirmed(&self, within: Duration) -> Result<MachineView, ReadError> {
        self.read_index.confirmed(within).await
    }

    pub(crate) async fn at_least(
        &self,
        version: Version,
        within: Duration,
    ) -> Result<MachineView, ReadError> {
        self.read_index.at_least(version, within).await
    }

    fn loaded(&self) -> MutexGuard<'_, BTreeMap<EnvironmentKey, Arc<Snapshot>>> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The environment ready for evaluation at the version of this view or a later one. Each version is loaded once.
    pub(crate) fn snapshot(
        &self,
        view: &MachineView,
        environment: &EnvironmentKey,
    ) -> Option<Arc<Snapshot>> {
        let mut loaded = self.loaded();
        let have = loaded.get(environment).cloned();
        let snapshot = hub::load(view, environment, have.as_ref())?;
        // A request that waited with an older view must not take the cache back.
        if have.is_none_or(|have| have.version() <= snapshot.version()) {
            loaded.insert(environment.clone(), snapshot.clone());
        }
        Some(snapshot)
    }

    /// The same if that takes no time.
    pub(crate) fn loaded_snapshot(
        &self,
        view: &MachineView,
        environment: &EnvironmentKey,
    ) -> Option<Arc<Snapshot>> {
        self.cached_snapshot(environment)
            .filter(|snapshot| snapshot.version() >= view.version())
    }

    /// Whichever version is loaded.
    pub(crate) fn cached_snapshot(&self, environment: &EnvironmentKey) -> Option<Arc<Snapshot>> {
        self.loaded.try_lock().ok()?.get(environment).cloned()
    }

    /// Runs work that takes long enough to hold up other requests. Fails if it panics.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        self.blocking.run(work).await.map_err(|why| why.to_string())
    }

    pub(crate) fn open_stream(
        &self,
        subscription: Subscription,
        client: Option<&ClientKey>,
        started: Duration,
    ) -> Streaming {
        let (hub, draining) = (self.hub.clone(), self.draining.clone());
        Hub::subscribe(hub, subscription, client, started, draining, self.blocking)
    }
}
