//! Serves the variant of a rollout on its canary hosts, withdraws it, and holds steps while processes end.

use pennon_evaluator::document::{Document, Policy};

use super::steps::{explained, new_experiment};
use super::{Decision, Transition, invalid};
use crate::model::values::{Canary, CanaryAction, PendingChange, PendingState};
use crate::plan::approvals::Approved;
use crate::plan::next_step::overlay_write;

impl Transition<'_> {
    pub(super) fn move_canary(mut self, action: CanaryAction) -> Decision {
        let is_allowed = match action {
            CanaryAction::Watch(_) => true,
            CanaryAction::Withdraw(_) => self.change.is_at_canary(),
            CanaryAction::Serve { .. } | CanaryAction::Cover { .. }
                if !self.change.is_at_canary() =>
            {
                false
            }
            _ => self.change.state == PendingState::Active,
        };
        if is_allowed
            && matches!(
                action,
                CanaryAction::Serve { .. } | CanaryAction::Cover { .. }
            )
        {
            if self.draft.machine.awaits_upgrade(&self.change) {
                return self.await_upgrade();
            }
            self.check_permission(&[]);
            if self.change.state != PendingState::Active {
                return self.save();
            }
        }
        let (earlier, now_ms) = (self.change.clone(), self.draft.time_ms);
        let (true, Some(ramp), Some(canary)) =
            (is_allowed, &earlier.rollout, &mut self.change.canary)
        else {
            return Err(self.blocked("has no canary that allows this now".into()));
        };
        let due_ms = canary.due_after_wait(earlier.due_ms, earlier.step_ms(), now_ms);
        let count = if ramp.canary_each {
            Canary::SERVICES_MAX
        } else {
            ramp.canary.unwrap_or(0)
        };
        canary.take(&action, count, now_ms).map_err(invalid)?;
        match action {
            CanaryAction::Watch(_) => {}
            CanaryAction::Wait(why) => self.hold(why),
            CanaryAction::Suspend(why) => self.suspend(why),
            CanaryAction::Proceed(why) => {
                self.change.held = None;
                self.change.due_ms = due_ms;
                let event = if earlier.is_at_canary() {
                    "confirmed"
                } else {
                    "recovered"
                };
                self.record(event, why);
            }
            CanaryAction::Serve { hosts, .. } | CanaryAction::Cover { hosts, .. } => {
                self.record("served", hosts.join(", "));
                self.change.held = None;
                return self.serve_hosts(earlier);
            }
            CanaryAction::Withdraw(why) => {
                self.record("withdrawn", why.as_str());
                if self.change.state == PendingState::Active {
                    self.hold(format!("the variant is withdrawn: {why}"));
                }
                return self.serve_hosts(earlier);
            }
        }
        self.save()
    }

    /// The rollout's approval covers this, and a withdrawal needs none.
    fn serve_hosts(mut self, earlier: PendingChange) -> Decision {
        let (Some(object), Some(course)) = (earlier.objects().next(), self.change.course()) else {
            return self.save();
        };
        let machine = &self.draft.machine;
        let mut writes = Vec::new();
        if machine.has_step_in(&object) {
            // Only a withdrawal gets here, which must not wait for the upgrade.
            let served = machine.served_policy(&object);
            let policy = served.and_then(|text| Policy::parse(&text).ok());
            let mut policy = policy.ok_or_else(|| self.blocked("has no policy".into()))?;
            course.remove_canary_rule(&mut policy);
            writes.extend(self.put_if_changed(&object, &policy));
        } else {
            let overlay = Some(course.overlay(0, None));
            writes.extend(overlay_write(machine, &object, self.id.key(), overlay));
        }
        let experiment = course
            .canary_experiment
            .and_then(|_| new_experiment(self.id.key(), &self.change, true));
        writes.extend(experiment.filter(|write| machine.object(&write.object).is_none()));
        self.decide(writes, Approved::Everywhere, false)
            .or_else(|refused| {
                self.change = earlier.clone();
                self.suspend(format!(
                    "its step cannot be written: {}",
                    explained(refused.refusal)
                ));
                self.save()
            })
    }
}
