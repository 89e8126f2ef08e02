//! Reverses one version, or everything that changed in an environment after one.

use std::collections::BTreeSet;

use pennon_client::api;
use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Policy, Rule};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Change, Kind, ObjectId, Refusal};
use pennon_raft_store::machine::project_in;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::{KillSwitch, PendingChange, PendingState, Ramp, StoredValue};
use serde::Deserialize;
use serde_json::Value;

use super::Editor;
use crate::earlier::Earlier;
use crate::edits::targeting::refuse;
use crate::edits::{EditError, Edited, invalid, note};
use crate::managed::{self, Owners};
use crate::present::title;
use crate::warnings::Naming;
use crate::{bookkeeping, stored};

/// How many objects an undo of a period leaves out because the planner refuses them.
const REFUSALS_MAX: usize = 100;

impl Editor {
    /// Reverses the changes of one version, each given with what it replaced.
    pub fn undo(
        &self,
        mut changes: Vec<(Change, api::Replaced)>,
        is_forced: bool,
    ) -> Result<api::Preview, EditError> {
        // Experiments and kill switches follow their policy, a revoked token stays revoked, and a step stays taken.
        let stays = [
            Kind::Experiment,
            Kind::KillSwitch,
            Kind::Alert,
            Kind::Pause,
            Kind::Erasure,
            Kind::Token,
            Kind::Pending,
        ];
        let cleared = changes
            .iter()
            .filter_map(|(change, before)| self.cleared(&change.object, before.value()?));
        let notes = cleared.collect();
        changes.retain(|(change, _)| !stays.contains(&change.object.stored_kind()));
        let Some((first, _)) = changes.first() else {
            return Err(invalid("the history has no such change that can be undone"));
        };
        if changes
            .iter()
            .any(|(change, _)| change.origin != first.origin)
        {
            return Err(invalid(
                "this version holds unrelated changes; select one by its key and environment",
            ));
        }
        let values = changes
            .iter()
            .map(|(change, before)| Ok((change.object.clone(), self.undone(change, before)?)));
        let values = values.collect::<Result<_, EditError>>()?;
        let base = (!is_forced).then_some(first.version.get());
        self.review_as(Edited { values, notes }, Naming::None, base)
    }

    /// Only a disable makes a record, so going back to a time at which there was one does not.
    fn cleared(&self, object: &ObjectId, then: &Value) -> Option<Warning> {
        let is_cleared =
            object.stored_kind() == Kind::KillSwitch && self.view.object(object).is_none();
        let record = KillSwitch::deserialize(then).ok().filter(|_| is_cleared)?;
        Some(Code::KillSwitch.warning(format!(
            "{} does not get back its kill switch; disable it to make a new one. It was {record}",
            object.key()
        )))
    }

    fn undone(&self, change: &Change, before: &api::Replaced) -> Result<Value, EditError> {
        let object = &change.object;
        self.check_access(object)?;
        if *before == api::Replaced::NotRetained {
            return Err(invalid(format!(
                "the previous value of {object} is no longer retained"
            )));
        }
        let written = change
            .value
            .as_deref()
            .and_then(|text| serde_json::from_str(text).ok());
        let before = before.value().unwrap_or(&Value::Null);
        let current = stored::value(&self.view, object);
        let why = "has a later change to the same part, which must be undone first";
        let mut merged = merge(&written.unwrap_or_default(), before, &current)
            .ok_or_else(|| EditError::Conflict(object.clone(), why))?;
        // Undoing a step would end the rollout and leave an earlier step without its guard.
        let is_altered = |owner: &managed::Owner| match [&current, &merged].map(Policy::from_json) {
            [Ok(current), Ok(merged)] => managed::altered(owner, &current, &merged).is_some(),
            _ => true,
        };
        let rollout = managed::rollout(&self.view, object).filter(is_altered);
        refuse("a part that this would undo".into(), rollout.as_ref())?;
        crate::secrets::redact(object.stored_kind(), &mut merged);
        Ok(merged)
    }

