//! The released API of streams.

use std::sync::Arc;

use pennon_cluster::clock::Clock;
use pennon_cluster::store::read_index::Confirm;
use pennon_fleet::streams::hub;
pub use pennon_fleet::streams::hub::{
    Cursor, Encoding, Scope, Shown, Step, Streaming, Subscription, receipts,
};
use pennon_raft_store::raft::Raft;
use tokio_util::sync::CancellationToken;

/// The streams of a node.
// A wrapper, because the released `Hub::open` takes a `Core`, which the fleet's crate cannot name.
pub struct Hub(pub(crate) Arc<hub::Hub>);

impl Hub {
    /// Starts without streams; `first` says that this node never served any before.
    pub fn start(
        _raft: Raft,
        confirm: Confirm,
        clock: Arc<dyn Clock>,
        first: bool,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self(hub::Hub::over(confirm, clock, first, stop)))
    }

    /// The number of open streams.
    pub fn streams(&self) -> u64 {
        self.0.streams()
    }

    /// The receipts of this node's clients.
    pub fn receipts(&self) -> &Arc<receipts::Receipts> {
        self.0.receipts()
    }
}
