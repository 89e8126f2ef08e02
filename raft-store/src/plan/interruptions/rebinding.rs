//! Keeps each pending change to what it showed (I13).
//!
//! An approved change goes back to its approvers. An unapproved enable follows an edit, which somebody chose and is told
//! of. It is suspended if the difference comes from something that was taken away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Others;
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Write};
use crate::model::level::Planted;
use crate::model::values::{PendingChange, PendingOp, PendingState};
use crate::plan::Decided;
use crate::plan::binding::{Binding, bound_effect};
use crate::plan::forecast::{Expecting, is_bound_by_approval};
use crate::plan::pending::{Transition, differing};

/// The objects whose future a change set alters, each with whether it takes something away from that.
type Altered = BTreeMap<ObjectId, bool>;

impl Others<'_> {
    pub(super) fn review_again(&mut self, decided: &Decided) {
        let altered = self.altered(decided);
        let affected = self.affected(&altered);
        if affected.is_empty() {
            return;
        }
        let mut after = self.draft.machine.clone();
        for write in decided.writes.iter().chain(&self.writes()) {
            after.put_object(self.draft.version, self.origin, write);
        }
        for (key, policies) in affected {
            if let Some(other) = self.open(&key) {
                other.check_shortcut(&after);
                other.review(&after, &policies, &altered);
            }
        }
    }

    fn altered(&self, decided: &Decided) -> Altered {
        let written = decided.writes.iter();
        let written = written.filter(|write| !decided.edited.contains_key(&write.object));
        let mut altered = Altered::new();
        for Write { object, value, .. } in written {
            match object.kind() {
                // Whether its end takes something away shows in its rollout, below.
                Kind::Overlay => drop(altered.entry(object.sibling(Kind::Policy)).or_default()),
                _ => drop(altered.insert(object.clone(), value.is_none())),
            }
        }
        let own = self
            .authority
            .pending
            .map(|(id, change)| (id.key(), change));
        let others = self
            .changes
            .iter()
            .map(|(key, other)| (&**key, &other.change));
        for (key, change) in others.chain(own) {
            let stored = self.draft.machine.pending(key);
            let was = stored.map(|stored| stored.state);
            let is_own = own.is_some_and(|(own, _)| own == key);
            if was == Some(change.state) && !is_own {
                continue;
            }
            let goes_ahead = matches!(change.state, PendingState::Active | PendingState::Applied);
            let has_stopped = !goes_ahead && was.is_some_and(|was| was != change.state);
            let is_postponed = stored.is_some_and(|stored| stored.at_ms < change.at_ms);
            for (write, object) in change.writes.iter().zip(change.objects()) {
                *altered.entry(object).or_default() |=
                    has_stopped || is_postponed || write.op == PendingOp::Delete;
            }
        }
        altered
    }

    /// The policies that may turn out differently, by the key of their change.
    fn affected(&self, altered: &Altered) -> BTreeMap<Arc<str>, BTreeSet<ObjectId>> {
        let machine = &self.draft.machine;
        let mut affected = BTreeMap::<Arc<str>, BTreeSet<ObjectId>>::new();
        for object in altered.keys() {
            let own = machine.pending_on(object).map(|(key, _)| (object, key));
            let users = machine.bound_to(object).map(|(policy, key)| (policy, key));
            for (policy, key) in own.chain(users) {
                affected
                    .entry(key.clone())
                    .or_default()
                    .insert(policy.clone());
            }
        }
        affected.retain(|key, _| {
            let is_own = self
                .authority
                .pending
                .is_some_and(|(own, _)| own.key() == &**key);
            let changed = self.changes.get(key).map(|other| &other.change);
            let change = changed.or(machine.pending(key).map(|stored| &**stored));
            !is_own && change.is_some_and(is_reviewed)
        });
        affected
    }
}

/// Any other change is reviewed when it is resumed, and keeps what it showed until then.
fn is_reviewed(change: &PendingChange) -> bool {
    let is_waiting = matches!(
        change.state,
        PendingState::Active | PendingState::AwaitingApproval
    );
    change.step == 0
        && (is_waiting || change.state == PendingState::Paused && is_bound_by_approval(change))
}

impl Transition<'_> {
    fn review(&mut self, after: &Machine, policies: &BTreeSet<ObjectId>, altered: &Altered) {
        let change = self.change.clone();
        let id = self.id.clone();
        let now = Binding::new(after, id.key(), &change);
        let is_approved = is_bound_by_approval(&change);
        for policy in policies {
            let Some(write) = now.write(policy).filter(|write| write.is_of_policy()) else {
                continue;
            };
            let is_bound = is_approved || write.enables();
            let is_requested = change.state == PendingState::AwaitingApproval;
            let expected =
                (is_bound || is_requested).then(|| now.expected(policy, Expecting::AlsoRequested));
            let Some(effect) = expected.flatten().filter(|_| is_reviewed(&self.change)) else {
                continue;
            };
            if self.change.state == PendingState::AwaitingApproval {
                self.show(policy, effect);
                continue;
            }
            // A change from an earlier release is held to what it would have done until now.
            let shown = bound_effect(&change, write).cloned().or_else(|| {
                Binding::new(&self.draft.machine, id.key(), &change)
                    .expected(policy, Expecting::AlsoRequested)
            });
            let Some(shown) = shown.filter(|_| !self.is(Planted::IgnoresReview)) else {
                continue;
            };
            // An approval holds as long as the requests before it can still be rejected.
            let without_requests = is_approved.then(|| now.expected(policy, Expecting::Approved));
            let covers = |effect| now.covers(policy, &shown, effect);
            if covers(&effect) || without_requests.iter().flatten().any(covers) {
                continue;
            }
            let differences = shown.differences(policy, &effect);
            let is_taken_away = differences
                .iter()
                .any(|(object, _)| altered.get(object) == Some(&true));
            if is_approved || is_taken_away {
                self.unbind(&differing(policy, &shown, &effect).unwrap_or(policy.clone()));
            }
            if matches!(
                self.change.state,
                PendingState::Active | PendingState::AwaitingApproval
            ) {
                self.show(policy, effect);
            }
        }
    }
}
