//! The one facade over openraft: start, propose, confirm, watch, serve peers, stop.
//!
//! Nothing of openraft shows here. A proposal that was handed over and got no answer has an
//! *unknown* outcome, and the error says so. No deadline is kept inside: callers give every call
//! their own. Reads are linearizable by ReadIndex with a quorum, never by a lease (no clock takes
//! part in correctness).
//!
//! Left out: who is a member, and changes of that (`raft/members.rs`).

mod members;
mod progress;
mod receiving;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardToLeader, InitializeError, LinearizableReadError, RaftError,
};
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::storage::RaftLogStorage;
use openraft::{Config, EntryPayload, ReadPolicy, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use self::receiving::Receiving;
use crate::changes::Changes;
use crate::consensus::adapter::LogAdapter;
use crate::consensus::campaigns::Campaigns;
use crate::consensus::reversion::{Acknowledged, replaced_entry, second_leader};
use crate::consensus::rpc::{ELECTION_DEADLINE, Envelope, Network, decode, encode, wire};
use crate::consensus::state_machine::{Shared, StateMachine, header_of, write_records};
use crate::consensus::types::{Payload, RaftEntry, RaftLogId, RaftVote, TypeConfig, log_id};
use crate::history::History;
use crate::machine::{Answer, MachineView};
use crate::model::command::ClusterId;
use crate::model::level::Features;
use crate::storage::disk::Space;
use crate::storage::log::{LogId, LogStore};
use crate::storage::snapshot_file::{SnapshotEncoder, SnapshotInfo, SnapshotStore};
use pennon_evaluator::Version;

pub use self::members::{Change, MemberChange, MemberStatus, Standing, Turn, Vote};
pub use self::progress::Activity;
pub use self::status::{Leader, Role, Status};
pub use crate::consensus::rpc::{BoxFuture, CallError, PeerTransport, Rpc};
pub use crate::consensus::state_machine::Blocking;

/// Room in the log that changes never take: hundreds of elections and changes of members.
const ROOM_KEPT: u64 = 2 << 20;

/// One member of the cluster, as the membership stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    /// The name people gave it.
    pub name: String,
    /// Where its API is reached, `host:port`.
    pub api: String,
    /// Where its peers reach it, `host:port`.
    pub peer: String,
}

/// Times and sizes of consensus.
///
/// openraft makes the lease of a leader as long as `election_max`, and a follower stands for
/// election after the lease and a random time between the two: 1.4 to 1.8 s of silence by default,
/// so that writes go on within 2 s of a leader's death. Heartbeats are seven to nine times as
/// frequent, and a pre-vote keeps a node that only missed some from disturbing a leader.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// Between heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest time, after the lease, until a follower stands for election.
    pub election_min: Duration,
    /// Longest such time, and the lease.
    pub election_max: Duration,
    /// The most entries between two snapshots. Costly entries bring the next one forward.
    pub snapshot_every: u64,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self::every(20_000)
    }
}

impl RaftOptions {
    /// The usual times, and so many entries between two snapshots.
    pub fn every(entries: u64) -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(900),
            snapshot_every: entries,
        }
    }
}

/// Everything a node's Raft is made of.
pub struct RaftParts {
    /// This node.
    pub node: u64,
    /// The cluster.
    pub cluster: ClusterId,
    /// Times and sizes.
    pub options: RaftOptions,
    /// The log and the vote.
    pub log: Arc<dyn LogStore>,
    /// Snapshot files.
    pub snapshots: SnapshotStore,
    /// The history.
    pub history: Arc<dyn History>,
    /// How peers are reached.
    pub transport: Arc<dyn PeerTransport>,
    /// Where blocking work runs.
    pub blocking: Blocking,
    /// How much may still be written to the disk of the log.
    pub space: Space,
    /// What this release knows: [`Features::THIS`], but for tests of mixed releases.
    pub features: Features,
}

