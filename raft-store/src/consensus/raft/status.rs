//! What a node's Raft says of itself, and who hears of it when.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftMetrics;
use tokio::sync::watch;
use tokio::time::Instant;

use super::members::{self, Change, MemberStatus};
use crate::consensus::state_machine::StateMachine;
use crate::consensus::types::TypeConfig;

/// How long who follows a status waits to hear of progress.
const PROGRESS_PAUSE: Duration = Duration::from_millis(10);

/// A node's part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Decides.
    Leader,
    /// Follows a leader, or waits for one.
    Follower,
    /// Stands for election.
    Candidate,
    /// Receives everything, votes never; also a node that belongs to no cluster yet.
    Learner,
    /// Stopped.
    Stopped,
}

impl Role {
    /// The word used in answers.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Stopped => "stopped",
        }
    }
}

/// What this node's Raft says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub node: u64,
    /// The current term.
    pub term: u64,
    /// This node's part.
    pub role: Role,
    /// The leader, as far as this node knows.
    pub leader: Option<u64>,
    /// Index of the last entry in the log.
    pub last_log: Option<u64>,
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index up to which a snapshot exists.
    pub snapshot: Option<u64>,
    /// Index up to which the log was purged.
    pub purged: Option<u64>,
    /// The members.
    pub members: Vec<MemberStatus>,
    /// How far a change of them is.
    pub change: Change,
    /// Whether this node is one of them for sure: by what it knows to be committed.
    pub is_member: bool,
    /// Why the core stopped, if it did.
    pub fatal: Option<String>,
}

impl Status {
    /// The leader's member entry, if a leader is known.
    pub fn leader_member(&self) -> Option<&MemberStatus> {
        self.members
            .iter()
            .find(|member| Some(member.id) == self.leader)
    }
}

/// Who leads, as far as a node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// Nobody, or nobody knows.
    Nobody,
    /// This node.
    Here,
    /// Another one.
    There(Arc<MemberStatus>),
}

impl Leader {
    fn by(status: &Status) -> Self {
        match status.leader_member() {
            _ if status.role == Role::Leader => Self::Here,
            Some(member) => Self::There(Arc::new(member.clone())),
            None => Self::Nobody,
        }
    }
}

/// Keeps a status up to date, and who leads. Wakes those who follow it when it is news; of what only moves forward, with
/// every entry, they hear after [`PROGRESS_PAUSE`].
pub(super) fn watch(
    raft: &openraft::Raft<TypeConfig, StateMachine>,
) -> (watch::Receiver<Status>, watch::Receiver<Leader>) {
    let mut metrics = raft.metrics();
    let mut known = news(&metrics.borrow_watched());
    let first = of(&metrics.borrow_watched());
    let (leaders, leader) = watch::channel(Leader::by(&first));
    let (sender, receiver) = watch::channel(first);
    tokio::spawn(async move {
        let pause = tokio::time::sleep(PROGRESS_PAUSE);
        tokio::pin!(pause);
        let mut is_due = false;
        loop {
            tokio::select! {
                biased;
                () = &mut pause, if is_due => {
                    is_due = false;
                    sender.send_modify(|_| {});
                }
                changed = metrics.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let metrics = metrics.borrow_watched();
                    let now = news(&metrics);
                    let is_news = now != known;
                    known = now;
                    sender.send_if_modified(|status| {
                        match is_news {
                            true => *status = of(&metrics),
                            false => move_on(status, &metrics),
                        }
                        is_news
                    });
                    if is_news {
                        tell(&leaders, Leader::by(&sender.borrow()));
                    }
                    if !is_news && !is_due {
                        pause.as_mut().reset(Instant::now() + PROGRESS_PAUSE);
                    }
                    is_due = !is_news;
                }
            }
        }
        sender.send_modify(|status| {
            status.role = Role::Stopped;
            status
                .fatal
                .get_or_insert_with(|| Fatal::<TypeConfig>::Stopped.to_string());
        });
        tell(&leaders, Leader::Nobody);
    });
    (receiver, leader)
}

fn tell(leaders: &watch::Sender<Leader>, now: Leader) {
    leaders.send_if_modified(|known| {
        let is_other = *known != now;
        *known = now;
        is_other
    });
}

/// What a status says is made of this and of what moves forward.
fn news(metrics: &RaftMetrics<TypeConfig>) -> impl PartialEq + use<> {
    let committed = *metrics.committed_membership_config.log_id();
    (
        (metrics.current_term, metrics.state, metrics.current_leader),
        *metrics.membership_config.log_id(),
        // Who changes members waits until that is applied, too.
        (committed, metrics.last_applied >= committed),
        metrics.running_state.is_err(),
    )
}

/// What moves forward.
fn move_on(status: &mut Status, metrics: &RaftMetrics<TypeConfig>) {
    status.last_log = metrics.last_log_index;
    status.applied = metrics.last_applied.as_ref().map(|id| id.index);
    status.snapshot = metrics.snapshot.as_ref().map(|id| id.index);
    status.purged = metrics.purged.as_ref().map(|id| id.index);
    for member in &mut status.members {
        let known = metrics
            .replication
            .as_ref()
            .and_then(|all| all.get(&member.id));
        member.matched = known.and_then(|id| id.as_ref()).map(|id| id.index);
    }
}

pub(super) fn of(metrics: &RaftMetrics<TypeConfig>) -> Status {
    let mut status = Status {
        node: metrics.id,
        term: metrics.current_term,
        role: match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        },
        leader: metrics.current_leader,
        last_log: None,
        applied: None,
        snapshot: None,
        purged: None,
        members: members::of(metrics),
        change: members::change(metrics),
        is_member: members::is_member(metrics),
        fatal: metrics
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string),
    };
    move_on(&mut status, metrics);
    status
}
