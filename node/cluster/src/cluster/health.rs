//! The one definition of a sound member, for the status, readiness, metrics, autopilot and membership commands; and the
//! probes that look at the members once a second.

use std::fmt;
use std::sync::{Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::Version;
use pennon_raft_store::raft::{MemberStatus, Role, Vote};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::agreement::{Agreement, PeerState};
use super::membership::Membership;
use super::status::tolerance;
use crate::net::BoxFuture;
use crate::peer::PeerStatus;
use crate::peer::messages::{EventCopy, Stalls, Vitals};

/// What the event store contributes to a member's health.
pub trait EventHealth: Send + Sync {
    /// How far this node has copied the events that were accepted without it.
    fn copied(&self) -> EventCopy;

    /// This node's vitals, after a moment's wait for the copy to complete.
    fn vitals(&self) -> BoxFuture<'_, Vitals>;

    /// How long it has refused all events, and the latest reason.
    fn refusals(&self) -> Option<(u64, String)>;
}

/// The time between two rounds, and the longest wait for a response.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A member that has not been fresh for this long is not merely catching up with the latest write.
const STALE_MAX_MS: u64 = 10_000;
/// A member that was fresh this recently follows a leader now.
const FRESH_MAX_MS: u64 = 3_000;
/// A write to the disk that makes no progress for this long has hung.
const DISK_WRITE_MAX: Duration = Duration::from_secs(5);

/// Measures for how long some work has stood at one position.
#[derive(Default)]
pub struct StallTimer(Mutex<Option<(u64, Instant)>>);

impl StallTimer {
    /// The time since this position was first seen. `None` means that nothing waits.
    fn observe(&self, position: Option<u64>) -> Duration {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.map(|(position, _)| position) != position {
            *seen = position.map(|position| (position, Instant::now()));
        }
        seen.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

/// What a member lacks to survive the loss of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    Unreachable,
    /// A write to its log or history has made no progress for this long.
    DiskHung(Duration),
    /// By so many versions.
    Behind(u64),
    /// It has not been fresh for so many seconds, or since it started.
    Stale(Option<u64>),
    /// It has copied this percentage.
    Copying(u8),
    EventsUnknown,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => write!(f, "is unreachable"),
            Self::DiskHung(time) => write!(f, "has waited {} s for its disk", time.as_secs()),
            Self::Behind(1) => write!(f, "is 1 version behind"),
            Self::Behind(versions) => write!(f, "is {versions} versions behind"),
            Self::Stale(Some(seconds)) => write!(f, "has been stale for {seconds} s"),
            Self::Stale(None) => write!(f, "has not reached a leader since it started"),
            Self::Copying(percent) => write!(f, "is copying events ({percent}%)"),
            Self::EventsUnknown => write!(f, "did not say whether it has the events"),
        }
    }
}

impl Shortfall {
    /// Whether the member serves an old state.
    pub fn is_stale(self) -> bool {
        matches!(self, Self::Behind(_) | Self::Stale(_))
    }

    fn of_events(copy: Option<EventCopy>) -> Option<Self> {
        match copy {
            Some(EventCopy::Complete) => None,
            Some(EventCopy::Percent(percent)) => Some(Self::Copying(percent)),
            None => Some(Self::EventsUnknown),
        }
    }

    /// Judges a member by what it said. `version` is one that the cluster had before it was asked.
    pub(super) fn of(
        said: Option<&PeerStatus>,
        vitals: Option<Vitals>,
        version: Version,
    ) -> Option<Self> {
        let Some(said) = said else {
            return Some(Self::Unreachable);
        };
        if let Some(time) = vitals.and_then(|vitals| vitals.disk_hung) {
            return Some(Self::DiskHung(time));
        }
        if said.version < version && said.staleness_ms.is_none_or(|ms| ms > STALE_MAX_MS) {
            return Some(Self::Behind(version.get() - said.version.get()));
        }
        let events = Self::of_events(vitals.map(|vitals| vitals.events));
        match said.staleness_ms {
            Some(ms) if ms > STALE_MAX_MS => Some(Self::Stale(Some(ms / 1_000))),
            Some(_) => events,
            // Complete events show that it has reached a leader after it said this.
            None => events.map(|_| Self::Stale(None)),
        }
    }
}

/// How many more voters may fail without a loss of quorum or of events. It is negative only without a quorum.
pub fn failure_tolerance(members: impl Iterator<Item = (Vote, Option<Shortfall>)> + Clone) -> i64 {
    let reachable = members
        .clone()
        .map(|(vote, lacks)| (vote, lacks != Some(Shortfall::Unreachable)));
    let sound = members.map(|(vote, lacks)| (vote, lacks.is_none()));
    tolerance(reachable).0.min(tolerance(sound).0.max(0))
}

/// One member in one round.
#[derive(Clone, Debug)]
pub struct Probe {
    pub member: MemberStatus,
    /// How many versions it is behind this node; `None` if it is unreachable.
    pub lag: Option<u64>,
    pub has_health_error: bool,
    /// Whether its history differs from this node's. (I4)
    pub is_diverged: bool,
    pub state: Option<PeerState>,
    pub shortfall: Option<Shortfall>,
}