/// What a committed and applied proposal answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The version of the entry.
    pub version: Version,
    /// The machine's answer.
    pub answer: Answer,
}

/// Why a proposal has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead; nothing was proposed.
    #[error("this node is not the leader")]
    NotLeader {
        /// Who does, if known.
        leader: Option<u64>,
    },
    /// Leadership was lost on the way: it may have happened.
    #[error("leadership was lost before the outcome was known")]
    Unknown,
    /// The core has stopped: it may have happened.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
}

/// Why a linearizable read cannot be confirmed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// This node does not lead.
    #[error("this node is not the leader")]
    NotLeader {
        /// Who does, if known.
        leader: Option<u64>,
    },
    /// No quorum confirmed the leadership.
    #[error("no quorum confirmed the leadership")]
    NoQuorum,
    /// The core has stopped.
    #[error("consensus has stopped on this node: {0}")]
    Stopped(String),
}

/// A running Raft. Cheap to clone.
#[derive(Clone)]
pub struct Raft {
    inner: Arc<openraft::Raft<TypeConfig, StateMachine>>,
    cluster: ClusterId,
    log: Arc<dyn LogStore>,
    /// Never blocks, unlike the one in `shared`.
    space: Space,
    shared: Arc<Shared>,
    views: watch::Receiver<MachineView>,
    statuses: watch::Receiver<Status>,
    leaders: watch::Receiver<Leader>,
    receiving: Arc<Mutex<Option<Receiving>>>,
    turns: Arc<Mutex<()>>,
    /// When entries or a heartbeat came last.
    heard: Arc<std::sync::Mutex<Option<Instant>>>,
    /// See [`Raft::hold_entries`].
    hold: watch::Sender<Option<progress::Hold>>,
    deposed: watch::Sender<Option<progress::Deposed>>,
    acknowledged: Arc<Acknowledged>,
    campaigns: Arc<Campaigns>,
    /// Counts the requests that brought entries or a part of a snapshot.
    replications: Arc<AtomicU64>,
    /// Counts the pieces of large requests with entries.
    pieces: Arc<AtomicU64>,
    /// Why this node cannot follow its leader.
    contradicted: watch::Sender<Option<String>>,
}

impl Raft {
    /// Loads what is on disk and starts.
    ///
    /// # Errors
    /// When the snapshot or the log cannot be read; the message names the file.
    pub async fn start(parts: RaftParts) -> io::Result<Self> {
        Self::starting(parts).await
    }

    /// An async function is compiled in the crate that polls it. The box keeps all of openraft's
    /// code here, instead of in every build of the node.
    #[inline(never)]
    fn starting(parts: RaftParts) -> BoxFuture<io::Result<Self>> {
        Box::pin(Self::load_and_run(parts))
    }

