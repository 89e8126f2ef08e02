//! Advances a rollout by hand, or ends it at its current percentage.
//!
//! Each is a pending change of its own, which takes that step. So it gets the usual approval and review, and
//! rejecting it leaves the rollout alone.

use std::sync::Arc;

use super::Transition;
use crate::machine::Machine;
use crate::model::command::{ObjectId, Refusal};
use crate::model::values::{PendingChange, PendingState, Shortcut};
use crate::plan::forecast::Forecast;

/// The rollout of a policy, if it has started. A suspended one can be ended, but not advanced.
fn running<'a>(
    machine: &'a Machine,
    policy: &'a ObjectId,
    keeps: bool,
) -> Option<(&'a Arc<str>, &'a Arc<PendingChange>)> {
    machine.pending_on(policy).find(|(_, change)| {
        let is_running = matches!(change.state, PendingState::Active | PendingState::Paused);
        (is_running || keeps && change.state == PendingState::Suspended)
            && change.started_rollout().is_some()
    })
}

impl Transition<'_> {
    /// Completes a new shortcut with its rollout and its policy.
    pub(super) fn prepare_shortcut(&mut self, policy: &ObjectId) -> Result<(), Refusal> {
        let Some(shortcut) = &mut self.change.shortcut else {
            return Ok(());
        };
        let machine = &self.draft.machine;
        let refused = || {
            let why =
                format!("the {policy} has no running or paused rollout; start or resume one first");
            Refusal::WrongState(policy.clone(), why)
        };
        let (key, rollout) = running(machine, policy, shortcut.keeps).ok_or_else(refused)?;
        shortcut.rollout = key.to_string();
        shortcut.step = rollout.step;
        let forecast = Forecast {
            machine,
            object: policy,
        };
        if machine.has_step_in(policy) {
            let why = format!(
                "rollout {key} waits for the upgrade to finish; until then it can only be paused or cancelled"
            );
            return Err(Refusal::WrongState(policy.clone(), why));
        }
        let after = forecast.after(&self.change, &forecast.stored());
        self.change.writes[0].value = after.ok_or_else(refused)?;
        Ok(())
    }

    /// Makes a shortcut lapse if its rollout is no longer where it was.
    pub(in crate::plan) fn check_shortcut(&mut self, machine: &Machine) {
        let (Some(shortcut), Some(policy)) = (&self.change.shortcut, self.change.objects().next())
        else {
            return;
        };
        let is_same = running(machine, &policy, shortcut.keeps).is_some_and(|(key, rollout)| {
            **key == shortcut.rollout && rollout.step == shortcut.step
        });
        if !is_same {
            self.lapse(format!(
                "rollout {} has moved on or stopped",
                shortcut.rollout
            ));
        }
    }

    /// Records in a rollout that a shortcut was applied.
    pub(in crate::plan) fn take_shortcut(&mut self, shortcut: &Shortcut) {
        let was = self.change.state;
        if !shortcut.keeps {
            if self.change.is_at_canary()
                && let Some(canary) = &mut self.change.canary
            {
                canary.tested.iter_mut().for_each(Vec::clear);
            }
            self.advance(Vec::new());
            if self.change.state.is_open() {
                self.change.state = was;
            }
            return;
        }
        self.change.state = PendingState::Applied;
        self.change.held = None;
        self.change.blind = None;
        self.record("applied", "ended at its current percentage");
    }
}
