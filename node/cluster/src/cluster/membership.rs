//! Members that come and go: a learner is taken in, gets a vote, loses it, leaves.
//!
//! What must hold: a change is made by the leader alone, one after the other, and never when the voters that
//! would be left could not decide anything; who gets a vote has the log and the events; a name stands for one member. What
//! was begun is ended, whoever gives up waiting for it, and by the next leader if the one that began it is gone.
//!
//! Left out: forming a cluster (`cluster/bootstrap.rs`).

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_editing::limits::is_everywhere;
use pennon_raft_store::level::FLOOR;
use pennon_raft_store::raft::{
    Change, Member, MemberChange, MemberStatus, ProposeError, Raft, Role, Status, Turn, Vote,
};
use tokio::time::{Instant, timeout_at};

use super::autopilot;
use super::health::StallTimer;
use super::health::{EventHealth, Probe};
use crate::clock::Clock;
use crate::clock::agreed::AgreedClock;
pub use crate::peer::messages::MembershipError;
use crate::peer::{PeerClient, PeerError};
use crate::store::read_index::ReadIndex;
use crate::store::writer::Writer;

/// Entries that a learner may lack when it gets a vote: it has them before the next heartbeat.
pub(super) const LAG_MAX: u64 = 1_000;

/// Before a new leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The longest wait for what a leader has changed to show here: a few heartbeats.
const SEEN_MAX: Duration = Duration::from_secs(1);

/// So long nothing has proved that a node is fresh before it asks whether it is still a member.
const UNPROVED_MIN: Duration = Duration::from_secs(2);

/// The longest wait for a member that is asked whether it lives.
const ALIVE_MAX: Duration = Duration::from_secs(1);

/// The longest wait for the events of a learner that is to be promoted.
const COPY_WAIT_MAX: Duration = Duration::from_secs(4);

/// How long a request to join under a voter's name counts. A waiting node repeats it much more often.
const SUCCESSOR_MAX: Duration = Duration::from_secs(5);

/// Changes the members and the leader of the cluster.
pub struct Membership {
    pub node: u64,
    pub raft: Raft,
    pub peers: PeerClient,
    pub read_index: ReadIndex,
    pub writer: Writer,
    pub clock: Arc<AgreedClock>,
    pub events: Arc<dyn EventHealth>,
    pub autopilot: bool,
    /// Whether it was started with `--learner`.
    pub is_learner: bool,
    /// By voter: when another node last asked to join under its name.
    pub successors: Mutex<BTreeMap<u64, Instant>>,
    /// Watches the entries that wait on the leader.
    pub commits: StallTimer,
    /// Watches the writes of the log and of the history.
    pub disk_writes: [StallTimer; 2],
}

impl Membership {
    /// Whether a node that may vote is asking to join under a voter's name.
    pub(super) fn has_successor(&self, voter: u64) -> bool {
        let mut successors = self
            .successors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        successors.retain(|_, asked| asked.elapsed() <= SUCCESSOR_MAX);
        successors.contains_key(&voter)
    }

    /// Changes what a member is, through the leader, wherever it is.
    pub async fn change_member(
        &self,
        node: u64,
        change: MemberChange,
        within: Duration,
    ) -> Result<(), MembershipError> {
        let status = self.raft.status();
        match status.leader_member() {
            Some(leader) if leader.id != self.node => {
                let deadline = Instant::now() + within;
                let asked = change.clone();
                let changed = self.peers.change_member(leader, node, asked, deadline);
                match changed.await {
                    Ok(Ok(())) => {
                        // Who asked this node finds it here, unless this node is behind.
                        let seen = self.seen(node, &change);
                        let _ = timeout_at(deadline.min(Instant::now() + SEEN_MAX), seen).await;
                        Ok(())
                    }
                    Ok(changed) => changed,
                    Err(PeerError::NotSent(_)) => Err(MembershipError::NoLeader),
                    Err(why) => Err(MembershipError::Unknown(why.to_string())),
                }
            }
            Some(_) => self.change_member_here(node, change, within).await,
            None => Err(MembershipError::NoLeader),
        }
    }