    async fn load_and_run(parts: RaftParts) -> io::Result<Self> {
        let RaftParts {
            node,
            cluster,
            options,
            log,
            snapshots,
            history,
            transport,
            blocking,
            space,
            features,
        } = parts;
        let config = config(cluster, &options)?;
        let opening = {
            blocking
                .run({
                    let (space, purged) = (space.clone(), log.state().purged);
                    move || {
                        StateMachine::open(
                            cluster, purged, snapshots, history, blocking, space, features,
                        )
                    }
                })
                .await?
        };
        let (machine, views) = opening?;
        let space = match blocking {
            Blocking::Threads => blocking.run(move || space.sampled()).await??,
            Blocking::Inline => space,
        };
        let shared = machine.shared();
        let mut snapshot_due = machine.snapshot_due.subscribe();
        let campaigns = Arc::new(Campaigns::new(node));
        let mut adapter = LogAdapter::new(log.clone(), blocking, campaigns.clone());
        // A recovered directory has a snapshot and no vote. Its first leader needs a later term than the snapshot's.
        let applied = views.borrow().applied();
        if let (None, Some(applied)) = (log.state().vote, applied) {
            adapter
                .save_vote(&RaftVote::new(applied.term, node))
                .await?;
        }
        adapter.recall_leader();
        let acknowledged = Arc::<Acknowledged>::default();
        let network = Network {
            acknowledged: acknowledged.clone(),
            campaigns: campaigns.clone(),
            cluster,
            node,
            transport,
            blocking,
            settled: adapter.settled(),
        };
        let inner = openraft::Raft::new(node, Arc::new(config), network, adapter, machine)
            .await
            .map_err(io::Error::other)?;
        let inner = Arc::new(inner);
        let weak = Arc::downgrade(&inner);
        tokio::spawn(async move {
            while snapshot_due.changed().await.is_ok()
                && let Some(raft) = weak.upgrade()
            {
                // It fails only once the core has stopped.
                let _ = raft.trigger().snapshot().await;
            }
        });
        let (weak, mut purgeable) = (Arc::downgrade(&inner), shared.purgeable.subscribe());
        tokio::spawn(async move {
            while purgeable.changed().await.is_ok()
                && let Some(raft) = weak.upgrade()
            {
                let index = *purgeable.borrow_and_update();
                // It fails only once the core has stopped.
                let _ = raft.trigger().purge_log(index).await;
            }
        });
        let (statuses, leaders) = status::watch(&inner);
        let receiving = Arc::new(Mutex::new(None));
        Ok(Self {
            inner,
            cluster,
            log,
            space,
            shared,
            views,
            statuses,
            leaders,
            receiving,
            turns: Arc::default(),
            heard: Arc::default(),
            hold: watch::Sender::default(),
            deposed: watch::Sender::default(),
            acknowledged,
            campaigns,
            replications: Arc::default(),
            pieces: Arc::default(),
            contradicted: watch::Sender::default(),
        })
    }

    /// The machine as this node has applied it.
    pub fn view(&self) -> MachineView {
        self.views.borrow().clone()
    }

    /// Follows the machine.
    pub fn views(&self) -> watch::Receiver<MachineView> {
        self.views.clone()
    }

    /// What this node's Raft says of itself.
    pub fn status(&self) -> Status {
        self.statuses.borrow().clone()
    }

    /// Follows the status: news at once, what only moves forward some milliseconds later.
    pub fn statuses(&self) -> watch::Receiver<Status> {
        self.statuses.clone()
    }

    /// Who leads.
    pub fn leader(&self) -> Leader {
        self.leaders.borrow().clone()
    }

    /// Follows who leads, and wakes nobody for anything else.
    pub fn leaders(&self) -> watch::Receiver<Leader> {
        self.leaders.clone()
    }

    /// The cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Whether this node belongs to a formed cluster.
    ///
    /// # Errors
    /// When the core has stopped.
    pub async fn is_initialized(&self) -> Result<bool, String> {
        self.inner
            .is_initialized()
            .await
            .map_err(|why| why.to_string())
    }

    /// Forms the cluster with these members; every one of them must be empty. Doing it again is
    /// no error.
    ///
    /// # Errors
    /// When the core has stopped or refuses the members.
    pub async fn initialize(&self, members: BTreeMap<u64, Member>) -> Result<(), String> {
        match self.inner.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Proposes an encoded command and waits until it is committed and applied here.
    ///
    /// # Errors
    /// See [`ProposeError`]: only `NotLeader` means that nothing happened.
    pub async fn propose(&self, command: Bytes) -> Result<Proposed, ProposeError> {
        match self.inner.client_write(Payload(command)).await {
            Ok(done) => Ok(Proposed {
                version: done.data.version,
                answer: done.data.answer,
            }),
            Err(why) => Err(propose_error(why)),
        }
    }

    /// Confirms with a quorum that this node leads, and answers with the log id a read must have
    /// applied to be linearizable (I1).
    ///
    /// # Errors
    /// When it does not lead or cannot confirm it.
    pub async fn read_index(&self) -> Result<LogId, ReadError> {
        match self.inner.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(log_id(linearizer.read_log_id().log_id())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(ReadError::NotLeader {
                    leader: to.leader_id,
                })
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(ReadError::NoQuorum)
            }
            Err(RaftError::Fatal(why)) => Err(ReadError::Stopped(why.to_string())),
        }
    }

