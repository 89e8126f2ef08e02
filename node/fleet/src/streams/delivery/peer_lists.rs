//! The client lists of other members, kept to name the clients of one that dies or restarts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::raft::MemberStatus;
use tokio::time::Instant;

use super::tally::keepers;
use super::{Lost, Tracker};
use crate::protocol::calls;
use crate::protocol::clients::ClientList;
use crate::protocol::messages::ClientLists;

/// How often members are asked who is connected to them.
const COPY_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for an answer to that.
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// Of so many calls one is answered whether or not somebody came or went.
const FULL_COPY_EVERY: u64 = 60;

/// Who was connected to the other members when they last answered.
#[derive(Default)]
pub struct PeerClientLists {
    by_node: Mutex<BTreeMap<u64, Kept>>,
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

impl PeerClientLists {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Kept>> {
        self.by_node.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn of(&self, node: u64, environment: &EnvironmentKey) -> Option<ClientList> {
        self.lock()
            .get(&node)
            .map(|kept| Kept::of(&kept.newest, environment))
    }

    pub(super) fn lost(&self, node: u64, environment: &EnvironmentKey, now: Duration) -> Lost {
        let kept = self.lock();
        let before = kept.get(&node).and_then(|kept| kept.before.as_ref());
        before.map_or_else(Lost::default, |(client_lists, noticed)| {
            let passed = now.saturating_sub(*noticed).as_millis();
            Lost {
                present: Kept::of(client_lists, environment),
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
            let before = kept.before.iter().map(|(client_lists, noticed)| {
                let bound = Kept::of(client_lists, environment).bound_ms;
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
    }

    pub(super) fn keep(&self, node: u64, client_lists: ClientLists, now: Duration) {
        let mut by_node = self.lock();
        let before =
            by_node
                .remove(&node)
                .and_then(|kept| match client_lists.follows(kept.generation) {
                    true => kept.before,
                    false => Some((kept.newest, now)),
                });
        let lists = client_lists.environments.into_iter();
        let kept = Kept {
            generation: client_lists.generation,
            newest: lists.map(|(key, list)| (key, list.into())).collect(),
            before,
        };
        by_node.insert(node, kept);
    }
}

/// Asks the members whose keeper this node is now and then who is connected to them, until the node stops.
pub async fn copy_client_lists(tracker: Weak<Tracker>) {
    for round in 0_u64.. {
        let due = Instant::now() + COPY_INTERVAL;
        {
            let Some(tracker) = tracker.upgrade() else {
                return;
            };
            tracker.note_members();
            let status = tracker.replica.raft.status();
            tracker.peer_lists.retain(&status.members);
            let ids = status.members.iter().map(|member| member.id).collect();
            let keeps = |node| keepers(&ids, node).any(|id| id == tracker.replica.node);
            // The list of a dead member stays when the ring changes, because its new keeper cannot get it.
            let others = status.members.iter().filter(|member| {
                keeps(member.id) || tracker.peer_lists.generation(member.id).is_some()
            });
            let calls = others.map(|member| async {
                // Also what only ends with time is heard of: by which bound somebody may go.
                let known = tracker.peer_lists.generation(member.id);
                let known = known.filter(|_| !round.is_multiple_of(FULL_COPY_EVERY));
                let deadline = Instant::now() + COPY_TIMEOUT;
                let client_lists =
                    calls::client_lists(&tracker.peers, &member.member, known, deadline).await;
                match client_lists {
                    Some(_) if !keeps(member.id) => {
                        drop(tracker.peer_lists.lock().remove(&member.id))
                    }
                    Some(Some(client_lists)) => {
                        tracker
                            .peer_lists
                            .keep(member.id, client_lists, tracker.replica.now())
                    }
                    Some(None) | None => {}
                }
            });
            join_all(calls).await;
        }
        tokio::time::sleep_until(due).await;
    }
}
