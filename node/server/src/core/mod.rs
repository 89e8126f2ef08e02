//! What a node can do, for whoever speaks to people: reads at a stated freshness, writes through
//! the leader, streams, status. The HTTP layer and tests call this and nothing below it.

use std::sync::Arc;
use std::time::Duration;

use pennon_analysis::index::Indexes;
use pennon_client::api::{EventStatus, SinkStatus};
use pennon_cluster::cluster::failover::Failover;
use pennon_cluster::cluster::health::Probe;
use pennon_cluster::cluster::membership::{Membership, MembershipError};
use pennon_cluster::cluster::status::{ClusterView, cluster_view};
use pennon_cluster::offload::HISTORY_THREADS;
use pennon_cluster::peer::{PeerClient, Transfers};
pub use pennon_cluster::store::read_index::ReadError;
use pennon_cluster::store::replica::{self, Replica};
use pennon_cluster::store::space::{Shortage, SpaceWatch};
use pennon_cluster::store::writer::{WriteError, Writer, write_through_leader};
use pennon_evaluator::{Code, Environment, EnvironmentKey, Snapshot, Version};
use pennon_events::exposures::recorder::Recorder;
use pennon_events::exposures::sharing::Sharing;
use pennon_events::exposures::{Collector, retention};
use pennon_events::sinks::Sinks;
use pennon_fleet::reviews::Reviews;
use pennon_fleet::roster::Roster;
use pennon_fleet::streams::delivery::{Delivery, NodePart, Tracker};
use pennon_fleet::streams::hub::Hub;
use pennon_fleet::usage::Usage;
use pennon_raft_store::changes::Changes;
use pennon_raft_store::command::{Change, ClusterId, ObjectId, Outcome};
use pennon_raft_store::exposures::Exposures;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::Request;
use pennon_raft_store::raft::{Blocking, Member, MemberChange, MemberStatus, Raft, Status};
use pennon_raft_store::snapshot_file::SnapshotInfo;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::plane::DataPlane;
use crate::webhook_queues::WebhookQueues;

mod bulk_readers;
pub(crate) mod event_pages;
mod eviction;
mod experiment_health;
pub(crate) mod guard_readings;
pub(crate) mod losses;
mod lost_kill_switches;
mod peer_handler;
pub(crate) mod restarts;
pub(crate) mod results;
pub(crate) mod results_cache;
pub(crate) mod results_job;
pub(crate) mod served_history;

/// A facade over a node's services, none of which depends on it.
pub struct Core {
    pub(crate) name: String,
    pub raft: Raft,
    pub(crate) replica: Replica,
    pub(crate) writer: Writer,
    pub(crate) space: Arc<SpaceWatch>,
    pub(crate) peers: PeerClient,
    pub(crate) transfers: Transfers,
    pub(crate) plane: Arc<DataPlane>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) tracker: Arc<Tracker>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) failover: Arc<Failover>,
    /// The latest round of probes.
    pub(crate) probes: tokio::sync::watch::Sender<Vec<Probe>>,
    pub sharing: Arc<Sharing>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) restarts: restarts::Restarts,
    pub(crate) stored_warnings: Arc<tokio::sync::Mutex<pennon_editing::findings::StoredWarnings>>,
    pub(crate) reviews: Arc<Reviews>,
    pub(crate) sinks: Arc<Sinks>,
    pub(crate) webhook_queues: Arc<WebhookQueues>,
    pub(crate) indexes: Arc<tokio::sync::Mutex<Indexes>>,
    pub(crate) results: results_cache::ResultsCache<results_job::JobOutcome>,
    pub(crate) guard_readings: guard_readings::GuardReadings,
    /// Cancelled when the node drains: open streams say goodbye, readiness goes red.
    pub(crate) draining: CancellationToken,
    /// The first thing that this node found wrong with itself (I4).
    pub(crate) complaint: tokio::sync::watch::Receiver<Option<String>>,
    /// Where work runs that would hold up other requests.
    pub(crate) blocking: Blocking,
}

impl Core {
    /// The name people gave this node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// This node's id.
    pub fn node(&self) -> u64 {
        self.replica.node
    }