    /// Waits until this node has applied a log index. The caller sets the deadline.
    ///
    /// # Errors
    /// When the machine is gone.
    pub async fn applied(&self, index: u64) -> Result<MachineView, ReadError> {
        let mut views = self.views.clone();
        let reached = views
            .wait_for(|view| view.applied().is_some_and(|id| id.index >= index))
            .await;
        reached
            .map(|view| view.clone())
            .map_err(|_| ReadError::Stopped("the state machine has stopped".into()))
    }

    /// The history. Holds everything that a view taken before a read holds, as far as it is kept.
    pub fn changes(&self) -> Changes {
        Changes::new(self.shared.history.clone(), self.views())
    }

    /// For the log and the history: while a write is unfinished, a number that changes with any progress.
    pub fn unfinished_writes(&self) -> [Option<u64>; 2] {
        [
            self.log.unfinished_write(),
            self.shared.history.unfinished_write(),
        ]
    }

    /// Why the history is no longer kept, if so.
    pub fn history_failed(&self) -> Option<String> {
        self.shared.history.failed()
    }

    /// Writes a backup of a view of this node: a snapshot with the history up to its version.
    /// Returns where it went.
    ///
    /// # Errors
    /// When `out` takes no more, or the history cannot be read.
    pub async fn backup<W: io::Write + Send + 'static>(
        &self,
        view: MachineView,
        out: W,
    ) -> io::Result<(W, SnapshotInfo)> {
        let membership = self
            .inner
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let history = self.shared.history.clone();
        let work = move || {
            let header = header_of(&view, &membership)?;
            let mut out = SnapshotEncoder::new(out, view.version().get(), &header)?;
            write_records(&view, history.as_ref(), &mut out)?;
            out.finish()
        };
        self.shared.blocking.run(work).await?
    }

    /// Takes a snapshot now.
    ///
    /// # Errors
    /// When the core has stopped.
    pub async fn take_snapshot(&self) -> Result<(), String> {
        self.inner
            .trigger()
            .snapshot()
            .await
            .map_err(|why| why.to_string())
    }

    /// Stands for election now, without waiting for the silence.
    ///
    /// # Errors
    /// When the core has stopped.
    pub async fn elect(&self) -> Result<(), String> {
        self.inner
            .trigger()
            .elect(false)
            .await
            .map_err(|why| why.to_string())
    }

    /// When a leader was heard of last: entries or a heartbeat came. `None` when none was since the
    /// start.
    pub fn heard(&self) -> Option<Instant> {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last entry in the log.
    pub fn last_log(&self) -> Option<LogId> {
        self.log.state().last
    }

    /// Stands for election as if this leader had handed over to this node, without waiting for its
    /// lease to pass. The caller knows that a majority wants it replaced.
    ///
    /// # Errors
    /// When the core has stopped, or this node has not taken anything from that leader.
    pub async fn succeed(&self, leader: u64, term: u64) -> Result<(), String> {
        let node = self.status().node;
        let vote = RaftVote::new_committed(term, leader);
        let request = TransferLeaderRequest::new(vote, node, None);
        let taken = self.inner.handle_transfer_leader(request).await;
        taken
            .map_err(|why| why.to_string())?
            .map_err(|why| why.to_string())
    }

    /// Hands leadership to another voter, if this node leads.
    ///
    /// # Errors
    /// When the core has stopped.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), String> {
        self.inner
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|why| why.to_string())
    }

    /// Waits until the core stops by itself and says why.
    pub async fn stopped(&self) -> String {
        let mut statuses = self.statuses.clone();
        let status = statuses.wait_for(|status| status.fatal.is_some()).await;
        let why = status.ok().and_then(|status| status.fatal.clone());
        why.unwrap_or_else(|| "the raft core has stopped".into())
    }

    /// Waits until a leader contradicts this node's log, and says how. The node must not take part in the cluster again.
    pub async fn contradicted(&self) -> String {
        let mut contradicted = self.contradicted.subscribe();
        let why = contradicted.wait_for(Option::is_some).await;
        // The sender is this value's own.
        why.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// How often this node, as a leader, has found that a member lost entries that it had acknowledged.
    pub fn reversions(&self) -> u64 {
        self.acknowledged.reversions()
    }

    /// Refuses a leader whose log, of which these are ids, contradicts this node's; then for good.
    fn check_agrees(
        &self,
        leader: &RaftVote,
        ids: impl Iterator<Item = RaftLogId>,
    ) -> Result<(), String> {
        let applied = self.views.borrow().applied();
        let stored = self.log.state().vote;
        let term = leader.leader_id.term;
        let replaced = applied
            // A deposed leader may have entries that were never committed.
            .filter(|_| stored.is_none_or(|vote| vote.term <= term))
            .and_then(|applied| replaced_entry(applied, ids.map(|id| log_id(&id))));
        let found = replaced.or_else(|| second_leader(stored?, leader.leader_id.voted_for, term));
        if found.is_some() {
            self.contradicted.send_replace(found);
        }
        self.contradicted.borrow().clone().map_or(Ok(()), Err)
    }

    /// Answers one message of a peer.
    ///
    /// # Errors
    /// When the message is not for this node or cannot be read: the text says why.
    pub async fn serve(&self, rpc: Rpc, body: &[u8]) -> Result<Bytes, String> {
        match rpc {
            Rpc::Append => {
                *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                let request: wire::AppendRequest = self.open(body)?.1;
                if !request.entries.is_empty() {
                    self.replications.fetch_add(1, Ordering::Relaxed);
                    self.wait_for_hold(request.vote.leader_id.term).await;
                }
                let ids = request.entries.iter().map(|entry| entry.log_id);
                self.check_agrees(
                    &request.vote,
                    ids.chain(request.prev_log_id).chain(request.leader_commit),
                )?;
                let request = request.into();
                self.check_room(&request, body.len() as u64)?;
                let result = self.inner.append_entries(request).await;
                respond(result.map(wire::AppendResponse::from))
            }
            Rpc::PreVote | Rpc::Vote => {
                let request: wire::VoteRequest = self.open(body)?.1;
                if matches!(rpc, Rpc::PreVote) {
                    self.check_pre_vote(&request)?;
                }
                let request = request.received_by(self.inner.metrics().borrow_watched().vote);
                let result = match rpc {
                    Rpc::PreVote => self.inner.pre_vote(request).await,
                    _ => self.inner.vote(request).await,
                };
                respond(result.map(wire::VoteResponse::from))
            }
            Rpc::TransferLeader => {
                let request: wire::TransferRequest = self.open(body)?.1;
                let result = self.take_over(request.into()).await;
                respond(result.map(|result| result.map_err(wire::TransferError::from)))
            }
            Rpc::Snapshot => {
                let (from, chunk) = self.open(body)?;
                encode(&self.receive(from, chunk).await)
            }
        }
    }

    /// Handles a leader's handover. Its successor stands once it has synced the leader's last entry.
    async fn take_over(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        // Each attempt waits for the shortest election timeout, which is less than one sync of a slow disk.
        let deadline = Instant::now() + ELECTION_DEADLINE;
        loop {
            match self.inner.handle_transfer_leader(request.clone()).await? {
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => {}
                response => return Ok(response),
            }
        }
    }

    /// Whether the log has room for so many bytes, whatever the disk has, beside what is kept for
    /// elections and members.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.log.room_bytes() >= ROOM_KEPT.saturating_add(bytes)
    }

    /// Whether there is no space for changes; entries without any (elections, members) still find theirs.
    pub fn is_short_of_space(&self) -> bool {
        self.log.is_starved() || self.space.is_low()
    }

    /// Returns what is watched for [`Raft::is_short_of_space`].
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// Refuses changes that would take the last room of the log: a failed write would end it, and with
    /// it this node's vote. The leader takes that for silence and sends them again; what has no
    /// entries, or none with changes, passes, so that this node still follows, votes, and takes part in
    /// elections and changes of members.
    fn check_room(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        len: u64,
    ) -> Result<(), String> {
        let changes = |entry: &RaftEntry| matches!(entry.payload, EntryPayload::Normal(_));
        let refused =
            request.entries.iter().any(changes) && !self.has_room(len) && self.is_short_of_space();
        match refused {
            true => Err("the disk of this node is full; writes are rejected".into()),
            false => Ok(()),
        }
    }

    fn open<T: serde::de::DeserializeOwned>(&self, body: &[u8]) -> Result<(u64, T), String> {
        let (envelope, request): (Envelope, T) = decode(body)?;
        if envelope.cluster != self.cluster || envelope.to != *self.inner.node_id() {
            return Err(format!(
                "this is node {} of cluster {}, the message is for node {} of cluster {}",
                self.inner.node_id(),
                self.cluster,
                envelope.to,
                envelope.cluster
            ));
        }
        Ok((envelope.from, request))
    }

    /// Stops consensus alone; the history can still be read.
    pub async fn halt(&self) {
        self.space.end();
        if let Err(why) = self.inner.shutdown().await {
            tracing::error!(%why, "the raft core did not stop cleanly");
        }
    }

    /// Stops consensus, then the log and the history, so that everything accepted is on disk.
    pub async fn shutdown(&self) {
        self.halt().await;
        let (log, shared) = (self.log.clone(), self.shared.clone());
        let closed = self.shared.blocking.run(move || {
            log.close();
            shared.history.close();
        });
        if let Err(why) = closed.await {
            tracing::error!(%why, "closing the storage failed");
        }
    }
}