    /// Waits until this node shows what was changed.
    async fn seen(&self, node: u64, change: &MemberChange) {
        let shows = match change {
            MemberChange::Promote | MemberChange::Demote | MemberChange::Remove => true,
            // Nothing of it is in a membership, or the member says it itself.
            MemberChange::AddLearner(_) | MemberChange::Lead => false,
        };
        // Who leaves may never hear of it.
        if shows && node != self.node {
            let mut statuses = self.raft.statuses();
            let done = |now: &Status| now.change == Change::Settled && is_done(now, node, change);
            // It fails when this node stops.
            let _ = statuses.wait_for(done).await;
        }
    }

    /// The same on the leader.
    pub async fn change_member_here(
        &self,
        node: u64,
        change: MemberChange,
        within: Duration,
    ) -> Result<(), MembershipError> {
        let deadline = Instant::now() + within;
        let asked = self.raft.status();
        if asked.role != Role::Leader {
            return Err(MembershipError::NoLeader);
        }
        if change == MemberChange::Lead {
            return match refusal(&asked, node, &change) {
                Some(refused) => Err(MembershipError::Refused(refused)),
                None if node == self.node => Ok(()),
                None => {
                    self.check_answers(&asked, node).await?;
                    self.raft
                        .transfer_leader(node)
                        .await
                        .map_err(MembershipError::Refused)
                }
            };
        }
        let turn = timeout_at(deadline, self.settled()).await;
        let (turn, status) = turn.unwrap_or_else(|_| {
            Err(MembershipError::Refused(
                "another membership change is in progress and needs more reachable voters \
                 to finish"
                    .into(),
            ))
        })?;
        // Whoever asks again for what is half-way is told how it ended.
        if asked.change != Change::Settled && is_done(&status, node, &change) {
            return Ok(());
        }
        let changing = self.change_in_turn(&turn, &status, node, change, deadline);
        timeout_at(deadline, changing)
            .await
            .unwrap_or_else(|_| Err(MembershipError::Unknown("the request timed out".into())))
    }

    /// Waits for the turn to change members and until no earlier change is left.
    async fn settled(&self) -> Result<(Turn, Status), MembershipError> {
        let turn = self.raft.turn().await;
        self.raft.finish_change(&turn).await.map_err(outcome)?;
        let mut statuses = self.raft.statuses();
        let settled =
            |status: &Status| status.change == Change::Settled || status.role != Role::Leader;
        match statuses.wait_for(settled).await.map(|now| now.clone()) {
            Ok(status) if status.role == Role::Leader => Ok((turn, status)),
            _ => Err(MembershipError::NoLeader),
        }
    }

    async fn change_in_turn(
        &self,
        turn: &Turn,
        status: &Status,
        node: u64,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if let MemberChange::AddLearner(member) = &change {
            let same_name = |have: &&MemberStatus| have.member.name == member.name;
            let namesake = status.members.iter().find(same_name);
            match namesake {
                Some(have) if have.id == node && have.member == *member => return Ok(()),
                Some(have) if have.id == node => {
                    self.peers.learn(&status.members, member);
                    let moved = self.raft.set_member(turn, node, member.clone()).await;
                    return moved.map_err(outcome);
                }
                // With autopilot a removed node asks again, so two live namesakes would remove each other for ever.
                Some(have)
                    if self.autopilot
                        && self
                            .peers
                            .is_alive(have, Instant::now() + ALIVE_MAX / 2)
                            .await =>
                {
                    return Err(MembershipError::Refused(format!(
                        "a running member is named {}: give this node its own --name",
                        member.name
                    )));
                }
                Some(have)
                    if have.vote.counts()
                        && self.autopilot
                        && self
                            .peers
                            .hello(member, deadline)
                            .await
                            .is_some_and(|hello| !hello.learner) =>
                {
                    self.successors
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(have.id, Instant::now());
                    return Err(MembershipError::Refused(format!(
                        "waiting for autopilot to remove the previous {}",
                        member.name
                    )));
                }
                Some(have) if have.vote.counts() => {
                    return Err(MembershipError::Refused(format!(
                        "a voter named {} already exists: rename this node or remove that voter",
                        member.name
                    )));
                }
                // The same learner with a new directory.
                Some(have) => self
                    .raft
                    .change_member(turn, have.id, MemberChange::Remove)
                    .await
                    .map_err(outcome)?,
                None => {}
            }
            check_reachable(status)?;
            self.check_level(member).await?;
        } else if let Some(refused) = refusal(status, node, &change) {
            return Err(MembershipError::Refused(refused));
        } else if change == MemberChange::Promote {
            self.check_answers(status, node).await?;
            self.check_sound(status, node, deadline).await?;
        } else if takes_vote(status, node, &change) {
            self.check_quorum_without(status, node).await?;
            if node == self.node {
                return self.hand_over(status, &change, deadline).await;
            }
        }
        let changed = self.raft.change_member(turn, node, change).await;
        changed.map_err(outcome)
    }

