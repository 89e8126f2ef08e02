//! What the roster and usage need of their node.

use std::sync::Arc;
use std::time::Duration;

use pennon_cluster::clock::Clock;
use pennon_cluster::net::BoxFuture;
use pennon_cluster::offload::EVENT_THREADS;
use pennon_cluster::peer::PeerClient;
use pennon_cluster::peer::calls::Call;
use pennon_cluster::store::read_index::ReadIndex;
use pennon_raft_store::exposures::Exposures;
use pennon_raft_store::raft::{Blocking, Member, Raft};

/// The longest wait for progress of a call.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The store outside Raft in which a node keeps its roster and counts.
pub trait RecordStore: Send + Sync {
    /// `None` while it is opening, or has failed.
    fn get(&self) -> Option<Arc<Exposures>>;

    /// Waits until it has opened or failed.
    fn opened(&self) -> BoxFuture<'_, ()>;
}

pub struct NodeContext {
    pub node: u64,
    pub raft: Raft,
    pub peers: PeerClient,
    pub read_index: ReadIndex,
    pub clock: Arc<dyn Clock>,
    pub blocking: Blocking,
    pub store: Box<dyn RecordStore>,
}

impl NodeContext {
    pub fn time_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    pub(crate) fn is_voter(&self) -> bool {
        let members = self.raft.status().members;
        members
            .iter()
            .any(|member| member.id == self.node && member.vote.counts())
    }

    pub(crate) fn other_members(&self) -> Vec<Member> {
        let members = self.raft.status().members.into_iter();
        let others = members.filter(|one| one.id != self.node);
        others.map(|one| one.member).collect()
    }

    /// Runs blocking work on the store; `None` while it is unusable.
    pub async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Exposures) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let store = self.store.get()?;
        EVENT_THREADS
            .run(self.blocking, move || work(&store))
            .await
            .ok()?
    }

    /// Calls a member. `None` if it does not respond or has no data; the caller reports it as missing.
    pub(crate) async fn ask<T>(
        &self,
        to: &Member,
        call: impl Call<Response = Option<T>>,
    ) -> Option<T> {
        let call = self.peers.encode(call, self.blocking).await.ok()?;
        self.peers.ask_bulk(to, call, SILENCE_MAX).await.ok()?
    }
}
