//! The client lists of other members, kept to name the clients of one that dies or restarts, and
//! the environments in which they may have clients of state format 1.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::{EnvironmentKey, Version};
use pennon_raft_store::raft::MemberStatus;
use pennon_raft_store::tail::Field;
use tokio::time::Instant;

use super::tally::{KEEPERS, keepers};
use super::{Lost, Tracker};
use crate::protocol::calls;
use crate::protocol::compat::ClientList;
use crate::protocol::messages::Roll;

/// In a bounded report: whether the member may have clients of state format 1.
pub(super) const FORMAT_1: Field<bool> = Field::new("format_1");

/// How often members are asked who is connected to them.
const ROLL_CALL: Duration = Duration::from_secs(1);

/// The longest wait for an answer to that.
const ROLL_CALL_MAX: Duration = Duration::from_secs(1);

/// Of so many calls one is answered whether or not somebody came or went.
const ROLL_CALLS_WHOLE: u64 = 60;

/// Who was connected to the other members when they last answered.
#[derive(Default)]
pub struct Rolls {
    by_node: Mutex<BTreeMap<u64, Kept>>,
    formats: Mutex<BTreeMap<u64, Formats>>,
}

#[derive(Default)]
struct Formats {
    /// Whether the member answered the last roll call.
    is_current: bool,
    /// The environments in which it may have clients of state format 1.
    format_1: BTreeSet<EnvironmentKey>,
}

type Lists = BTreeMap<EnvironmentKey, ClientList>;

struct Kept {
    generation: u64,
    newest: Lists,
    /// The last one by an earlier start of the member, and when that was noticed.
    before: Option<(Lists, Duration)>,
}

impl Kept {
    fn of(lists: &Lists, environment: &EnvironmentKey) -> ClientList {
        lists.get(environment).cloned().unwrap_or_default()
    }
}

impl Rolls {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Kept>> {
        self.by_node.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn formats(&self) -> MutexGuard<'_, BTreeMap<u64, Formats>> {
        self.formats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn of(&self, node: u64, environment: &EnvironmentKey) -> Option<ClientList> {
        self.lock()
            .get(&node)
            .map(|kept| Kept::of(&kept.newest, environment))
    }

    pub(super) fn lost(&self, node: u64, environment: &EnvironmentKey, now: Duration) -> Lost {
        let kept = self.lock();
        let before = kept.get(&node).and_then(|kept| kept.before.as_ref());
        before.map_or_else(Lost::default, |(roll, noticed)| {
            let passed = now.saturating_sub(*noticed).as_millis();
            Lost {
                present: Kept::of(roll, environment),
                noticed_ms: u64::try_from(passed).unwrap_or(u64::MAX),
            }
        })
    }

    /// The greatest staleness bound that anybody may still go by who is, or was before a restart, connected to another
    /// member.
    pub(super) fn bound_ms(&self, environment: &EnvironmentKey, now: Duration) -> u64 {
        let kept = self.lock();
        let all = kept.values().flat_map(|kept| {
            let newest = Kept::of(&kept.newest, environment).bound_ms;
            let before = kept.before.iter().map(|(roll, noticed)| {
                let bound = Kept::of(roll, environment).bound_ms;
                let is_over = now.saturating_sub(*noticed) > Duration::from_millis(bound);
                if is_over { 0 } else { bound }
            });
            before.chain([newest])
        });
        all.max().unwrap_or(0)
    }

    fn generation(&self, node: u64) -> Option<u64> {
        self.lock().get(&node).map(|kept| kept.generation)
    }

    /// Forgets who is no member any more.
    fn retain(&self, members: &[MemberStatus]) {
        let is_member = |node: &u64| members.iter().any(|member| member.id == *node);
        self.lock().retain(|node, _| is_member(node));
        self.formats().retain(|node, _| is_member(node));
    }