impl Probe {
    /// Whether it is another member that follows a leader now.
    pub fn is_fresh(&self) -> bool {
        let staleness_ms = self.state.and_then(|state| state.staleness_ms);
        staleness_ms.is_some_and(|ms| ms <= FRESH_MAX_MS)
    }

    /// Why it must not get a vote now. A stale voter would be needed for the very change that adds it.
    pub(super) fn obstacle(&self) -> Option<Shortfall> {
        let seconds = self
            .state
            .and_then(|state| Some(state.staleness_ms? / 1_000));
        self.shortfall
            .or((!self.is_fresh()).then_some(Shortfall::Stale(seconds)))
    }

    pub(super) async fn of(here: &Membership, member: MemberStatus, deadline: Instant) -> Self {
        let view = here.raft.view();
        let version = view.version();
        if member.id == here.node {
            return Self {
                member,
                lag: Some(0),
                has_health_error: false,
                is_diverged: false,
                state: None,
                shortfall: here
                    .disk_hung()
                    .map(Shortfall::DiskHung)
                    .or(Shortfall::of_events(Some(here.events.copied()))),
            };
        }
        let (said, vitals) = tokio::join!(
            here.peers.status(&member, deadline),
            here.vitals_of(&member, deadline)
        );
        Self {
            member,
            lag: said
                .as_ref()
                .map(|said| version.get().saturating_sub(said.version.get())),
            shortfall: Shortfall::of(said.as_ref(), vitals, version),
            is_diverged: said
                .as_ref()
                .is_some_and(|said| said.version == version && said.digest != view.digest().get()),
            state: said.as_ref().map(|said| PeerState {
                version: said.version,
                digest: said.digest,
                staleness_ms: said.staleness_ms,
            }),
            has_health_error: said.is_some_and(|said| said.complaint.is_some()),
        }
    }
}

impl Membership {
    /// The vitals of any member; `None` without an answer.
    pub(crate) async fn vitals_of(
        &self,
        member: &MemberStatus,
        deadline: Instant,
    ) -> Option<Vitals> {
        match member.id == self.node {
            true => Some(self.own_vitals().await),
            false => self.peers.vitals(member, deadline).await,
        }
    }

    pub async fn own_vitals(&self) -> Vitals {
        Vitals {
            disk_hung: self.disk_hung(),
            ..self.events.vitals().await
        }
    }

    /// For how long a write to this node's log or history has hung, if one has.
    pub fn disk_hung(&self) -> Option<Duration> {
        let writes = self.disk_writes.iter().zip(self.raft.unfinished_writes());
        let longest = writes
            .map(|(timer, position)| timer.observe(position))
            .max();
        longest.filter(|time| *time >= DISK_WRITE_MAX)
    }

    /// For how long the leader has had entries and applied none.
    fn uncommitted(&self) -> Duration {
        let status = self.raft.status();
        let is_waiting = status.role == Role::Leader && status.last_log > status.applied;
        self.commits
            .observe(is_waiting.then(|| status.applied.unwrap_or(0)))
    }

    /// What makes no progress on this node.
    pub fn stalls(&self) -> Stalls {
        Stalls {
            uncommitted_ms: self.uncommitted().as_millis() as u64,
            refused: self.events.refusals(),
            kill_switch_ms: self.writer.kill_switch_wait().as_millis() as u64,
        }
    }
}

/// Publishes each round until the node stops. A learner probes only voters, because learners can be many.
pub async fn probe(membership: Weak<Membership>, rounds: watch::Sender<Vec<Probe>>) {
    let mut agreement = Agreement::default();
    let mut was_hung = false;
    while let Some(here) = membership.upgrade() {
        let (deadline, members) = (Instant::now() + PROBE_INTERVAL, here.raft.status().members);
        let is_voter = members
            .iter()
            .any(|one| one.id == here.node && one.vote.counts());
        let probed = members
            .into_iter()
            .filter(|one| is_voter || one.vote.counts() || one.id == here.node);
        let probes = probed.map(|member| Probe::of(&here, member, deadline));
        let (mut views, mut probes) = (here.raft.views(), Box::pin(join_all(probes)));
        // Under load, a peer responds with a version that this node passes during the round.
        let mut round = loop {
            let (version, digest) = {
                let view = views.borrow_and_update();
                (view.version(), view.digest().get())
            };
            agreement.on_applied(version, digest);
            tokio::select! {
                biased;
                round = &mut probes => break round,
                Ok(()) = views.changed() => {}
            }
        };
        for probe in &mut round {
            probe.is_diverged |= agreement.on_probe(probe.member.id, probe.state);
        }
        rounds.send_replace(round);
        let is_hung = here.disk_hung().is_some();
        if is_hung && !was_hung {
            tracing::error!("a write to the disk has hung; see docs/runbook.md#pennondiskhung");
        }
        was_hung = is_hung;
        // Starts the timer.
        here.uncommitted();
        drop(probes);
        drop(here);
        sleep_until(deadline).await;
    }
}