fn respond(result: Result<impl Serialize, impl ToString>) -> Result<Bytes, String> {
    encode(&result.map_err(|why| why.to_string()))
}

fn config(cluster: ClusterId, options: &RaftOptions) -> io::Result<Config> {
    let heartbeat_ms = options.heartbeat.as_millis() as u64;
    let config = Config {
        cluster_name: cluster.to_string(),
        heartbeat_interval: heartbeat_ms,
        election_timeout_min: options.election_min.as_millis() as u64,
        election_timeout_max: options.election_max.as_millis() as u64,
        install_snapshot_timeout: options.election_min.as_millis() as u64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        // No count of entries decides: the log is purged up to the older of the two snapshots.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: options.snapshot_every.saturating_mul(4),
        // Entries for who cannot be reached are tried again after one heartbeat, then after every two.
        // openraft would pause for a second, by which a kill switch is later when a partition ends.
        backoff: Some(format!("{heartbeat_ms}ms ...{}ms", 2 * heartbeat_ms)),
        enable_pre_vote: Some(true),
        // Otherwise a member whose log went back would never be sent anything again. See `reversion.rs`.
        allow_log_reversion: Some(true),
        // A leader without a quorum falls silent for a while, so that those who can reach each
        // other elect one who has it.
        quorum_loss_probe_interval: Some(2 * options.election_max.as_millis() as u64 + 1),
        // The machine lives in memory and is rebuilt after a restart: leadership is won again.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map_err(io::Error::other)
}

fn propose_error(why: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match why {
        RaftError::APIError(ClientWriteError::ForwardToLeader(ForwardToLeader {
            leader_id,
            ..
        })) => ProposeError::NotLeader { leader: leader_id },
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => ProposeError::Unknown,
        RaftError::APIError(other) => ProposeError::Stopped(other.to_string()),
        RaftError::Fatal(why) => ProposeError::Stopped(why.to_string()),
    }
}
