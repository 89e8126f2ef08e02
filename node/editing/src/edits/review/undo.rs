//! Reverses one version.

mod period;

use pennon_client::api;
use pennon_evaluator::Code;
use pennon_evaluator::document::{Document, Policy};
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::level::RESTORED_KILL_SWITCHES;
use pennon_raft_store::merge::merge;
use pennon_raft_store::values::KillSwitch;
use serde::Deserialize;
use serde_json::Value;

use super::Editor;
use crate::edits::targeting::refuse;
use crate::edits::{EditError, Edited, invalid, note};
use crate::warnings::Naming;
use crate::{managed, stored};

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
        let cleared = changes.iter().filter(|(change, _)| {
            change.object.stored_kind() == Kind::KillSwitch && change.value.is_none()
        });
        let cleared =
            Vec::from_iter(cleared.filter_map(|(change, before)| {
                Some((change.object.clone(), before.value()?.clone()))
            }));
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
        let mut edited = Edited {
            values,
            notes: Vec::new(),
        };
        for (object, record) in cleared {
            self.restore_kill_switch(&object, record, &mut edited);
        }
        self.review_as(edited, Naming::None, base)
    }

    /// Adds an earlier record to an undo that leaves its flag off, unless the flag has a newer one.
    fn restore_kill_switch(&self, object: &ObjectId, then: Value, edited: &mut Edited) {
        let (Ok(record), None) = (KillSwitch::deserialize(&then), self.view.object(object)) else {
            return;
        };
        let policy = object.sibling(Kind::Policy);
        let after = match edited.values.iter().find(|(one, _)| *one == policy) {
            Some((_, value)) => Policy::from_json(value).ok(),
            None => stored::document(&self.view, &policy),
        };
        let flag = object.key();
        if after.is_some_and(|after| !after.enabled) && self.view.level() >= RESTORED_KILL_SWITCHES
        {
            edited.notes.push(note(format!(
                "{flag} gets back its kill switch: it was {record}"
            )));
            edited.values.push((object.clone(), then));
        } else {
            edited.notes.push(Code::KillSwitch.warning(format!(
                "{flag} does not get back its kill switch; disable it to make a new one. \
                 It was {record}"
            )));
        }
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
}
