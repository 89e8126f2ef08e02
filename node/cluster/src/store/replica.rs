//! Read access to this node's copy of the replicated state.

use std::sync::Arc;
use std::time::Duration;

use pennon_evaluator::{Environment, EnvironmentKey, Version};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::raft::Raft;

use super::read_index::{ReadError, ReadIndex};
use crate::clock::Clock;

/// This node's Raft handle, with what is needed to tell how fresh its state is. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    pub node: u64,
    pub raft: Raft,
    pub read_index: ReadIndex,
    pub clock: Arc<dyn Clock>,
}

impl Replica {
    /// The node's monotonic clock.
    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// How far this node may lag behind the cluster at most: `None` before the first proof (I5).
    pub fn staleness(&self) -> Option<Duration> {
        self.read_index
            .fresh_at()
            .map(|at| self.clock.monotonic().saturating_sub(at))
    }

    /// A view at this version or a later one, at most after `within`.
    pub async fn at_least(
        &self,
        version: Version,
        within: Duration,
    ) -> Result<MachineView, ReadError> {
        self.read_index.at_least(version, within).await
    }
}

/// The environment's settings in a view; `None` when it does not exist.
pub fn environment(view: &MachineView, key: &EnvironmentKey) -> Option<Environment> {
    let object = view.object(&ObjectId::environment_object(key.shared()))?;
    Some(Environment::parse(key, &object.value).unwrap_or_default())
}
