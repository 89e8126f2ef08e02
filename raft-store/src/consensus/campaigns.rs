//! When this node may start an election by itself (I16).
//!
//! Every such campaign begins with a pre-vote, so the network holds it back by not asking for one. A leadership transfer
//! and a [succession](super::raft::Raft::succeed) skip the pre-vote, and are never held back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::storage::vote::Vote;

/// A pause lasts this many times as long as the vote that caused it.
const PAUSE_FACTOR: u32 = 3;

/// The longest pause, so that one very slow vote does not keep a node out for minutes.
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// A pre-vote that has had no answer for longer is not crossing another, but lost.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

/// Leaves the election of a term time to finish.
#[derive(Clone, Copy, Debug)]
struct Pause {
    term: u64,
    since: Instant,
    length: Duration,
}

#[derive(Debug)]
pub(crate) struct Campaigns {
    node: u64,
    pause: Mutex<Option<Pause>>,
    /// When this node asked each peer for the pre-vote that it still awaits.
    asked: Mutex<BTreeMap<u64, Instant>>,
    is_storing_vote: AtomicBool,
    /// This node was replaced as the leader, and no peer has called it since.
    awaits_call: AtomicBool,
    /// When it was last replaced as the leader.
    replaced_at: Mutex<Option<Instant>>,
    /// A planted bug: neither candidates nor voters wait for a slow disk.
    is_hasty: AtomicBool,
}

impl Campaigns {
    pub(crate) fn new(node: u64) -> Self {
        Self {
            node,
            pause: Mutex::default(),
            asked: Mutex::default(),
            is_storing_vote: AtomicBool::new(false),
            awaits_call: AtomicBool::new(false),
            replaced_at: Mutex::default(),
            is_hasty: AtomicBool::new(false),
        }
    }

    pub(crate) fn on_vote_write_began(&self) {
        self.is_storing_vote.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_storing_vote(&self) -> bool {
        self.is_storing_vote.load(Ordering::Relaxed) && !self.is_hasty()
    }

    /// Notes that a vote, whose write started at `began`, is durable.
    pub(crate) fn on_vote_stored(&self, term: u64, began: Instant) {
        self.is_storing_vote.store(false, Ordering::Relaxed);
        if self.is_hasty() {
            return;
        }
        // An election stores the candidate's vote, the voter's, and the first entry. A node that campaigns before all
        // are stored starts it over. The peers' disks are taken to be as slow as this one; if they are faster, they do
        // not pause, and elect one of themselves.
        let since = Instant::now();
        let length = PAUSE_MAX.min((since - began) * PAUSE_FACTOR);
        *self.pause.lock().unwrap_or_else(PoisonError::into_inner) = Some(Pause {
            term,
            since,
            length,
        });
    }

    /// Notes that an entry is durable. The election of its term is then over.
    pub(crate) fn on_entry_stored(&self, term: u64) {
        let mut pause = self.pause.lock().unwrap_or_else(PoisonError::into_inner);
        pause.take_if(|pause| pause.term <= term);
    }

    /// The whole length of the current pause, or zero if there is none.
    pub(crate) fn pause(&self) -> Duration {
        match *self.pause.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(pause) if pause.since.elapsed() < pause.length => pause.length,
            _ => Duration::ZERO,
        }
    }

    /// Notes that the stored vote is about to change.
    pub(crate) fn on_vote(&self, stored: Option<Vote>, next: Vote) {
        let is_own = |vote: Vote| vote.voted_for == Some(self.node);
        let has_led = stored.is_some_and(|vote| vote.committed && is_own(vote));
        // A leader that was replaced because nobody can call it hears nothing of its successor either. It has
        // the longest log, so it would win the next election, and be as useless as before.
        if has_led && !is_own(next) {
            self.awaits_call.store(true, Ordering::Relaxed);
            *self.replaced_at() = Some(Instant::now());
        }
    }

    pub(crate) fn replaced_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.replaced_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn asked(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn on_pre_vote_asked(&self, peer: u64) {
        self.asked().insert(peer, Instant::now());
    }

    pub(crate) fn on_pre_vote_ended(&self, peer: u64) {
        self.asked().remove(&peer);
    }

    /// Whether this node goes before a peer whose pre-vote has crossed its own.
    ///
    /// If each granted the other's, both would stand and split the vote. Between distant voters that is the usual case.
    pub(crate) fn goes_before(&self, peer: u64) -> bool {
        let asked_at = self.asked().get(&peer).copied();
        self.node < peer && asked_at.is_some_and(|at| at.elapsed() < ROUND_TRIP_MAX)
    }

    pub(crate) fn on_peer_call(&self) {
        self.awaits_call.store(false, Ordering::Relaxed);
    }

    pub(crate) fn may_campaign(&self) -> bool {
        self.pause().is_zero() && !self.awaits_call.load(Ordering::Relaxed)
    }

    pub(crate) fn plant_haste(&self) {
        self.is_hasty.store(true, Ordering::Relaxed);
    }

    fn is_hasty(&self) -> bool {
        cfg!(debug_assertions) && self.is_hasty.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn store_vote(campaigns: &Campaigns, takes: Duration) {
        let began = Instant::now();
        advance(takes).await;
        campaigns.on_vote_stored(5, began);
    }

    fn vote(term: u64, node: u64, committed: bool) -> Vote {
        Vote {
            term,
            voted_for: Some(node),
            committed,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_very_slow_vote_pauses_campaigns_for_twenty_seconds() {
        let campaigns = Campaigns::new(1);
        store_vote(&campaigns, 300 * SECOND).await;
        advance(19 * SECOND).await;
        assert!(!campaigns.may_campaign());
        advance(SECOND).await;
        assert!(campaigns.may_campaign());
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_of_its_term_ends_the_pause() {
        let campaigns = Campaigns::new(1);
        store_vote(&campaigns, 2 * SECOND).await;
        campaigns.on_entry_stored(4);
        assert_eq!(campaigns.pause(), 6 * SECOND);
        campaigns.on_entry_stored(5);
        assert!(campaigns.may_campaign());
    }

    #[test]
    fn a_replaced_leader_campaigns_only_after_a_peer_has_called_it() {
        let campaigns = Campaigns::new(1);
        campaigns.on_vote(Some(vote(4, 1, true)), vote(5, 2, false));
        assert!(!campaigns.may_campaign());
        campaigns.on_peer_call();
        assert!(campaigns.may_campaign());
    }

    #[test]
    fn a_follower_or_a_restarted_leader_needs_no_call() {
        for (stored, next) in [
            (vote(4, 2, true), vote(5, 3, false)),
            (vote(4, 1, false), vote(5, 3, false)),
            (vote(4, 1, true), vote(4, 1, false)),
        ] {
            let campaigns = Campaigns::new(1);
            campaigns.on_vote(Some(stored), next);
            assert!(campaigns.may_campaign(), "{stored:?} to {next:?}");
        }
    }
}