    /// Whether this node was removed. Nobody sends that to a node that is no member any more, so it asks the others once
    /// nothing proves that it is fresh.
    pub async fn is_removed(&self) -> bool {
        let proved = |at: Duration| self.clock.monotonic().saturating_sub(at) < UNPROVED_MIN;
        let Some(newest) = self.raft.membership_at() else {
            return false;
        };
        if self.read_index.fresh_at().is_some_and(proved) {
            return false;
        }
        let deadline = Instant::now() + ALIVE_MAX;
        let others = self.raft.status().members.into_iter();
        let others = others.filter(|member| member.id != self.node);
        let asked = others.map(|other| async move {
            let said = self.peers.standing(&other.member, self.node, deadline);
            said.await
        });
        // Memberships are committed in one order: the last of them says what this node is.
        let said = join_all(asked).await.into_iter().flatten();
        let last = said.max_by_key(|said| said.at);
        last.is_some_and(|last| last.at >= newest && !last.is_member)
    }

    /// Whether autopilot is going to give this node a vote that the cluster lacks.
    pub fn awaits_vote(&self) -> bool {
        if !self.autopilot || self.is_learner {
            return false;
        }
        let members = self.raft.status().members;
        let voters = Vec::from_iter(
            members
                .iter()
                .filter(|one| one.vote.counts())
                .map(|one| one.id),
        );
        let is_short = |target: u32| voters.len() < target as usize;
        !voters.contains(&self.node)
            && autopilot::config(&self.raft.view())
                .voters
                .is_some_and(is_short)
    }

    /// Whether another process with this node id answers at the stored address. Then `claimed` is a copy of its directory.
    pub async fn runs_elsewhere(&self, node: u64, claimed: &Member) -> bool {
        let members = self.raft.status().members;
        let stored = members
            .iter()
            .find(|one| one.id == node && one.member.peer != claimed.peer);
        let Some(stored) = stored else {
            return false;
        };
        let hello = self
            .peers
            .hello(&stored.member, Instant::now() + ALIVE_MAX)
            .await;
        hello.is_some_and(|hello| hello.node == node && hello.member != *claimed)
    }

    /// The addresses at which the other voters call this node, other than `own`.
    pub async fn other_addresses(&self, own: &str) -> BTreeSet<String> {
        let (members, deadline) = (self.raft.status().members, Instant::now() + ALIVE_MAX);
        let others = members
            .iter()
            .filter(|one| one.id != self.node && one.vote.counts());
        let asked = join_all(others.map(|other| self.peers.address_at(other, self.node, deadline)));
        asked
            .await
            .into_iter()
            .flatten()
            .filter(|address| address != own)
            .collect()
    }

    /// Has the leader store where this node is; false when that did not work, for now.
    pub async fn store_member(&self, member: Member, within: Duration) -> bool {
        let status = self.raft.status();
        let done = async {
            // Each voter may have found this node at another address, and a new leader would call the old one.
            let others = status
                .members
                .iter()
                .filter(|one| one.id != self.node && one.vote.counts());
            let told = others.map(|other| self.peers.announce(other, self.node, &member, within));
            let (told, is_stored) =
                tokio::join!(biased; join_all(told), self.move_member(self.node, member.clone()));
            is_stored || told.contains(&true)
        };
        tokio::time::timeout(within, done).await.unwrap_or(false)
    }

