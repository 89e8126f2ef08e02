//! Finds the flags that would differ from the vendor's through something other than their own merge.

use pennon_evaluator::document::{Document, Flag};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::PendingState;
use serde_json::json;

use super::Planner;
use super::plan::{Status, Verdict, short_name};

impl Planner<'_> {
    /// Hides what the vendor keeps from browsers, also if the rest of the flag is refused.
    pub(super) fn hide_refused(&mut self) {
        for key in &self.import.translation.server_only {
            let object = ObjectId::flag(key.as_str());
            let verdict = self.verdicts.get(&self.import.policy(key));
            let is_refused = verdict.is_some_and(|one| one.status == Status::Refused);
            if !is_refused || !self.is_imported(&object) {
                continue;
            }
            let written = self.value_or_null(&object);
            if let Ok(mut flag) = Flag::from_stored(&written)
                && !std::mem::replace(&mut flag.server_only, true)
            {
                let mut record = self.base(&object);
                record.set("server_only", &json!(true));
                self.put(object, flag.to_json_like(&written), &record);
            }
        }
    }

    /// Names the flags outside the file that use an object which this import takes over from someone else.
    pub(super) fn report_retargeted(&mut self) {
        if self.taken_over.is_empty() {
            return;
        }
        for (user, uses) in self.uses() {
            if let Some(used) = uses.iter().find(|used| self.taken_over.contains(used)) {
                let why = format!(
                    "not in the file, but uses {}, which this import overwrites",
                    short_name(used)
                );
                let verdict = Verdict::new(Status::Conflict, why);
                self.verdicts.entry(user).or_insert(verdict);
            }
        }
    }

    /// Names the flags that a pending change will later set to an older file's state, or turn on against the vendor.
    pub(super) fn report_pending(&mut self) {
        let import = self.import;
        for (key, change) in &self.existing.pending {
            // Resuming one is a new decision.
            if change.state == PendingState::Suspended {
                continue;
            }
            let reason = change.reason.as_deref().unwrap_or_default();
            let is_import = reason.starts_with(&import.reason());
            let is_here = |name: &String| name == import.environment().as_str();
            for write in &change.writes {
                let object = match write.object() {
                    Some(object) if object.kind() != Kind::Flag => object,
                    Some(_) if change.environments.iter().any(is_here) => import.policy(&write.key),
                    _ => continue,
                };
                let Some(verdict) = self.verdicts.get_mut(&object) else {
                    continue;
                };
                if write.enables() && import.translation.off.contains(&write.key) {
                    verdict.hold(format!(
                        "off at the vendor, but pending change {key} will turn it on; cancel it"
                    ));
                } else if is_import {
                    let why = format!("an earlier import waits in pending change {key}");
                    verdict.differs = true;
                    if !verdict.details.contains(&why) {
                        verdict.details.push(why);
                    }
                }
            }
        }
    }
}
