//! The dry run of a request as it would reach the leader, with its preconditions.

use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_client::api;
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::{Machine, Object};
use pennon_raft_store::plan::{Operation, Rejection, Request, WRITES_MAX};
use pennon_raft_store::values::{PendingChange, PendingState, StoredValue};

use super::{DryRun, Editor};
use crate::edits::EditError;
use crate::lint;
use crate::present::diff;
use crate::releases::consequences;
use crate::releases::review::Review;
use crate::stored;

impl Editor {
    /// Fails as the request would, except that a missing approval is only a warning.
    pub fn request(&self, request: Request) -> Result<api::Preview, EditError> {
        let asked = BTreeSet::from_iter(request.writes.iter().map(|one| one.object.clone()));
        let mut preview = api::Preview::default();
        let Some(mut run) = self.decide_unapproved(request, &mut preview.warnings)? else {
            return Ok(preview);
        };
        // The planner chooses the key of a new pending change.
        let is_pending = |object: &&ObjectId| object.stored_kind() == Kind::Pending;
        let mut written = run.writes.iter().map(|write| &write.object);
        let pending = asked.iter().find(is_pending).and(written.find(is_pending));
        let pending = pending.cloned();
        let is_consequence = |object: &ObjectId| {
            matches!(object.stored_kind(), Kind::Pending | Kind::Experiment)
                && !asked.contains(object)
                && pending.as_ref() != Some(object)
        };
        run.writes.sort_by_key(|one| is_consequence(&one.object));
        let requested = run
            .writes
            .partition_point(|one| !is_consequence(&one.object));
        let after = run.draft.machine();
        for object in run.writes[..requested].iter().map(|write| &write.object) {
            if pending.as_ref() == Some(object) {
                self.add_pending(&mut preview, after, object);
            } else if self.caller.may_see(object) {
                let (old, new) = (
                    stored::value(&self.view, object),
                    stored::value(after, object),
                );
                if old != new {
                    preview.warnings.extend(self.lint(after, object, &new));
                    preview.diffs.push(diff::of(object, &old, &new));
                }
            }
        }
        Ok(self.with_effects(preview, &run, requested))
    }

    /// The warnings about a missing approval, interrupted pending changes and what is left running.
    /// A refusal is left to the write.
    pub fn release_warnings(&self, mut request: Request) -> Vec<Warning> {
        let view: &Machine = &self.view;
        let mut warnings = Vec::new();
        let is_gated = |key: &EnvironmentKey| view.requires_approval(key.as_str());
        let may_warn = view.unfinished().next().is_some()
            || view.environments().any(is_gated)
            || !self.retired(&request).is_empty();
        if !may_warn {
            return warnings;
        }
        if request.writes.len() <= WRITES_MAX {
            self.add_release_warnings(request, &mut warnings);
            return warnings;
        }
        // Planning a large restore would take too long, so the writes that matter are planned one by one.
        let mut needs_approval = false;
        request.origin.request = None;
        for write in std::mem::take(&mut request.writes) {
            let value = match &write.operation {
                Operation::Put(text) => Some(&**text),
                _ => None,
            };
            let may_need =
                !needs_approval && view.reached_by(&write.object, value).iter().any(is_gated);
            if !may_need && view.pending_on(&write.object).next().is_none() {
                continue;
            }
            let mut alone = request.clone();
            alone.writes.push(write);
            // Only a harmless write passes the gate, and that depends on no other write.
            needs_approval |= may_need && self.decide(&alone).is_err();
            self.add_release_warnings(alone, &mut warnings);
        }
        warnings.extend(needs_approval.then(|| approval_required(&request)));
        let mut seen = BTreeSet::new();
        warnings.retain(|one| seen.insert(one.message.clone()));
        warnings
    }

    /// A restore has its own warnings about experiments, and replaces the pending changes.
    fn retired(&self, request: &Request) -> Vec<(ObjectId, Arc<Object>)> {
        match request.onto {
            None => lint::retired(&self.view, &request.writes),
            Some(_) => Vec::new(),
        }
    }

    fn add_release_warnings(&self, request: Request, warnings: &mut Vec<Warning>) {
        let retired = self.retired(&request);
        if let Ok(Some(run)) = self.decide_unapproved(request, warnings) {
            let written = run.writes.iter().map(|write| &write.object);
            let (after, version) = (run.draft.machine(), self.view.next_version());
            warnings.extend(consequences::interrupted(
                after,
                &self.caller,
                version,
                written,
            ));
            let left = retired
                .iter()
                .flat_map(|(id, old)| lint::left_running(after, id, &old.value));
            warnings.extend(left);
        }
    }

    /// Turns a missing approval into a warning.
    fn decide_unapproved(
        &self,
        mut request: Request,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<DryRun>, EditError> {
        request.origin.request = None;
        request.writes.extend(self.caller.relies_on(&self.view)); // I12
        match self.decide(&request) {
            Err(EditError::Refused(why))
                if matches!(Rejection::from(&*why), Rejection::ApprovalRequired(..)) =>
            {
                warnings.push(approval_required(&request));
                request.overrides_approval = true;
                self.decide(&request)
            }
            planned => planned,
        }
    }

    /// Adds the new state of a pending change and, while it is open, what it will do.
    fn add_pending(&self, preview: &mut api::Preview, after: &Machine, object: &ObjectId) {
        let found = after.object(object);
        let Some(change) = found.and_then(|found| PendingChange::parse(&found.value).ok()) else {
            return;
        };
        let name = match self.view.object(object) {
            Some(_) => object.key(),
            None => "a new pending change",
        };
        let what = change.summary();
        let state = match change.state {
            PendingState::Active if change.step == 0 && change.at_ms.is_some() => {
                "scheduled".into()
            }
            state => state.words(),
        };
        preview.summary = Some(format!("{name} ({what}) would be {state}"));
        if change.state.is_open() {
            let review = Review {
                view: after,
                caller: &self.caller,
                key: object.key(),
                change: &change,
                now_ms: self.now_ms,
            };
            preview.diffs.extend(review.diffs());
            preview.warnings.extend(review.warnings());
        }
    }
}

fn approval_required(request: &Request) -> Warning {
    let message = match request.onto {
        None => "this needs an approval, and is refused unless one is requested",
        Some(_) => "this needs an approval, so the restore is refused without an override",
    };
    Code::ApprovalRequired.warning(message.into())
}