    /// The cluster.
    pub fn cluster(&self) -> ClusterId {
        self.raft.cluster()
    }

    /// What this node has applied; may be behind (`?consistency=stale`).
    pub fn view(&self) -> MachineView {
        self.raft.view()
    }

    /// Follows what this node has applied.
    pub fn views(&self) -> tokio::sync::watch::Receiver<MachineView> {
        self.raft.views()
    }

    /// What consensus says here.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// Follows what consensus says here.
    pub fn statuses(&self) -> tokio::sync::watch::Receiver<Status> {
        self.raft.statuses()
    }

    /// How far this node may lag behind the cluster at most: `None` before the first proof (I5).
    pub fn staleness(&self) -> Option<Duration> {
        self.replica.staleness()
    }

    /// The node's monotonic clock.
    pub fn now(&self) -> Duration {
        self.replica.now()
    }

    /// The moment, on the node's monotonic clock, before which everything committed is in the
    /// view: `None` before the first proof (I5). Read it before the view it is to cover.
    pub fn fresh_at(&self) -> Option<Duration> {
        self.replica.read_index.fresh_at()
    }

    /// What this node has applied and how far that may lag behind at most. The proof is read
    /// before the view, so that it covers it (I5).
    pub fn view_with_staleness(&self) -> (MachineView, Option<Duration>) {
        let staleness = self.staleness();
        (self.view(), staleness)
    }

    /// Waits until this node is proved fresh for the first time since it started.
    ///
    /// # Errors
    /// `NoQuorum` when that takes longer than `within`.
    pub async fn proved(&self, within: Duration) -> Result<(), ReadError> {
        self.plane.proved(within).await
    }

    /// A view that holds everything committed before this call (I1), at most after `within`.
    ///
    /// # Errors
    /// `NoQuorum` when that cannot be proved in time.
    pub async fn confirmed(&self, within: Duration) -> Result<MachineView, ReadError> {
        self.replica.read_index.confirmed(within).await
    }

    /// A view at this version or a later one, at most after `within`.
    ///
    /// # Errors
    /// `NotFreshEnough` when this node does not get there in time.
    pub async fn at_least(
        &self,
        version: Version,
        within: Duration,
    ) -> Result<MachineView, ReadError> {
        self.replica.at_least(version, within).await
    }

    /// Writes through the leader, wherever it is.
    ///
    /// # Errors
    /// See [`WriteError`]; only some of them mean that nothing happened.
    pub async fn submit(&self, request: Request, within: Duration) -> Result<Outcome, WriteError> {
        let deadline = Instant::now() + within;
        write_through_leader(&self.writer, &self.raft, &self.peers, request, deadline).await
    }

    /// The environment's settings in a view; `None` when it does not exist.
    pub fn environment(view: &MachineView, key: &EnvironmentKey) -> Option<Environment> {
        replica::environment(view, key)
    }

    /// The environment ready for evaluation, at the version of this view. Loaded once a version
    /// and shared.
    pub fn snapshot(
        &self,
        view: &MachineView,
        environment: &EnvironmentKey,
    ) -> Option<Arc<Snapshot>> {
        self.plane.snapshot(view, environment)
    }

    /// The newest changes of one object with a version below `before`, newest first, at most
    /// `limit`. Holds everything that a view taken before this call holds, as far as it is kept.
    ///
    /// # Errors
    /// When the history cannot be read; one sentence.
    pub async fn history(
        &self,
        object: &ObjectId,
        before: Option<Version>,
        limit: usize,
    ) -> std::io::Result<Vec<Change>> {
        let object = object.clone();
        self.consult(move |changes| {
            let mut found = changes.of(&object, before, limit)?;
            // The last trimmed change is still known.
            let end = found.last().map(|oldest| oldest.version).or(before);
            if found.len() < limit
                && let Some(line) = changes.line_before(&object, end)?
            {
                found.push(changes.resolve(line)?);
            }
            Ok(found)
        })
        .await
    }

