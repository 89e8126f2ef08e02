//! The voters replace a leader that does not serve them (I16).
//!
//! Raft replaces only a leader that has fallen silent. Each voter therefore also watches for a leader whose process has
//! ended, or that sends heartbeats and does no work (see `service`). If a majority of all voters finds either, one of them
//! starts an election as if the leader had handed over.
//!
//! Safety does not depend on any of this. It is an ordinary election, and reads use no lease (I1).

mod service;
mod successors;

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use pennon_raft_store::log::LogId;
use pennon_raft_store::raft::{MemberStatus, Raft, Role, Status};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::service::{Cause, LOOK_INTERVAL, Look, ServiceMeter};
use crate::net::Connect;
use crate::peer::PeerClient;
use crate::peer::messages::{Judgement, Reign as LeaderTerm, Stalls};
use crate::store::read_index::ReadIndex;

/// The time between two questions to a silent leader's address, and between two polls of the voters.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The longest time between two polls, for a voter that stays alone in its opinion.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a poll goes on once a majority has agreed.
const STRAGGLER_WAIT: Duration = Duration::from_millis(200);

/// The time between two questions for the leader's stalls, while it reports none.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// How long that report may take. A link that is too slow for this also leaves reads unanswered for longer than the patience.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long each successor gets to start its election before the next one does.
const TURN: Duration = Duration::from_secs(1);

/// How long a voter takes no entries after it found a majority against its leader. That outlasts a turn and the next poll.
const HOLD: Duration = Duration::from_secs(2);

/// How long a voter is without a leader before it warns, and the time between its warnings.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// One voter's opinion of its leader.
pub struct Failover {
    raft: Raft,
    peers: PeerClient,
    read_index: ReadIndex,
    connect: Arc<dyn Connect>,
    /// The silence after which a heartbeat is missing.
    silence: Duration,
    suspicion: watch::Sender<Suspicion>,
    /// A planted bug: a leader is judged by its heartbeats alone.
    pub keeps_useless_leader: bool,
    /// A planted bug: a kill switch that waits is not held against the leader.
    pub ignores_kill_switches: bool,
}

/// What this voter holds against the leader of one term.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Suspicion {
    of: Option<LeaderTerm>,
    has_exited: bool,
    no_progress: Option<Cause>,
}

impl Suspicion {
    fn cause(&self, term: LeaderTerm) -> Option<Cause> {
        if self.of != Some(term) {
            return None;
        }
        self.has_exited
            .then_some(Cause::Exited)
            .or(self.no_progress)
    }
}

impl Failover {
    pub fn new(
        raft: Raft,
        peers: PeerClient,
        read_index: ReadIndex,
        connect: Arc<dyn Connect>,
        heartbeat: Duration,
    ) -> Self {
        Self {
            raft,
            peers,
            read_index,
            connect,
            // A heartbeat may be late.
            silence: heartbeat * 3 / 2,
            suspicion: watch::Sender::default(),
            keeps_useless_leader: false,
            ignores_kill_switches: false,
        }
    }

    /// Tells another voter whether this one wants the leader of a term replaced.
    pub async fn judge(&self, term: LeaderTerm) -> Judgement {
        // Voters notice the same fault a moment apart.
        if self.follows(term) {
            let mut suspicions = self.suspicion.subscribe();
            let suspects = suspicions.wait_for(|now| now.cause(term).is_some());
            let _ = timeout(2 * self.silence, suspects).await;
        }
        self.judgement(term)
    }

    fn judgement(&self, term: LeaderTerm) -> Judgement {
        let cause = self.suspicion.borrow().cause(term);
        let last = self.raft.last_log();
        Judgement {
            gone: cause.is_some() && self.follows(term),
            last: last.map(|LogId { term, index }| (term, index)),
        }
    }

    /// False as soon as this node stands or votes in a later term. A successor that is still syncing its own vote
    /// thus leaves the majority, and the next one does not split the vote with it.
    fn follows(&self, term: LeaderTerm) -> bool {
        self.raft.voted_term() == Some(term.term)
    }

    fn suspect(&self, change: impl FnOnce(&mut Suspicion)) {
        self.suspicion.send_if_modified(|suspicion| {
            let before = *suspicion;
            change(suspicion);
            *suspicion != before
        });
    }