    /// Stores where a member is. Leader only; false when it was not stored, for now, or is no member.
    pub async fn move_member(&self, node: u64, member: Member) -> bool {
        if self.raft.status().leader != Some(self.node) {
            return false;
        }
        let turn = self.raft.turn().await;
        // Who was removed and does not know it would be taken in again.
        let members = self.raft.status().members;
        let Some(stored) = members.iter().find(|one| one.id == node) else {
            return false;
        };
        stored.member == member || self.raft.set_member(&turn, node, member).await.is_ok()
    }

    /// Has another voter lead, which then takes this one's vote: a leader without a vote would go on
    /// leading.
    async fn hand_over(
        &self,
        status: &Status,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let next = self.successor(status).await?;
        loop {
            let leader = self.give_way(&next).await?;
            let call = self
                .peers
                .change_member(&leader, self.node, change.clone(), deadline);
            match call.await {
                // It has the votes, and does not know it yet.
                Ok(Err(MembershipError::NoLeader)) => tokio::time::sleep(RETRY_PAUSE).await,
                Ok(changed) => return changed,
                Err(why) => return Err(MembershipError::Unknown(why.to_string())),
            }
        }
    }

    /// The voter that is to lead after this one: of those that answer, the one with the longest log.
    async fn successor(&self, status: &Status) -> Result<MemberStatus, MembershipError> {
        let deadline = Instant::now() + ALIVE_MAX;
        let others = status.members.iter();
        let others = others.filter(|member| {
            member.vote.stays() && member.id != self.node && Some(member.id) != status.leader
        });
        let asked = others.map(|member| async move {
            let alive = self.peers.is_alive(member, deadline).await;
            alive.then(|| member.clone())
        });
        let alive = join_all(asked).await.into_iter().flatten();
        let next = alive.max_by_key(|member| member.matched);
        next.ok_or_else(|| {
            MembershipError::Refused("no other voter is reachable to take over leadership".into())
        })
    }

    /// Has another voter lead, and waits until one does. Cancelling is how to give up.
    async fn give_way(&self, next: &MemberStatus) -> Result<MemberStatus, MembershipError> {
        let mut statuses = self.raft.statuses();
        let other_leads = |status: &Status| status.leader.is_some_and(|id| id != self.node);
        let asked = self.raft.transfer_leader(next.id).await;
        asked.map_err(MembershipError::Refused)?;
        let handed = statuses.wait_for(other_leads).await;
        let leader = handed
            .ok()
            .and_then(|status| status.leader_member().cloned());
        leader.ok_or(MembershipError::NoLeader)
    }

    /// Has another voter lead if this node does, so that nobody waits for an election when it stops.
    pub async fn step_down(&self, within: Duration) {
        let status = self.raft.status();
        if status.role != Role::Leader
            || status.members.iter().filter(|one| one.vote.stays()).count() < 2
        {
            return;
        }
        let handing_over = async {
            let next = self.successor(&status).await?;
            self.give_way(&next).await
        };
        match tokio::time::timeout(within, handing_over).await {
            Ok(Ok(leader)) => tracing::info!("transferred leadership to {}", leader.member.name),
            Ok(Err(why)) => {
                tracing::warn!(%why, "leadership transfer failed; the remaining voters will elect a leader")
            }
            Err(_) => tracing::warn!(
                "leadership transfer timed out; the remaining voters will elect a leader"
            ),
        }
    }

    /// Has a voter lead, this node's choice if none is named; returns who that is.
    pub async fn transfer_leader(
        &self,
        to: Option<MemberStatus>,
        within: Duration,
    ) -> Result<MemberStatus, MembershipError> {
        let deadline = Instant::now() + within;
        let status = self.raft.status();
        let next = match to {
            Some(to) => to,
            None => {
                let here = |one: &&MemberStatus| {
                    one.vote.stays() && one.id == self.node && status.leader != Some(one.id)
                };
                match status.members.iter().find(here) {
                    Some(here) => here.clone(),
                    None => self.successor(&status).await?,
                }
            }
        };
        let left = deadline.saturating_duration_since(Instant::now());
        self.change_member(next.id, MemberChange::Lead, left)
            .await?;
        let mut statuses = self.raft.statuses();
        let leads = statuses.wait_for(|status| status.leader == Some(next.id));
        match tokio::time::timeout_at(deadline, leads).await {
            Ok(Ok(_)) => Ok(next.clone()),
            _ => Err(MembershipError::Unknown(format!(
                "{} has not become leader yet",
                next.member.name
            ))),
        }
    }

