//! An undo turns a flag off where deleting or archiving it would take it from a service that reads it.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_raft_store::command::{Kind, ObjectId};
use serde_json::Value;

use super::Editor;
use crate::edits::{Edited, note};
use crate::lint::Objects;
use crate::removals::Cause;
use crate::stored;

impl Editor {
    pub(super) fn spare_readers(&self, edited: &mut Edited) {
        let retired = self.in_use.iter();
        let retired = retired.filter(|one| matches!(one.cause, Cause::Deletion | Cause::Archive));
        let policies =
            retired.map(|one| ObjectId::policy(one.environment.clone(), one.flag.as_str()));
        let policies = BTreeSet::from_iter(policies);
        if policies.is_empty() {
            return;
        }
        let mut values = BTreeMap::from_iter(std::mem::take(&mut edited.values));
        for policy in &policies {
            if let Some(value) = values.get_mut(&policy.sibling(Kind::Flag))
                && let Ok(mut flag) = Flag::from_json(value)
            {
                flag.archived = false;
                *value = flag.to_json_like(value);
            }
            let undone = values.remove(policy).filter(|value| !value.is_null());
            let value = undone.unwrap_or_else(|| stored::value(&self.view, policy));
            if let Ok(mut off) = Policy::from_stored(&value) {
                off.enabled = false;
                values.insert(policy.clone(), off.to_json_like(&value));
            }
            self.keep_what_is_used(policy, &mut values);
            edited.notes.push(note(format!(
                "a service reads {}, so the {policy} is turned off instead of removed",
                policy.key()
            )));
        }
        edited.values = values.into_iter().collect();
    }

    /// Drops the deletions of what a policy that stays needs, directly or not.
    fn keep_what_is_used(&self, policy: &ObjectId, values: &mut BTreeMap<ObjectId, Value>) {
        let mut users = vec![policy.clone()];
        while let Some(user) = users.pop() {
            for used in stored::used_by(&user, self.view.text(&user).unwrap_or_default()) {
                if values.get(&used).is_some_and(Value::is_null) {
                    values.remove(&used);
                    users.push(used);
                }
            }
        }
    }
}