    /// Keeps [`Suspicion::has_exited`] up to date.
    async fn watch_process(&self, term: LeaderTerm, leader: &MemberStatus) {
        let since = Instant::now();
        loop {
            let heard = self.raft.heard();
            sleep_until(heard.unwrap_or(since) + self.silence).await;
            let is_silent = || self.raft.heard() == heard;
            // Whatever its address says, a leader that is heard is running.
            let has_exited = is_silent() && self.is_not_running(leader).await && is_silent();
            // Once an election has begun, the old leader's role says nothing of its process.
            if self.follows(term) {
                self.suspect(|suspicion| suspicion.has_exited = has_exited);
            }
            if is_silent() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Whether the leader's address shows that the process that led has ended. A partition or a paused process shows
    /// nothing, and is left to the election timeout.
    async fn is_not_running(&self, leader: &MemberStatus) -> bool {
        let deadline = Instant::now() + self.silence;
        if let Some(status) = self.peers.status(leader, deadline).await {
            // A node never leads after a restart until it is elected again.
            return status.role != Role::Leader.as_str();
        }
        let address = self.peers.address(&leader.member);
        let connected = timeout_at(deadline, self.connect.connect(&address)).await;
        match connected {
            Ok(Err(why)) => why.kind() == io::ErrorKind::ConnectionRefused,
            // A node that is starting listens before it runs consensus.
            Ok(Ok(_)) => {
                let hello = self.peers.hello(&leader.member, deadline).await;
                hello.is_some_and(|hello| hello.cluster_level.is_none())
            }
            Err(_) => false,
        }
    }

    /// Keeps [`Suspicion::no_progress`] up to date.
    async fn watch_progress(&self, leader: &MemberStatus, meter: &mut ServiceMeter) {
        // The latest report stays while the leader does not answer.
        let report = watch::Sender::new(Stalls::default());
        let look = async {
            loop {
                let stalls = report.borrow().clone();
                let cause = meter.on_look(Look {
                    calls: self.read_index.calls(),
                    stall: Duration::from_millis(stalls.uncommitted_ms),
                    kill_switch_wait: Duration::from_millis(stalls.kill_switch_ms),
                    activity: self.raft.activity(),
                    disk_allowance: self.raft.disk_allowance(),
                });
                let cause = cause.filter(|_| !self.keeps_useless_leader);
                self.suspect(|suspicion| suspicion.no_progress = cause);
                sleep(LOOK_INTERVAL).await;
            }
        };
        tokio::join!(biased; self.fetch_stalls(leader, &report), look);
    }

    /// Keeps the leader's report up to date.
    async fn fetch_stalls(&self, leader: &MemberStatus, report: &watch::Sender<Stalls>) {
        loop {
            let asked_at = Instant::now();
            let mut pause = REPORT_INTERVAL;
            if let Some(mut stalls) = self.peers.stalls(leader, asked_at + REPORT_TIMEOUT).await {
                if self.ignores_kill_switches {
                    stalls.kill_switch_ms = 0;
                }
                let longest_ms = stalls.uncommitted_ms.max(stalls.kill_switch_ms);
                if Duration::from_millis(longest_ms) >= LOOK_INTERVAL {
                    pause = LOOK_INTERVAL;
                }
                report.send_replace(stalls);
            }
            sleep_until(asked_at + pause).await;
        }
    }

    /// Polls the other voters while this one suspects the leader, and starts an election when it is this node's turn.
    async fn replace(&self, term: LeaderTerm, leader: &MemberStatus) {
        let mut suspicions = self.suspicion.subscribe();
        let mut majority_since = None;
        let mut pause = RETRY_PAUSE;
        loop {
            let cause = suspicions.borrow_and_update().cause(term);
            let Some(cause) = cause else {
                (majority_since, pause) = (None, RETRY_PAUSE);
                // The sender is this value's own.
                let _ = suspicions.changed().await;
                continue;
            };
            let polled_log = self.raft.last_log();
            let Some(place) = self.poll(term, cause).await else {
                majority_since = None;
                sleep(pause).await;
                pause = POLL_PAUSE_MAX.min(2 * pause);
                continue;
            };
            // A leader that nobody can call may go on writing. A voter that takes one more entry then refuses the successor
            // its vote, and each voter finds its own log the longest. So the logs stand still, and the poll is repeated.
            self.raft.hold_entries(term.term, HOLD);
            // One that has restarted is as good as any other.
            if cause != Cause::Exited {
                self.raft.refuse_pre_votes_of(term.leader);
            }
            if self.raft.last_log() != polled_log {
                continue;
            }
            let turn = *majority_since.get_or_insert_with(Instant::now) + TURN * place;
            if Instant::now() < turn {
                // The leader may recover, or another successor stand, so the turn needs a new poll.
                sleep_until(turn.min(Instant::now() + TURN)).await;
                continue;
            }
            let name = &leader.member.name;
            tracing::warn!(
                "the leader {name} {cause}; a majority agrees, so this node starts an election"
            );
            if let Err(why) = self.raft.succeed(term.leader, term.term).await {
                tracing::warn!(%why, "this node could not start the election");
            }
            // On a slow disk, the status shows the new term only much later.
            sleep(TURN).await;
        }
    }

    /// This node's place among the successors, from 0. `None` if no majority agrees, or this node could not win.
    async fn poll(&self, term: LeaderTerm, cause: Cause) -> Option<u32> {
        let status = self.raft.status();
        let voters = || status.members.iter().filter(|member| member.vote.counts());
        let others = voters().filter(|member| member.id != status.node && member.id != term.leader);
        let deadline = Instant::now() + 3 * self.silence;
        let answers = others.map(|member| async move {
            let judgement = self.peers.judgement(&member.member, term, deadline).await;
            Some((member.id, judgement?))
        });
        let mut answers = FuturesUnordered::from_iter(answers);
        let mut judgements = Vec::new();
        let mut until = deadline;
        while let Ok(Some(answer)) = timeout_at(until, answers.next()).await {
            judgements.extend(answer);
            let agreeing = 1 + judgements.iter().filter(|(_, one)| one.gone).count();
            // A voter that hangs must not hold up a majority. One that is only farther away should still count, so
            // that all voters compute the same order.
            if agreeing > voters().count() / 2 {
                until = until.min(Instant::now() + STRAGGLER_WAIT);
            }
        }
        judgements.push((status.node, self.judgement(term)));
        tracing::debug!(?cause, ?judgements, "polled the voters");
        let first_id = match cause {
            // All voters must compute the same order, so this cannot change within an upgrade.
            Cause::Exited => 0,
            // Otherwise two faulty nodes with the lowest ids could take turns forever.
            Cause::Unanswered(_) | Cause::Stalled(_) | Cause::KillSwitchWaits(_) => term.leader,
        };
        successors::place(status.node, &judgements, voters().count(), first_id)
    }

    /// Warns while this voter neither leads nor hears from a leader.
    async fn warn_of_failing_elections(&self) {
        let mut led_at = Instant::now();
        let mut warned_at: Option<Instant> = None;
        loop {
            sleep(Duration::from_secs(1)).await;
            let status = self.raft.status();
            if status.role == Role::Leader || !is_voter(&status) {
                led_at = Instant::now();
            }
            let leaderless = self
                .raft
                .heard()
                .map_or(led_at, |at| at.max(led_at))
                .elapsed();
            if leaderless < LEADERLESS_MAX {
                warned_at = None;
            } else if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                let cause = match self.raft.disk_allowance() > Duration::from_secs(1) {
                    true => "its disk is slow, which delays elections",
                    false => "its elections keep failing",
                };
                tracing::warn!(
                    term = status.term,
                    "no leader has reached this node for {} s, and {cause}; see docs/runbook.md#no-leader",
                    leaderless.as_secs()
                );
            }
        }
    }

    /// Watches one leader after another, until consensus stops.
    async fn watch_leaders(&self) {
        let mut statuses = self.raft.statuses();
        let mut meter = ServiceMeter::default();
        let mut previous = None;
        loop {
            let following = statuses.wait_for(|status| followed(status).is_some()).await;
            let Some((term, leader)) = following.ok().and_then(|status| followed(&status)) else {
                return;
            };
            if previous.replace(term).is_some_and(|known| known != term) {
                tracing::info!(term = term.term, "{} is the new leader", leader.member.name);
            }
            debug_assert!(self.suspicion.borrow().of.is_none());
            self.suspect(|suspicion| suspicion.of = Some(term));
            // A leader that has moved is watched anew, at its new address.
            let is_same =
                |(now, member): (_, MemberStatus)| now == term && member.member == leader.member;
            tokio::select! {
                biased;
                _ = statuses.wait_for(|status| !followed(status).is_some_and(is_same)) => {}
                () = self.watch_process(term, &leader) => {}
                () = self.watch_progress(&leader, &mut meter) => {}
                () = self.replace(term, &leader) => {}
            }
            let suspicion = self.suspicion.send_replace(Suspicion::default());
            if let Some(cause) = suspicion.cause(term) {
                let name = &leader.member.name;
                tracing::warn!(
                    term = term.term,
                    "{name} is no longer the leader: it {cause}"
                );
            }
            meter.on_term_ended(suspicion.no_progress.is_some() && !suspicion.has_exited);
        }
    }
}

fn is_voter(status: &Status) -> bool {
    let mut members = status.members.iter();
    members.any(|one| one.id == status.node && one.vote.counts())
}

/// The leader that this node follows, if both are voters.
fn followed(status: &Status) -> Option<(LeaderTerm, MemberStatus)> {
    let leader = status.leader_member()?;
    if leader.id == status.node || !leader.vote.counts() || !is_voter(status) {
        return None;
    }
    let term = LeaderTerm {
        leader: leader.id,
        term: status.term,
    };
    Some((term, leader.clone()))
}

/// Runs until consensus stops.
pub async fn watch(failover: Weak<Failover>) {
    let Some(failover) = failover.upgrade() else {
        return;
    };
    tokio::select! {
        biased;
        _ = failover.raft.stopped() => {}
        () = failover.watch_leaders() => {}
        () = failover.warn_of_failing_elections() => {}
    }
}
