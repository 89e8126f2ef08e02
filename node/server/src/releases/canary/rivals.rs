//! The other canaries of an environment. An exit does not say which variant caused it, so no two share a host. Pure.

use std::sync::Arc;

use pennon_raft_store::command::{Expected, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Operation, RequestedWrite};
use pennon_raft_store::values::PendingChange;

/// Another rollout at its canary step.
#[derive(Clone, Debug, Default)]
pub(super) struct Rival {
    pub(super) key: Arc<str>,
    /// The hosts that it holds now.
    pub(super) claimed: Vec<String>,
    /// The hosts of all its attempts. Their exits and silences may be its doing.
    pub(super) exposed: Vec<String>,
    /// Whether it was requested first.
    pub(super) is_earlier: bool,
}

fn others<'a>(
    view: &'a Machine,
    change: &'a PendingChange,
) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<PendingChange>)> {
    view.unfinished().filter(|(_, other)| {
        other.state.is_open()
            && other.is_at_canary()
            && other.created() != change.created()
            && other
                .objects()
                .zip(change.objects())
                .all(|(a, b)| a.environment() == b.environment())
    })
}

pub(super) fn find(view: &Machine, change: &PendingChange, now_ms: u64) -> Vec<Rival> {
    let rivals = others(view, change).filter_map(|(key, other)| {
        Some(Rival {
            key: key.clone(),
            claimed: other.claimed_hosts(now_ms).into(),
            exposed: other.canary.as_ref()?.exposed.clone(),
            is_earlier: other.created() < change.created(),
        })
    });
    rivals.collect()
}

/// Makes a choice of hosts fail if a rival has changed since `view`.
///
/// The judges run concurrently. Two could take the same host, or different ones that leave a service none to spare.
pub(super) fn preconditions(view: &Machine, change: &PendingChange) -> Vec<RequestedWrite> {
    let writes = others(view, change).filter_map(|(key, _)| {
        let object = ObjectId::pending(key.clone());
        let expected = Expected::At(view.object(&object)?.version);
        Some(RequestedWrite::new(object, Operation::Rely, expected))
    });
    writes.collect()
}