    /// Giving leadership or a vote to a dead node costs the cluster its leader or its quorum.
    async fn check_answers(&self, status: &Status, node: u64) -> Result<(), MembershipError> {
        let deadline = Instant::now() + ALIVE_MAX;
        let Some(target) = status.members.iter().find(|member| member.id == node) else {
            return Ok(());
        };
        match self.peers.is_alive(target, deadline).await {
            true => Ok(()),
            false => Err(MembershipError::Refused(format!(
                "{} is unreachable from the leader; start it or choose another member",
                target.member.name
            ))),
        }
    }

    /// A voter without the events would count toward a majority that is supposed to hold them. (I10)
    /// One that has just joined is given a moment.
    async fn check_sound(
        &self,
        status: &Status,
        node: u64,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let Some(target) = status.members.iter().find(|member| member.id == node) else {
            return Ok(());
        };
        let patience = Instant::now()
            + COPY_WAIT_MAX.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let probe = loop {
            let probe = Probe::of(self, target.clone(), Instant::now() + ALIVE_MAX).await;
            if probe.obstacle().is_none() || Instant::now() >= patience {
                break probe;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        probe.obstacle().map_or(Ok(()), |shortfall| {
            let name = &target.member.name;
            Err(MembershipError::Refused(format!(
                "{name} {shortfall}: promote it after it has caught up"
            )))
        })
    }

    /// A node that knows less than the cluster would have to stop at once.
    async fn check_level(&self, member: &Member) -> Result<(), MembershipError> {
        let deadline = Instant::now() + ALIVE_MAX;
        let Some(hello) = self.peers.hello(member, deadline).await else {
            return Err(MembershipError::Refused(format!(
                "{} is unreachable at its peer address {}",
                member.name, member.peer
            )));
        };
        let level = self.raft.view().level().max(FLOOR);
        match hello.feature_level >= level {
            true => Ok(()),
            false => Err(MembershipError::Refused(format!(
                "{} supports feature level {}, but the cluster is at {level}: upgrade it to the \
                 release that the members run",
                member.name, hello.feature_level
            ))),
        }
    }

    /// The voters that would be left must be able to decide something.
    async fn check_quorum_without(
        &self,
        status: &Status,
        node: u64,
    ) -> Result<(), MembershipError> {
        let left = status
            .members
            .iter()
            .filter(|member| member.vote.counts() && member.id != node);
        let deadline = Instant::now() + ALIVE_MAX;
        let alive = left.map(|member| async move {
            member.id == self.node || self.peers.is_alive(member, deadline).await
        });
        let alive = join_all(alive).await;
        let (answer, quorum) = (
            alive.iter().filter(|alive| **alive).count(),
            alive.len() / 2 + 1,
        );
        match answer >= quorum {
            true => Ok(()),
            false => Err(MembershipError::Refused(format!(
                "the cluster would lose quorum: of the {} remaining voters, {answer} \
                     reachable and {quorum} required",
                alive.len()
            ))),
        }
    }
}

fn outcome(why: ProposeError) -> MembershipError {
    match why {
        ProposeError::NotLeader { .. } => MembershipError::NoLeader,
        other => MembershipError::Unknown(other.to_string()),
    }
}

/// Has a change of members that a leader left half-way end, whenever this node leads.
pub async fn watch(membership: Weak<Membership>) {
    let Some(mut statuses) = membership.upgrade().map(|here| here.raft.statuses()) else {
        return;
    };
    let is_left = |status: &Status| status.role == Role::Leader && status.change == Change::Halfway;
    loop {
        if statuses.wait_for(is_left).await.is_err() {
            return;
        }
        let Some(here) = membership.upgrade() else {
            return;
        };
        // One that is under way here has the turn, and is over before this looks.
        let turn = here.raft.turn().await;
        match here.raft.finish_change(&turn).await {
            Ok(()) => {}
            Err(why) => tracing::info!(%why, "failed to complete a pending membership change"),
        }
        drop((turn, here));
        if statuses.changed().await.is_err() {
            return;
        }
    }
}

fn vote(status: &Status, node: u64) -> Option<Vote> {
    let mut members = status.members.iter();
    Some(members.find(|member| member.id == node)?.vote)
}

/// Whether a member already is what it is to become.
fn is_done(status: &Status, node: u64, change: &MemberChange) -> bool {
    match (change, vote(status, node)) {
        (MemberChange::Promote, Some(vote)) => vote == Vote::Voter,
        (MemberChange::Demote, Some(vote)) => vote == Vote::None,
        (MemberChange::Remove, vote) => vote.is_none(),
        _ => false,
    }
}

fn takes_vote(status: &Status, node: u64, change: &MemberChange) -> bool {
    vote(status, node).is_some_and(Vote::counts)
        && matches!(change, MemberChange::Demote | MemberChange::Remove)
}

/// A node that began alone may have given no address where others reach it: whoever joined would lose it.
fn check_reachable(status: &Status) -> Result<(), MembershipError> {
    let mut members = status.members.iter().map(|one| &one.member);
    match members.find(|member| is_everywhere(&member.peer)) {
        None => Ok(()),
        Some(Member { name, peer, .. }) => Err(MembershipError::Refused(format!(
            "other nodes cannot connect to {name} at {peer}: restart it with \
                 --peer-advertise HOST:PORT"
        ))),
    }
}

/// Why a change cannot be made, if so.
pub fn refusal(status: &Status, node: u64, change: &MemberChange) -> Option<String> {
    let Some(member) = status.members.iter().find(|member| member.id == node) else {
        return Some(format!("no member has the id {node}"));
    };
    let name = &member.member.name;
    match change {
        MemberChange::AddLearner(_) => None,
        MemberChange::Lead if !member.vote.stays() => {
            Some(format!("{name} is not a voter: only a voter can lead"))
        }
        MemberChange::Lead => None,
        MemberChange::Promote if member.vote.counts() => Some(format!("{name} is already a voter")),
        MemberChange::Demote if !member.vote.counts() => Some(format!("{name} is not a voter")),
        MemberChange::Promote => {
            let have = member.matched.unwrap_or(0);
            let lag = status.last_log.unwrap_or(0).saturating_sub(have);
            (lag > LAG_MAX).then(|| {
                format!("{name} is {lag} entries behind: promote it after it has caught up")
            })
        }
        MemberChange::Demote | MemberChange::Remove => {
            let voters = status.members.iter().filter(|one| one.vote.counts());
            (member.vote.counts() && voters.count() == 1)
                .then(|| format!("{name} is the last voter"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(members: &[(u64, bool, Option<u64>)]) -> Status {
        let members = members.iter().map(|(id, voter, matched)| MemberStatus {
            id: *id,
            member: Member {
                name: format!("n{id}"),
                ..Member::default()
            },
            vote: if *voter { Vote::Voter } else { Vote::None },
            matched: *matched,
        });
        Status {
            node: 1,
            term: 1,
            role: Role::Leader,
            leader: Some(1),
            last_log: Some(5_000),
            applied: None,
            snapshot: None,
            purged: None,
            members: members.collect(),
            change: Change::Settled,
            is_member: true,
            fatal: None,
        }
    }

    #[test]
    fn what_cannot_be_done_is_refused_with_the_reason() {
        let all = status(&[
            (1, true, None),
            (2, false, Some(4_999)),
            (3, false, Some(10)),
        ]);
        let why = |node, change| refusal(&all, node, &change).unwrap_or_default();
        assert_eq!(why(2, MemberChange::Promote), "");
        assert!(why(3, MemberChange::Promote).contains("4990 entries behind"));
        assert!(why(1, MemberChange::Promote).contains("already"));
        assert!(why(2, MemberChange::Demote).contains("not a voter"));
        assert!(why(1, MemberChange::Demote).contains("last voter"));
        assert!(why(1, MemberChange::Remove).contains("last voter"));
        assert_eq!(why(3, MemberChange::Remove), "");
        assert!(why(9, MemberChange::Remove).contains("no member has the id 9"));
        assert!(takes_vote(&all, 1, &MemberChange::Remove));
        assert!(!takes_vote(&all, 2, &MemberChange::Remove));
    }
}