    /// Gives the policies and segments of an environment their earlier values, and names what it leaves alone.
    pub fn undo_since(
        &self,
        earlier: &Earlier,
        project: Option<&str>,
    ) -> Result<api::Preview, EditError> {
        let settings = ObjectId::environment_object(earlier.environment.shared());
        if earlier.get(&self.view, &settings).is_none() {
            return Err(invalid(format!(
                "the {settings} did not exist yet at that time; choose a later time, or a version from its history"
            )));
        }
        let mut edited = Edited::default();
        for (object, then) in &earlier.changed {
            let text = then.as_ref().map(|(_, text)| &**text);
            let value: Value = text
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default();
            edited.notes.extend(self.cleared(object, &value));
            if value == stored::value(&self.view, object) || !self.was_served(earlier, object, text)
            {
                continue;
            }
            let owner = self.project_since(earlier, object);
            if project.is_some() && owner.as_deref() != project {
                // The project's flags can use a segment of any other.
                if object.stored_kind() == Kind::Segment && self.caller.may_see(object) {
                    edited.leave(object, "it is outside the project");
                }
                continue;
            }
            match object.stored_kind() {
                Kind::Flag => edited.leave(object, "all environments share its definition"),
                Kind::Environment => edited.leave(object, "its settings have their own undo"),
                Kind::Policy => self.undo_policy(earlier, object, value, &mut edited),
                _ => edited.values.push((object.clone(), value)),
            }
        }
        edited
            .values
            .retain(|(object, value)| *value != stored::value(&self.view, object));
        let lapsed = self.lapsed_since(earlier, &edited.values);
        edited.notes.extend(lapsed);
        edited
            .values
            .iter()
            .try_for_each(|(object, _)| self.check_access(object))?;
        for _ in 0..REFUSALS_MAX {
            let reviewed =
                self.review_as(edited.clone(), Naming::Object, Some(earlier.version.get()));
            let Err(EditError::Refused(refusal)) = &reviewed else {
                return reviewed;
            };
            let Some((at, why)) = culprit(refusal, &edited.values) else {
                return reviewed;
            };
            let (object, _) = edited.values.remove(at);
            edited.leave(&object, &why);
        }
        Err(invalid(
            "too many earlier values are no longer valid; undo a shorter period or one project",
        ))
    }

    /// Names the pending changes of these objects that lapsed in the period. An undo cannot revive them, since nobody has reviewed them since.
    fn lapsed_since(&self, earlier: &Earlier, values: &[(ObjectId, Value)]) -> Vec<Warning> {
        let undone = BTreeSet::from_iter(values.iter().map(|(object, _)| object));
        let all = self.view.objects_of(Kind::Pending, None, None);
        let recent = all.filter(|(id, stored)| {
            stored.version > earlier.version && self.caller.may_see_value(id, Some(&stored.value))
        });
        let notes = recent.filter_map(|(id, stored)| {
            // The leader validated it, so it parses.
            let change = PendingChange::parse(&stored.value).ok()?;
            let is_affected = change.objects().any(|object| undone.contains(&object));
            (is_affected && change.state == PendingState::Lapsed).then(|| {
                let title = title::of_pending(&change);
                note(format!(
                    "{} ({title}) has lapsed, and stays so; request it again if it is still wanted",
                    id.key()
                ))
            })
        });
        notes.collect()
    }

    /// Whether the change of an object can matter for what the environment serves.
    fn was_served(&self, earlier: &Earlier, object: &ObjectId, then: Option<&str>) -> bool {
        match object.stored_kind() {
            Kind::Flag => {
                let policy = ObjectId::policy(earlier.environment.clone(), object.key_arc());
                earlier.get(&self.view, &policy).is_some()
                    && then.is_some_and(|text| !bookkeeping::is_put(&self.view, object, text))
            }
            kind => matches!(kind, Kind::Policy | Kind::Segment | Kind::Environment),
        }
    }