    pub(super) fn keep(&self, node: u64, roll: Roll, now: Duration) {
        let mut by_node = self.lock();
        let before = by_node
            .remove(&node)
            .and_then(|kept| match roll.follows(kept.generation) {
                true => kept.before,
                false => Some((kept.newest, now)),
            });
        let lists = roll.environments.into_iter();
        let kept = Kept {
            generation: roll.generation,
            newest: lists.map(|(key, list)| (key, list.into())).collect(),
            before,
        };
        by_node.insert(node, kept);
    }
}

impl Tracker {
    /// See `Core::may_have_format_1_clients`.
    pub fn may_have_format_1_clients(&self, environment: &EnvironmentKey) -> bool {
        let members = self.replica.raft.status().members;
        let mut others = members
            .iter()
            .filter(|member| member.id != self.replica.node);
        let elsewhere = others.any(|member| {
            let formats = self.rolls.formats();
            let known = formats.get(&member.id).filter(|known| known.is_current);
            known.is_none_or(|known| known.format_1.contains(environment))
        });
        let receipts = self.hub.receipts();
        elsewhere
            || receipts
                .report(environment, self.replica.now())
                .may_have_format_1()
    }

    /// True also if the member does not answer.
    async fn may_have_format_1_at(
        &self,
        member: &MemberStatus,
        environment: &EnvironmentKey,
    ) -> bool {
        let mut query = super::pages::first_query(&self.replica.raft.view());
        // A member that does not state it must list all its clients.
        query.all = query.tail.is_empty();
        let now = Instant::now();
        let tally = calls::tally(&self.peers, member, environment, Version::ZERO, &query, now);
        tally.await.is_none_or(|tally| {
            let stated = tally.tail.get(&FORMAT_1);
            stated.unwrap_or_else(|| tally.said.count.may_have_format_1())
        })
    }

    /// Keeps a member's new list, and finds out where it may have clients of state format 1.
    async fn take_roll(&self, member: &MemberStatus, roll: Roll, is_large: bool) {
        let in_use = roll
            .environments
            .iter()
            .filter(|(_, list)| list.bound_ms > 0);
        let in_use = Vec::from_iter(in_use.map(|(environment, _)| environment.clone()));
        self.rolls.keep(member.id, roll, self.replica.now());
        // A list has neither polling nor unnamed clients, but a report has.
        let calls = in_use.into_iter().map(|environment| async move {
            // In a large cluster some lists are missing here anyway, so the answer would not help.
            (is_large || self.may_have_format_1_at(member, &environment).await)
                .then_some(environment)
        });
        let format_1 = join_all(calls).await.into_iter().flatten().collect();
        self.rolls.formats().entry(member.id).or_default().format_1 = format_1;
    }
}

/// Asks the members whose keeper this node is now and then who is connected to them, until the node stops.
pub async fn call_rolls(tracker: Weak<Tracker>) {
    for round in 0_u64.. {
        let due = Instant::now() + ROLL_CALL;
        {
            let Some(tracker) = tracker.upgrade() else {
                return;
            };
            tracker.note_members();
            let status = tracker.replica.raft.status();
            tracker.rolls.retain(&status.members);
            let ids = status.members.iter().map(|member| member.id).collect();
            let keeps = |node| keepers(&ids, node).any(|id| id == tracker.replica.node);
            let is_large = status.members.len() > KEEPERS + 1;
            // The list of a dead member stays when the ring changes, because its new keeper cannot get it.
            let others = status
                .members
                .iter()
                .filter(|member| keeps(member.id) || tracker.rolls.generation(member.id).is_some());
            let calls = others.map(|member| async {
                // Also what only ends with time is heard of: by which bound somebody may go.
                let known = tracker.rolls.generation(member.id);
                let known = known.filter(|_| !round.is_multiple_of(ROLL_CALLS_WHOLE));
                let deadline = Instant::now() + ROLL_CALL_MAX;
                let roll = calls::roll(&tracker.peers, &member.member, known, deadline).await;
                let is_current = roll.is_some() && keeps(member.id);
                match roll {
                    Some(_) if !keeps(member.id) => drop(tracker.rolls.lock().remove(&member.id)),
                    Some(Some(roll)) => tracker.take_roll(member, roll, is_large).await,
                    Some(None) | None => {}
                }
                let mut formats = tracker.rolls.formats();
                formats.entry(member.id).or_default().is_current = is_current;
            });
            join_all(calls).await;
        }
        tokio::time::sleep_until(due).await;
    }
}
