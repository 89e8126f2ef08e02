//! Takes a rollout back, and moves the step of an earlier release's rollout out of its policy.

use pennon_evaluator::document::{Document, Policy, is_enabled};

use super::steps::explained;
use super::{Decision, Transition, put};
use crate::legacy::pending::has_unknown_suspension;
use crate::model::command::{Expected, ObjectId, Refusal};
use crate::model::request::{Operation, RequestedWrite};
use crate::model::values::{PendingChange, PendingState};
use crate::plan::approvals::{Approved, parsed};
use crate::plan::next_step::overlay_write;
use crate::plan::{Refused, flag_of};

impl Transition<'_> {
    /// Saves it as ended, and deletes its overlay. That needs no approval. `open` is the change before its end.
    pub(super) fn take_back(&mut self, open: PendingChange) -> Decision {
        self.change.held = None;
        self.change.blind = None;
        let is_running = open.state.is_open() && open.started_rollout().is_some();
        let Some(object) = open.objects().next().filter(|_| is_running) else {
            return self.save();
        };
        let machine = &self.draft.machine;
        let written = parsed(machine.stored_policy(&object).as_deref());
        let mut writes = Vec::new();
        if let (Ok(mut policy), Ok(flag)) = (Policy::from_json(&written), flag_of(machine, &object))
        {
            let is_suspended = open.state == PendingState::Suspended && !open.suspended_by_recovery;
            if !has_unknown_suspension(is_suspended, open.writes[0].shown.is_some()) {
                open.end_launch(&mut policy, &flag);
            }
            writes.extend(self.put_if_changed(&object, &policy));
        }
        writes.extend(overlay_write(machine, &object, self.id.key(), None));
        match self.decide(writes, Approved::Everywhere, true) {
            Err(refused) if is_invalid(&refused.refusal) => {
                self.change = open;
                self.disable_instead(object, refused)
            }
            decided => decided,
        }
    }

    /// Every write has checked the policy without its overlay, so this is the last resort after a bug.
    ///
    /// The rollout stays open, so that it is reported as stuck, and its guards try again.
    fn disable_instead(&mut self, policy: ObjectId, refused: Refused) -> Decision {
        let stored = self.draft.machine.object(&policy);
        let is_off = stored.and_then(|found| is_enabled(&found.value)) == Some(false);
        if is_off && self.change.state == PendingState::Suspended {
            return Err(refused);
        }
        self.change.was_disabled = true;
        self.suspend(format!(
            "its rollback was refused, so the flag was disabled; repair the {policy}, \
             and cancel the rollout: {}",
            explained(refused.refusal)
        ));
        let disable = RequestedWrite::new(policy, Operation::Enable(false), Expected::Any);
        self.decide(vec![disable], Approved::Everywhere, true)
    }

    /// Stores the policy and the overlay that readers have derived so far. No subject moves.
    pub(super) fn split(mut self) -> Decision {
        let machine = &self.draft.machine;
        let object = self.change.objects().next();
        let Some(object) = object.filter(|policy| machine.has_step_in(policy)) else {
            return Err(self.blocked("has no step in its policy".into()));
        };
        let stored = machine.stored_policy(&object);
        let policy = stored.and_then(|text| Policy::parse(&text).ok());
        let Some((policy, overlay)) = policy.zip(machine.overlay(&object)) else {
            return Err(self.blocked("has no policy".into()));
        };
        let mut writes = Vec::from_iter(self.put_if_changed(&object, &policy));
        writes.extend(overlay_write(
            machine,
            &object,
            self.id.key(),
            Some(overlay),
        ));
        self.change.overlaid_since = Some(self.draft.version.get());
        if self.change.is_held_for_upgrade() {
            self.change.held = None;
        }
        // The previous release did not wait for the range of a query.
        let began_ms = self.change.latest("step").map_or(0, |step| step.at_ms);
        self.change.due_ms = self.change.due_ms.max(began_ms + self.change.step_ms());
        self.decide(writes, Approved::Everywhere, false)
    }

    pub(super) fn put_if_changed(
        &self,
        object: &ObjectId,
        policy: &Policy,
    ) -> Option<RequestedWrite> {
        let written = parsed(self.draft.machine.object(object).map(|found| &*found.value));
        if Policy::from_json(&written).is_ok_and(|stored| stored == *policy) {
            return None;
        }
        Some(put(object.clone(), &policy.to_json_like(&written)))
    }
}

fn is_invalid(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Invalid { .. } | Refusal::InUse { .. })
}