    /// Reads the history. It holds everything that a view taken before this call holds, as far as
    /// it is kept, and may hold more.
    ///
    /// # Errors
    /// Those of `read`; `StorageFull` while the history waits for space or files.
    pub async fn consult<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Changes) -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let changes = self.raft.changes();
        let read = HISTORY_THREADS.run(self.blocking, move || read(&changes));
        read.await.flatten()
    }

    /// Reads the history like [`Self::consult`], for work that is already in [`Self::compute`].
    pub(crate) fn history_reader(&self) -> pennon_editing::placeholder::History {
        let changes = self.raft.changes();
        Box::new(move |object, version| changes.as_of(object, version))
    }

    /// Writes a backup of a view of this node, with the history up to its version; returns where it
    /// went.
    ///
    /// # Errors
    /// When `out` takes no more, or the history cannot be read.
    pub async fn backup<W: std::io::Write + Send + 'static>(
        &self,
        view: MachineView,
        out: W,
    ) -> std::io::Result<(W, SnapshotInfo)> {
        self.raft.backup(view, out).await
    }

    /// Runs work that takes long enough to hold up other requests.
    ///
    /// # Errors
    /// When it panics; one sentence.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        self.blocking.run(work).await.map_err(|why| why.to_string())
    }

    /// The streams.
    pub fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    /// The exposures.
    pub fn exposures(&self) -> &Collector {
        &self.sharing.exposures
    }

    /// The clients that keep coming back without taking a version. Bootstrap data names no cluster, so only that shows its refusal.
    pub fn refusing_clients(&self) -> std::collections::BTreeSet<String> {
        const PATIENCE_MS: u64 = 3_000;
        let census = self.roster.read_cached();
        let refusing = census.clients().filter(|client| {
            let is_back = client.profile().host.is_some()
                && client.session.began_ms > client.session.started_ms() + PATIENCE_MS;
            client.is_recent
                && (client.refuses_cluster() || is_back && client.version == Version::ZERO)
        });
        refusing
            .map(|client| format!("{} ({})", client.id(), client.service()))
            .collect()
    }

    /// The retention and delivery of an environment's events.
    pub(crate) fn event_status(&self, store: &Exposures, environment: &str) -> EventStatus {
        let (usage, sinks) = (
            store.usage(environment),
            self.sinks.status(store, environment),
        );
        let now_ms = self.sharing.time_ms();
        let view = self.view();
        let eviction = retention::warning(&view, environment, usage, now_ms);
        let mut warnings = Vec::from_iter(eviction.map(|why| Code::ShortRetention.warning(why)));
        warnings.extend(retention::refusals(&view, store, environment, now_ms));
        for SinkStatus {
            name,
            lag,
            stalled_seconds,
            gap,
            oversized,
            missing,
            unreplicated,
            error,
            ..
        } in &sinks
        {
            if error.is_some() || *stalled_seconds >= 15 {
                let why = error.as_deref().unwrap_or("see the leader's log");
                warnings.push(Code::SinkStalled.warning(format!(
                    "sink {name} is stalled, {lag} events behind: {why}"
                )));
            }
            if *gap {
                warnings.push(Code::SinkGap.warning(format!(
                    "sink {name} lacks events that the nodes have evicted"
                )));
            }
            if let Some(count) = oversized {
                warnings.push(Code::SinkOversized.warning(format!(
                    "sink {name} skipped {count} events that exceed the topic's max.message.bytes; \
                     the leader's log has their ids"
                )));
            }
            if *unreplicated == Some(true) {
                warnings.push(Code::SinkUnreplicated.warning(format!(
                    "the table of sink {name} is not replicated, so each \
                     ClickHouse server has only some rows; \
                     set a new `table`, restart the nodes, and copy the rows \
                     as in docs/operations/sinks.md#migrating-a-table"
                )));
            }
            if let Some(count) = missing {
                warnings.push(Code::SinkMissing.warning(format!(
                    "sink {name} lacks {count} delivered events, which will be sent again; \
                     if this recurs, check that all its servers share one replicated table"
                )));
            }
        }
        if let dropped @ 1.. = self.recorder.dropped() {
            warnings.push(Code::ExposuresDropped.warning(format!(
                "node {} dropped {dropped} exposures of its own evaluations, in all environments; \
                 see --exposures-rate",
                self.name
            )));
        }
        let codes = Vec::from_iter(warnings.iter().map(|one| one.code.clone()));
        build!(EventStatus {
            retained: usage.retained,
            evicted: usage.evicted,
            max_events: usage.budget.events,
            days: usage.budget.age.as_secs() / retention::DAY.as_secs(),
            sinks,
            warnings: warnings.into_iter().map(|one| one.message).collect(),
            warning_codes: (!codes.is_empty()).then_some(codes)
        })
    }

    /// What this node found wrong with itself: compiled state that its source configuration does not
    /// compile to, a history or exposures that cannot be kept, or a disk that is nearly full.
    pub fn complaint(&self) -> Option<String> {
        self.complaint
            .borrow()
            .clone()
            .or_else(|| self.raft.history_failed())
            .or_else(|| self.sharing.exposures.complaint())
            .or_else(|| self.space.complaint())
    }

    /// Why the cluster takes no changes for want of disk space, as far as this node knows.
    pub fn shortage(&self) -> Option<Shortage> {
        self.space.shortage()
    }

    /// Cancelled when the node drains.
    pub fn draining(&self) -> &CancellationToken {
        &self.draining
    }

    /// Has the leader store where this node is; false when that did not work, for now.
    pub async fn store_member(&self, member: Member, within: Duration) -> bool {
        self.membership.store_member(member, within).await
    }

    /// Asks every member how it is, at most for `within`.
    pub async fn cluster_view(&self, within: Duration) -> ClusterView {
        let own_status = || peer_handler::own_status(self);
        cluster_view(&self.membership, own_status, within).await
    }

    /// Changes what a member is, through the leader, wherever it is.
    ///
    /// # Errors
    /// See [`MembershipError`]; only `Unknown` leaves open whether it happened.
    pub async fn change_member(
        &self,
        node: u64,
        change: MemberChange,
        within: Duration,
    ) -> Result<(), MembershipError> {
        self.membership.change_member(node, change, within).await
    }

    /// Writes a change of a member to the audit log. The change stands whether or not that works.
    pub(crate) async fn audit_member(
        &self,
        member: (u64, &str),
        change: &MemberChange,
        origin: pennon_raft_store::command::Origin,
    ) {
        let Some(request) =
            pennon_cluster::cluster::audit::request(&self.raft, member, change, origin)
        else {
            return;
        };
        if let Err(why) = self.submit(request, Duration::from_secs(1)).await {
            tracing::warn!(%why, member = member.1, "a change of members may be missing from the audit log");
        }
    }

    /// How often this node, as a leader, has found that a member lost entries that it had acknowledged.
    pub fn log_reversions(&self) -> u64 {
        self.raft.reversions()
    }

    /// Whether a majority of the voters answered this node's latest probes, each with its own data.
    pub(crate) fn reaches_majority(&self) -> bool {
        let probes = self.probes.borrow();
        let voters = probes
            .iter()
            .map(|probe| (probe.member.vote, probe.shortfall));
        pennon_cluster::cluster::health::failure_tolerance(voters) >= 0
    }

    /// Has a voter lead, this node's choice if none is named; returns who that is.
    ///
    /// # Errors
    /// As [`Core::change_member`].
    pub async fn transfer_leader(
        &self,
        to: Option<MemberStatus>,
        within: Duration,
    ) -> Result<MemberStatus, MembershipError> {
        self.membership.transfer_leader(to, within).await
    }

    /// Waits until every member that answers has applied a version, at most for `within`; says
    /// which have.
    pub async fn applied_everywhere(&self, version: Version, within: Duration) -> Vec<NodePart> {
        self.tracker.applied_everywhere(version, within).await
    }

    /// Finds out how far what was written at a version has come, as [`Core::delivery`].
    pub async fn delivery_of(
        &self,
        written: &[ObjectId],
        version: Version,
        within: Duration,
    ) -> Delivery {
        let found = self.tracker.delivery_of(written, version, within);
        found.await.delivery
    }

    /// Finds out how far a version has come in some environments. Waits at most for `within` until
    /// everybody who is connected has it; receipts are asked for if there is something to wait for.
    pub async fn delivery(
        &self,
        environments: &[EnvironmentKey],
        version: Version,
        within: Duration,
    ) -> Delivery {
        let found = self.tracker.delivery(environments, version, within);
        found.await.delivery
    }
}
