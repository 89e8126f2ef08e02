//! Proof of freshness (D4, I1, I5): one ReadIndex round at a time, shared by everybody who waits.
//!
//! A round asks the leader, which confirms with a quorum that it still leads, for the log index
//! that everything committed so far is at or below; then waits until this node has applied it. A
//! reader is served by a round that *began after* the reader came; the next round serves all who
//! came during this one. `fresh_at` is the start of the last successful round, on this node's own
//! monotonic clock: its state holds everything that was committed before that moment.

use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::Version;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::raft::{Leader, MemberStatus, Raft};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::peer::PeerClient;

/// Longest a single round may take before it is given up and begun anew.
const ROUND_MAX: Duration = Duration::from_secs(2);

/// Pause after a failed round while somebody waits, so that an unreachable leader is not hammered.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Why a read at the asked freshness cannot be answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is no leader that this node can reach, or it has no quorum.
    #[error("no leader with a quorum could be reached in time")]
    NoQuorum,
    /// This node has not reached the asked version in time.
    #[error("this node is at version {have}, but version {wanted} was requested")]
    NotFreshEnough {
        /// The version asked for.
        wanted: Version,
        /// The version this node has.
        have: Version,
    },
    /// The node is not part of a cluster yet.
    #[error("this node does not belong to a cluster yet")]
    NotFormed,
}

/// The result of the newest successful round.
#[derive(Clone, Copy, Debug, Default)]
struct ReadIndexResult {
    /// Number of the round, from 1.
    round: u64,
    /// When it began, on the node's monotonic clock.
    began: Duration,
}

/// What became of this node's ReadIndex calls to a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub(crate) answered: u64,
    /// Whether it has sent one since the last answer.
    pub(crate) is_waiting: bool,
}

/// Handle to the task that runs the rounds. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ReadIndex {
    /// The number of the newest round that has begun.
    begun: watch::Receiver<u64>,
    proofs: watch::Receiver<ReadIndexResult>,
    wanted: Arc<watch::Sender<u64>>,
    raft_views: watch::Receiver<MachineView>,
    calls: watch::Receiver<Calls>,
}

impl ReadIndex {
    /// Starts the rounds: one every `interval`, and at once when a reader waits.
    pub fn start(
        raft: Raft,
        peers: PeerClient,
        clock: Arc<dyn Clock>,
        interval: Duration,
        stop: CancellationToken,
    ) -> Self {
        let (begun_tx, begun) = watch::channel(0);
        let (proofs_tx, proofs) = watch::channel(ReadIndexResult::default());
        let (wanted, wanted_rx) = watch::channel(0);
        let raft_views = raft.views();
        let (calls_tx, calls) = watch::channel(Calls::default());
        let rounds = Rounds {
            calls: calls_tx,
            raft,
            peers,
            clock,
            begun: begun_tx,
            proofs: proofs_tx,
            wanted: wanted_rx,
        };
        tokio::spawn(async move {
            tokio::select! {
                () = rounds.run(interval) => {}
                () = stop.cancelled() => {}
            }
        });
        Self {
            begun,
            proofs,
            wanted: Arc::new(wanted),
            raft_views,
            calls,
        }
    }

    /// For a relay, whose rounds are requests to a node.
    pub fn driven(views: watch::Receiver<MachineView>) -> (Self, ReadIndexDriver) {
        // Round 1 stands for the proofs that nobody asked for.
        let (begun_tx, begun) = watch::channel(1);
        let (proofs_tx, proofs) = watch::channel(ReadIndexResult::default());
        let wanted = Arc::new(watch::Sender::new(0));
        let prover = ReadIndexDriver {
            begun: begun_tx,
            proofs: proofs_tx,
            wanted: wanted.subscribe(),
        };
        (
            Self {
                begun,
                proofs,
                wanted,
                raft_views: views,
                calls: watch::channel(Calls::default()).1,
            },
            prover,
        )
    }

    pub fn view(&self) -> MachineView {
        self.raft_views.borrow().clone()
    }

    pub fn views(&self) -> watch::Receiver<MachineView> {
        self.raft_views.clone()
    }

    /// A view at this version or a later one, at most after `within`.
    pub async fn at_least(
        &self,
        version: Version,
        within: Duration,
    ) -> Result<MachineView, ReadError> {
        let mut views = self.views();
        let reached = views.wait_for(|view| view.version() >= version);
        match tokio::time::timeout(within, reached).await {
            Ok(Ok(view)) => Ok(view.clone()),
            _ => Err(ReadError::NotFreshEnough {
                wanted: version,
                have: self.view().version(),
            }),
        }
    }

    /// The start of the last successful round; `None` before the first.
    pub fn fresh_at(&self) -> Option<Duration> {
        let proof = *self.proofs.borrow();
        (proof.round > 0).then_some(proof.began)
    }

    pub(crate) fn calls(&self) -> Calls {
        *self.calls.borrow()
    }

