//! What a follower measures of itself, to judge its leader fairly (I16).

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{ELECTION_DEADLINE, Raft, Rpc};
use crate::consensus::rpc::wire::VoteRequest;
use crate::consensus::types::log_id;

/// Two counts that stand still while a follower waits for its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activity {
    /// The requests with entries, and the pieces of a snapshot, which it needs from any leader.
    pub stored: u64,
    /// The pieces of entries that are still on their way.
    pub pieces: u64,
}

/// The entries of this term's leader wait until then.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    term: u64,
    until: Instant,
}

/// A leader that a majority has found useless, and until when it gets no pre-vote from this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deposed {
    leader: u64,
    until: Instant,
}

impl Raft {
    /// Keeps a useless leader from coming back while its successor waits for a voter's slow disk. Its log is the longest.
    pub fn refuse_pre_votes_of(&self, leader: u64) {
        let until = Instant::now() + ELECTION_DEADLINE;
        self.deposed.send_replace(Some(Deposed { leader, until }));
    }

    /// Refuses a pre-vote that Raft would grant, if the election would do harm.
    pub(super) fn check_pre_vote(&self, request: &VoteRequest) -> Result<(), String> {
        let candidate = request.vote.leader_id.voted_for;
        if let Some(deposed) = *self.deposed.borrow()
            && deposed.leader == candidate
            && Instant::now() < deposed.until
        {
            return Err("a majority has just replaced this candidate as the leader".into());
        }
        // It would wait behind that vote and be granted with it, so the candidate would give up the term that it is winning.
        if self.campaigns.is_storing_vote() {
            return Err("this node is still storing its vote".into());
        }
        // A candidate with a longer log refuses this node, so it must not be refused too.
        let is_ahead = request.last_log_id.as_ref().map(log_id) > self.last_log();
        if !is_ahead && self.campaigns.goes_before(candidate) {
            return Err("this node is asking for a pre-vote too, and has the lower id".into());
        }
        Ok(())
    }

    /// Delays the entries from the leader of a term, as a slow link would, so that this log stands still for an election.
    pub fn hold_entries(&self, term: u64, length: Duration) {
        let until = Instant::now() + length;
        self.hold.send_replace(Some(Hold { term, until }));
    }

    pub(super) async fn wait_for_hold(&self, term: u64) {
        loop {
            let hold = *self.hold.borrow();
            match hold {
                // It may have been extended meanwhile.
                Some(hold) if hold.term == term && Instant::now() < hold.until => {
                    sleep_until(hold.until).await;
                }
                _ => return,
            }
        }
    }

    /// Notes that a peer's request has arrived.
    pub fn note_peer_call(&self) {
        self.campaigns.on_peer_call();
    }

    /// Notes that a piece of a large request has arrived.
    pub fn note_piece(&self, of: Rpc) {
        let count = match of {
            Rpc::Snapshot => &self.replications,
            _ => &self.pieces,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// `None` while this node has something to sync or apply.
    pub fn activity(&self) -> Option<Activity> {
        let applied = self.views.borrow().applied();
        if self.log.unfinished_write().is_some() || self.log.state().committed > applied {
            return None;
        }
        Some(Activity {
            stored: self.replications.load(Ordering::Relaxed),
            pieces: self.pieces.load(Ordering::Relaxed),
        })
    }

    /// How long an election may take on disks like this node's, by its latest vote. Zero once that election has succeeded.
    pub fn disk_allowance(&self) -> Duration {
        self.campaigns.pause()
    }

    /// When another node last took the leadership from this one.
    pub fn replaced_at(&self) -> Option<Instant> {
        *self.campaigns.replaced_at()
    }

    /// The term of this node's vote. Unlike the status, it changes before the vote is synced.
    pub fn voted_term(&self) -> Option<u64> {
        Some(self.log.state().vote?.term)
    }

    /// Plants a bug in a debug build: campaigns ignore the speed of the disk.
    pub fn plant_hasty_elections(&self) {
        self.campaigns.plant_haste();
    }
}
