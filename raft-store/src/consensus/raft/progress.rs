//! What a follower measures of itself, to judge its leader fairly (I16).

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Raft;

impl Raft {
    /// Notes that a peer's request has arrived.
    pub fn note_peer_call(&self) {
        self.campaigns.on_peer_call();
    }

    /// Notes that entries, or a piece of entries or of a snapshot, have arrived.
    pub fn note_replication(&self) {
        self.replications.fetch_add(1, Ordering::Relaxed);
    }

    /// `None` while this node has something to sync or apply. Otherwise a number that changes when more arrives.
    pub fn idle_mark(&self) -> Option<u64> {
        let applied = self.views.borrow().applied();
        if self.log.unfinished_write().is_some() || self.log.state().committed > applied {
            return None;
        }
        Some(self.replications.load(Ordering::Relaxed))
    }

    /// How long consensus may take on disks like this node's, by its latest write. Zero if that was not recent.
    pub fn disk_allowance(&self) -> Duration {
        self.campaigns.pause()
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
