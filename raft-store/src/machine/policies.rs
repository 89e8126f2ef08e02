//! The two forms of a policy: the stored one that people wrote, and the served one with the step of its rollout.
//!
//! Whatever edits, copies or merges a policy reads the first. Whatever says what subjects get reads the second.

use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy};

use super::Machine;
use crate::model::command::{Kind, ObjectId};
use crate::model::level::{FEATURE_LEVEL, Planted};
use crate::model::values::{Overlay, PartialKillSwitches, PendingChange, StoredValue};

impl Machine {
    /// The open rollout of a policy that has taken a step, with its key.
    pub fn running_rollout<'a>(
        &'a self,
        policy: &'a ObjectId,
    ) -> Option<(&'a Arc<str>, &'a Arc<PendingChange>)> {
        let mut open = self.pending_on(policy);
        open.find(|(_, change)| change.started_rollout().is_some())
    }

    /// The text of a policy as people wrote it, which is what a rollback serves.
    pub fn stored_policy(&self, policy: &ObjectId) -> Option<Arc<str>> {
        match self.split_in_memory(policy) {
            Some((text, _)) => Some(text),
            None => Some(self.object(policy)?.value.clone()),
        }
    }

    /// The text of a policy as it is served.
    pub fn served_policy(&self, policy: &ObjectId) -> Option<Arc<str>> {
        let text = &self.object(policy)?.value;
        let overlay = self.object(&policy.sibling(Kind::Overlay));
        let Some(overlay) = overlay else {
            return Some(text.clone());
        };
        if self.features.has(Planted::ReadsStoredPolicy) {
            return Some(text.clone());
        }
        let served = Overlay::served_text(text, &overlay.value);
        debug_assert!(served.is_ok(), "the planner compiles both together");
        served.ok().map(Into::into)
    }

    /// The step that is laid over [`Self::stored_policy`].
    pub fn overlay(&self, policy: &ObjectId) -> Option<Overlay> {
        match self.object(&policy.sibling(Kind::Overlay)) {
            // Only the planner writes it, so it can be read.
            Some(found) => Overlay::parse(&found.value).ok(),
            None => self.split_in_memory(policy).map(|(_, overlay)| overlay),
        }
    }

    /// For whom a policy is off. Neither form of the policy has these, so whatever says what subjects get adds them.
    pub fn partial_kill_switches(&self, policy: &ObjectId) -> PartialKillSwitches {
        let Some(found) = self.object(&policy.sibling(Kind::PartialKillSwitch)) else {
            return PartialKillSwitches::default();
        };
        // The planner has checked it, and a value that it is about to refuse counts as none.
        serde_json::from_str(&found.value).unwrap_or_default()
    }

    /// Whether the previous release has left the step of a running rollout in this policy.
    pub fn has_step_in(&self, policy: &ObjectId) -> bool {
        let running = self.running_rollout(policy);
        running.is_some_and(|(_, change)| change.overlaid_since.is_none())
    }

    /// Whether the next step of a change needs an overlay that the cluster cannot store yet.
    pub fn awaits_upgrade(&self, change: &PendingChange) -> bool {
        if change.rollout.is_some() && self.level < FEATURE_LEVEL {
            return true;
        }
        !change.only_disables() && change.objects().any(|object| self.has_step_in(&object))
    }

    fn split_in_memory(&self, object: &ObjectId) -> Option<(Arc<str>, Overlay)> {
        let (key, change) = self.running_rollout(object)?;
        if change.overlaid_since.is_some() {
            return None;
        }
        let flag = Flag::parse_stored(&self.object(&object.sibling(Kind::Flag))?.value).ok()?;
        let written = self.object(object)?.value.parse().ok()?;
        let mut policy = Policy::from_stored(&written).ok()?;
        let course = change.course()?;
        let index = course.take_step_out(&mut policy, &flag);
        let mut overlay = course.overlay(change.step - 1, index);
        overlay.rollout = key.to_string();
        Some((policy.to_json_like(&written).to_string().into(), overlay))
    }
}
