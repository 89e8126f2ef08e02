//! Decides whether the response to a write gets the header `Pennon-Final`.
//!
//! A client may send one write to several nodes at once, under one idempotency key. The header tells it that the
//! other responses can add nothing, so that it need not wait for a node that hangs.

use std::time::Duration;

use pennon_editing::warnings::survive_a_repeated_disable;
use pennon_raft_store::command::{Outcome, RequestId};
use pennon_raft_store::deduplication::Known;
use pennon_raft_store::machine::MachineView;
use pennon_raft_store::plan::{Operation, Request};

use crate::core::Core;

/// How long a refusal waits for this node to apply the entry that stores it.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(500);

/// What is known of a write before the leader gets it.
pub(super) struct Finality {
    id: Option<RequestId>,
    /// Whether this node had already applied another attempt of the write.
    is_repeat: bool,
    only_disables: bool,
}

impl Finality {
    /// Call after everything that reads the state before the write for its warnings.
    pub(super) fn before(core: &Core, request: &Request) -> Self {
        let id = request.origin.request.clone();
        let mut changes = request.changes();
        Self {
            is_repeat: id.as_ref().is_some_and(|id| remembers(&core.view(), id)),
            only_disables: request.is_kill_switch()
                && changes.all(|write| write.operation == Operation::Enable(false)),
            id,
        }
    }

    pub(super) async fn is_final(&self, core: &Core, outcome: &Outcome) -> bool {
        let Some(id) = &self.id else {
            return false;
        };
        match outcome {
            // Warnings compare the write with the state before it. Whichever attempt reached the log first, every
            // node that still had that state computes them all.
            Outcome::Written { .. } if !self.is_repeat => true,
            Outcome::Written { results, .. } => {
                self.only_disables && survive_a_repeated_disable(results)
            }
            // The log does not store every refusal, and then another attempt can still succeed. (I9)
            Outcome::Refused { version, .. } => core
                .at_least(*version, APPLY_WAIT_MAX)
                .await
                .is_ok_and(|view| remembers(&view, id)),
        }
    }
}

fn remembers(view: &MachineView, id: &RequestId) -> bool {
    !matches!(view.window().look_up(id), Known::New)
}