    /// Waits for a round that begins after this call.
    ///
    /// # Errors
    /// `NoQuorum` when none succeeds within the time.
    pub async fn confirmed(&self, within: Duration) -> Result<MachineView, ReadError> {
        // The round that is running may have asked the leader before this call: take the next. (I1)
        let next = *self.begun.borrow() + 1;
        self.wanted.send_if_modified(|wanted| {
            let more = *wanted < next;
            *wanted = (*wanted).max(next);
            more
        });
        let mut proofs = self.proofs.clone();
        let proved = proofs.wait_for(|proof| proof.round >= next);
        match tokio::time::timeout(within, proved).await {
            Ok(Ok(_)) => Ok(self.raft_views.borrow().clone()),
            _ => Err(ReadError::NoQuorum),
        }
    }

    /// Waits until [`ReadIndex::fresh_at`] is later than this, and asks for no round; false when nobody runs
    /// rounds any more.
    pub async fn proof_after(&self, fresh_at: Option<Duration>) -> bool {
        let mut proofs = self.proofs.clone();
        let is_later = |proof: &ReadIndexResult| proof.round > 0 && Some(proof.began) > fresh_at;
        proofs.wait_for(is_later).await.is_ok()
    }

    /// Waits until nobody runs rounds any more.
    pub async fn ended(&self) {
        let mut proofs = self.proofs.clone();
        let _ = proofs.wait_for(|_| false).await;
    }

    /// Waits until this node has been proved fresh at least once since it started.
    pub async fn first_proof(&self) {
        let mut proofs = self.proofs.clone();
        // The sender lives as long as the node; without it nobody waits any more.
        let _ = proofs.wait_for(|proof| proof.round > 0).await;
    }
}

/// The other end of [`ReadIndex::driven`].
pub struct ReadIndexDriver {
    begun: watch::Sender<u64>,
    proofs: watch::Sender<ReadIndexResult>,
    wanted: watch::Receiver<u64>,
}

impl ReadIndexDriver {
    /// Waits until a reader wants a round, and begins it.
    pub async fn begin(&self) -> u64 {
        let round = *self.begun.borrow() + 1;
        // The sender lives as long as any reader.
        let _ = self
            .wanted
            .clone()
            .wait_for(|wanted| *wanted >= round)
            .await;
        self.begun.send_replace(round);
        round
    }

    /// Notes that the view has everything that was committed before `fresh_at`, which is after the start of `round` if that is given.
    pub fn prove(&self, round: Option<u64>, fresh_at: Duration) {
        self.proofs.send_modify(|proof| {
            proof.round = proof.round.max(round.unwrap_or(1));
            proof.began = proof.began.max(fresh_at);
        });
    }
}

struct Rounds {
    calls: watch::Sender<Calls>,
    raft: Raft,
    peers: PeerClient,
    clock: Arc<dyn Clock>,
    begun: watch::Sender<u64>,
    proofs: watch::Sender<ReadIndexResult>,
    wanted: watch::Receiver<u64>,
}

impl Rounds {
    async fn run(mut self, interval: Duration) {
        let (mut round, mut proved_round, mut failures) = (0, 0, 0);
        loop {
            round += 1;
            self.begun.send_replace(round);
            let began = self.clock.monotonic();
            let started = Instant::now();
            let mut leaders = self.raft.leaders();
            leaders.mark_unchanged();
            let proved = tokio::time::timeout(ROUND_MAX, self.round())
                .await
                .unwrap_or(false);
            if proved {
                (proved_round, failures) = (round, 0);
                self.proofs.send_replace(ReadIndexResult { round, began }); // I5
            } else {
                // Only here: even a sleep of no time lasts until the timer's next millisecond.
                tokio::time::sleep(RETRY_PAUSE).await;
                failures += 1;
            }
            // Whoever waited for a round that failed may have given up since: that is tried less and less often.
            let pause = match failures > 0 && *self.wanted.borrow() > proved_round {
                true => RETRY_PAUSE.saturating_mul(failures).min(interval),
                false => interval,
            };
            let due = started + pause;
            tokio::select! {
                waiting = self.wanted.wait_for(|wanted| *wanted > round) => {
                    if waiting.is_err() {
                        return;
                    }
                }
                () = tokio::time::sleep_until(due) => {}
                // Until it has asked a new leader, this node would seem to lag behind those that have.
                Ok(()) = leaders.changed(), if failures > 0 => {}
            }
        }
    }

    async fn ask(&self, leader: &MemberStatus) -> Option<u64> {
        self.calls.send_modify(|calls| calls.is_waiting = true);
        let mut leaders = self.raft.leaders();
        leaders.mark_unchanged();
        let index = tokio::select! {
            biased;
            index = self.peers.read_index(leader, ROUND_MAX) => index.ok()?,
            // A replaced leader may never answer, and that wait would count against its successor.
            Ok(()) = leaders.changed() => return None,
        };
        self.calls.send_modify(|calls| {
            calls.answered += 1;
            calls.is_waiting = false;
        });
        Some(index)
    }

    /// One round; true when this node now holds everything committed before it began.
    async fn round(&self) -> bool {
        let index = match self.raft.leader() {
            Leader::Here => self.raft.read_index().await.map(|id| id.index).ok(),
            Leader::There(leader) => self.ask(&leader).await,
            Leader::Nobody => None,
        };
        match index {
            Some(index) => self.raft.applied(index).await.is_ok(),
            None => false,
        }
    }
}
