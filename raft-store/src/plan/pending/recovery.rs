//! Suspends the open changes of a backup, which does not say whether they were cancelled later.

use super::Transition;
use crate::model::command::{Expected, Item, ObjectId, Origin, Verdict, Write};
use crate::model::values::PendingState;
use crate::plan::{DraftBatch, Refused};

const CAUSE: &str = "the cluster was recovered from a backup, which lacks any later cancellation";

impl DraftBatch {
    /// The change set that suspends everything but disables. `None` if nothing would go ahead.
    ///
    /// It is not planned like others: the suspension of one change would void the approvals of those that build on it.
    pub(crate) fn suspend_for_recovery(&self, origin: &Origin) -> Option<Item> {
        let mut writes = Vec::new();
        for (key, stored) in self.machine.unfinished() {
            let can_go_ahead = matches!(
                stored.state,
                PendingState::Active | PendingState::AwaitingApproval
            );
            if !can_go_ahead || stored.only_disables() {
                continue;
            }
            let mut transition = Transition {
                draft: self,
                origin,
                id: ObjectId::pending(key.clone()),
                change: (**stored).clone(),
            };
            transition.change.state = PendingState::Suspended;
            transition.change.suspended_by_recovery = true;
            transition.change.held = None;
            transition.record("suspended", CAUSE);
            writes.push(Write {
                object: transition.id,
                value: Some(transition.change.to_text()),
                expected: Expected::Any,
            });
        }
        if writes.is_empty() {
            return None;
        }
        Some(Item {
            origin: origin.clone(),
            verdict: Verdict::Commit {
                writes,
                compiled: Vec::new(),
                unchanged: Vec::new(),
            },
        })
    }
}

impl Transition<'_> {
    /// What it showed stays too, so its first step is refused if an edit has changed its effect meanwhile.
    pub(super) fn resume_recovered(&mut self) -> Result<(), Refused> {
        if !self.change.suspended_by_recovery {
            let why = "is not suspended by a recovery alone; resume it on its own";
            return Err(self.blocked(why.into()));
        }
        self.check_resumable()?;
        self.change.suspended_by_recovery = false;
        self.restart_canary();
        self.note_gates();
        self.proceed();
        self.record_with_reason("resumed");
        Ok(())
    }
}
