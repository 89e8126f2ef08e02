//! The next step of a rollout, whether the leader takes it or a person does. Pure.

use pennon_evaluator::document::{Document, Policy, Serve};
use serde_json::{Value, json};

use super::forecast::Forecast;
use super::overlays::beside;
use super::{flag_of, rule_shares};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId};
use crate::model::course::{self, Course};
use crate::model::merge::find_rule;
use crate::model::request::{Operation, RequestedWrite};
use crate::model::values::{Overlay, PendingChange, Ramp};

/// A policy after a step.
pub(super) struct NextStep {
    pub(super) stored: Policy,
    pub(super) served: Policy,
    /// `None` once the rollout has ended.
    overlay: Option<Overlay>,
}

impl Forecast<'_> {
    /// The step of a rollout or a shortcut, if that runs on `current`. `None` on a conflict.
    pub(super) fn next_step(self, change: &PendingChange, current: &Value) -> Option<NextStep> {
        let rollout = match &change.shortcut {
            Some(shortcut) => self.machine.pending(&shortcut.rollout)?,
            None => change,
        };
        if rollout.step == 0 {
            return self.first_step(rollout, current);
        }
        let course = rollout.course()?;
        let stored = Policy::from_json(current).ok()?;
        // It takes no step, and has no edit beside it, until the upgrade has split it.
        if self.machine.has_step_in(self.object) {
            return Some(NextStep {
                served: stored.clone(),
                stored,
                overlay: None,
            });
        }
        let overlay = beside(self.machine, self.object, &stored).overlay()?;
        if change.shortcut.as_ref().is_some_and(|one| one.keeps) {
            return NextStep::keeping(&course, stored, &overlay);
        }
        NextStep::of(&course, stored, rollout.step, overlay.index())
    }

    fn first_step(self, rollout: &PendingChange, current: &Value) -> Option<NextStep> {
        let (ramp, start) = self.start(rollout, current)?;
        let course = Course {
            ramp: &ramp,
            before: start.clone(),
            ..rollout.course()?
        };
        let mut stored = start.unwrap_or_else(|| Policy::serving(&ramp.control, true));
        // The one edit of a start. The default of a flag that is off was never served, and this must not launch it.
        if !stored.enabled {
            stored.enabled = true;
            stored.default = Serve::Variant(ramp.control.clone());
        }
        let index = ramp
            .rule
            .as_ref()
            .and_then(|name| course::position(&stored, name));
        NextStep::of(&course, stored, 0, index)
    }

    /// A rollout as it starts on `current`, and the policy that it starts from. `None` if it would begin with other subjects
    /// than when it was made.
    pub(super) fn start(
        self,
        rollout: &PendingChange,
        current: &Value,
    ) -> Option<(Ramp, Option<Policy>)> {
        let planned = rollout.course()?;
        let mut ramp = planned.ramp.clone();
        let start = rule_shares::starting_policy(self.machine, self.object, &ramp, current);
        let start = Policy::from_json(&start).ok();
        if let Some((before, start)) = planned.before.as_ref().zip(start.as_ref())
            && let Some(name) = &mut ramp.rule
        {
            // A rule without an id is named by its position, which may have changed.
            let index = course::position(before, name)?;
            let index = find_rule(&before.rules, index, &start.rules)?;
            *name = start.rules[index].name(index);
        }
        if let Some(start) = &start {
            rule_shares::check_rollout(self.machine, self.object, &ramp, start).ok()?;
        }
        let flag = flag_of(self.machine, self.object).ok()?;
        course::prepare(&mut ramp, &flag, start.as_ref(), planned.generation).ok()?;
        let now = Course {
            ramp: &ramp,
            before: start.clone(),
            ..rollout.course()?
        };
        now.starts_like(&planned).then_some((ramp, start))
    }
}

impl NextStep {
    /// The step with an index, counted from 0. Guards watch the last one for one more interval, which has the next index.
    fn of(course: &Course<'_>, stored: Policy, step: usize, rule: Option<usize>) -> Option<Self> {
        let last = course.ramp.steps.len() - 1;
        let overlay = course.overlay(step.min(last), rule);
        let finishes = step >= last + usize::from(course.ramp.is_guarded());
        if finishes && course.generation.grows_in_place() {
            return Self::keeping(course, stored, &overlay);
        }
        let mut served = stored.clone();
        overlay.lay_over(&mut served).ok()?;
        Some(Self {
            stored: if finishes { served.clone() } else { stored },
            served,
            overlay: if finishes { None } else { Some(overlay) },
        })
    }

    fn keeping(course: &Course<'_>, mut policy: Policy, overlay: &Overlay) -> Option<Self> {
        overlay.lay_over(&mut policy).ok()?;
        course.keep(&mut policy, overlay);
        Some(Self {
            served: policy.clone(),
            stored: policy,
            overlay: None,
        })
    }
}

/// The writes of the next step of a rollout or a shortcut, once its policy has the value `current`. `None` on a conflict.
pub fn step_writes(
    machine: &Machine,
    key: &str,
    change: &PendingChange,
    current: &Value,
) -> Option<Vec<RequestedWrite>> {
    let object = &change.objects().next()?;
    let step = Forecast { machine, object }.next_step(change, current)?;
    let mut writes = Vec::new();
    if Policy::from_json(current).ok().as_ref() != Some(&step.stored) {
        let value = step.stored.to_json_like(current);
        let operation = Operation::Put(value.to_string().into());
        writes.push(RequestedWrite::new(
            object.clone(),
            operation,
            Expected::Any,
        ));
    }
    let rollout = change.shortcut.as_ref().map_or(key, |one| &one.rollout);
    writes.extend(overlay_write(machine, object, rollout, step.overlay));
    Some(writes)
}

/// The write that gives a policy this overlay, or none, unless it has that already.
pub(super) fn overlay_write(
    machine: &Machine,
    policy: &ObjectId,
    rollout: &str,
    overlay: Option<Overlay>,
) -> Option<RequestedWrite> {
    let object = policy.sibling(Kind::Overlay);
    let operation = match overlay {
        Some(mut overlay) => {
            rollout.clone_into(&mut overlay.rollout);
            Operation::Put(json!(overlay).to_string().into())
        }
        None if machine.object(&object).is_some() => Operation::Delete,
        None => return None,
    };
    Some(RequestedWrite::new(object, operation, Expected::Any))
}