    /// The project of an object or, if it was deleted, the one that it had.
    fn project_since(&self, earlier: &Earlier, object: &ObjectId) -> Option<String> {
        let owner = match object.stored_kind() {
            Kind::Policy => object.sibling(Kind::Flag),
            _ => object.clone(),
        };
        match self.view.object(&owner) {
            Some(found) => project_in(&found.value),
            None => project_in(&earlier.get(&self.view, &owner)?.1),
        }
    }

    fn undo_policy(&self, earlier: &Earlier, object: &ObjectId, then: Value, edited: &mut Edited) {
        let view = &self.view;
        let current: Option<Policy> = stored::document(view, object);
        let rules = current.as_ref().map_or(&[][..], |policy| &policy.rules);
        if let Some(owner) = Owners::of(view, object, rules).0.first() {
            return edited.leave(object, &format!("{owner} is running"));
        }
        let record = view.kill_switch(object);
        let Ok(mut policy) = Policy::from_json(&then) else {
            return match record {
                Some(record) => edited.leave(object, &format!("it was {record}")),
                None => edited.values.push((object.clone(), then)),
            };
        };
        let record = record.or(earlier
            .disables
            .get(object)
            .filter(|_| policy.enabled)
            .cloned());
        if let Some((record, current)) = record.zip(current.as_ref()) {
            let is_enabled = std::mem::replace(&mut policy.enabled, false);
            policy.off_variant.clone_from(&current.off_variant);
            if is_enabled && policy == *current {
                return edited.leave(object, &format!("it was {record}"));
            }
            // The review quotes a stored record.
            if view.kill_switch(object).is_none() {
                edited
                    .notes
                    .push(note(format!("{} stays off: it was {record}", object.key())));
            }
        }
        let has_ended = |rule: &Rule| match Ramp::has_written(rule) {
            true => managed::unproven_rollout(view, object, rule).is_some(),
            false => rule.experiment().is_some_and(|one| {
                let config = object
                    .environment()
                    .map(|key| ObjectId::experiment(key.clone(), one.key.shared()));
                config.is_some_and(|config| view.object(&config).is_some())
            }),
        };
        let count = policy.rules.len();
        policy
            .rules
            .retain(|rule| rules.contains(rule) || !has_ended(rule));
        if policy.rules.len() < count {
            edited.notes.push(note(format!(
                "{} does not get back the rule of a rollout or experiment that has ended",
                object.key()
            )));
        }
        edited
            .values
            .push((object.clone(), policy.to_json_like(&then)));
    }
}

impl Edited {
    fn leave(&mut self, object: &ObjectId, why: &str) {
        self.notes.push(note(format!(
            "the {object} has changed, and is left alone: {why}"
        )));
    }
}

/// The value for which the planner refuses a change set, and why.
fn culprit(refusal: &Refusal, values: &[(ObjectId, Value)]) -> Option<(usize, String)> {
    let position =
        |is_it: &dyn Fn(&ObjectId) -> bool| values.iter().position(|(object, _)| is_it(object));
    match refusal {
        Refusal::Invalid { write, faults } => {
            let why = format!(
                "its earlier value is no longer valid: {}",
                faults.first()?.message
            );
            Some((*write as usize, why)).filter(|(at, _)| *at < values.len())
        }
        Refusal::InUse { object, users } if refusal.as_blocked().is_none() => Some((
            position(&|one| one == object)?,
            format!("it is in use: {}", users.first()?),
        )),
        Refusal::NotFound { object } => {
            let at = position(&|one| {
                one.stored_kind() == Kind::Policy && one.sibling(Kind::Flag) == *object
            })?;
            Some((at, "its flag was deleted".into()))
        }
        _ => None,
    }
}
