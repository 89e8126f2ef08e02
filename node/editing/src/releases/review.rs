//! What a pending change does, in the lines and warnings that an approver reads.

use std::collections::BTreeMap;

use pennon_client::api::ObjectDiff;
use pennon_evaluator::document::{Document, Policy, Segment};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, EnvironmentKey, FlagKey, MemberAction, MemberEdit, SegmentKey};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{Clash, Draft, clashes, expected_effect};
use pennon_raft_store::values::{
    PendingChange, PendingEffect, PendingOp, PendingState, PendingWrite, Ramp,
};
use serde::Deserialize;
use serde_json::Value;

use super::{consequences, wording};
use crate::bookkeeping;
use crate::caller::Caller;
use crate::lint::{self, Objects};
use crate::present::diff::{self, Outline};
use crate::projects;

const WARNINGS_MAX: usize = 100;

/// A stored pending change, as one caller sees it.
pub struct Review<'a> {
    pub view: &'a Machine,
    pub caller: &'a Caller,
    pub key: &'a str,
    pub change: &'a PendingChange,
    pub now_ms: u64,
}

impl Review<'_> {
    /// What a write does to a policy: as it was approved or applied, or else as it is expected now.
    fn effect(&self, write: &PendingWrite, object: &ObjectId) -> Option<PendingEffect> {
        let change = self.change;
        let is_waiting =
            change.state.is_open() && change.step == 0 && object.stored_kind() == Kind::Policy;
        let is_recorded = change.approved_by.is_some() && write.shown.is_some();
        let is_alone = || self.view.pending_on(object).count() == 1;
        let is_current = |shown: &PendingEffect| {
            is_alone() && shown.before == crate::stored::value(self.view, object)
        };
        let is_outdated =
            is_waiting && !is_recorded && !write.shown.as_ref().is_some_and(is_current);
        let expected = is_outdated.then(|| expected_effect(self.view, self.key, change, object));
        expected.flatten().or_else(|| write.shown.clone())
    }

    pub fn diffs(&self) -> Vec<ObjectDiff> {
        self.change
            .writes
            .iter()
            .filter_map(|write| self.diff(write))
            .collect()
    }

    fn diff(&self, write: &PendingWrite) -> Option<ObjectDiff> {
        let object = write.object()?;
        let lines = match (write.op, &self.change.rollout, self.effect(write, &object)) {
            (_, Some(ramp), effect) => {
                let before = effect
                    .as_ref()
                    .map_or(&write.before, |effect| &effect.before);
                ramp_lines(ramp, self.change, Policy::from_json(before).ok())
            }
            (_, _, Some(effect)) => return Some(diff::of(&object, &effect.before, &effect.after)),
            (PendingOp::Enable | PendingOp::Disable, ..) => {
                let state = if write.op == PendingOp::Enable {
                    "on"
                } else {
                    "off"
                };
                vec![
                    format!("+ State: {state}"),
                    "  The rest of the policy was not recorded".into(),
                ]
            }
            (PendingOp::Members, ..) => {
                member_lines(MemberEdit::deserialize(&write.value).ok()?, &write.before)
            }
            _ => return Some(diff::of(&object, &write.before, &write.value)),
        };
        Some(diff::with_lines(&object, lines))
    }

    /// What its author and its approver should know. A change that is no longer open has no warnings.
    pub fn warnings(&self) -> Vec<Warning> {
        let (view, change) = (self.view, self.change);
        if !change.state.is_open() {
            return Vec::new();
        }
        let mut found = self.lints();
        found.extend(consequences::enabled_later(view, change));
        let disabled = change.writes.iter().filter(|write| write.only_disables());
        found.extend(
            disabled
                .filter_map(PendingWrite::object)
                .flat_map(|id| consequences::turned_on(view, &id)),
        );
        let edited = change.writes.iter().filter(|write| !write.only_disables());
        found.extend(
            edited
                .filter_map(PendingWrite::object)
                .flat_map(|id| consequences::widened(view, self.caller, &id)),
        );
        for (write, object) in change.writes.iter().zip(change.objects()) {
            if write.op == PendingOp::Put && object.stored_kind() == Kind::Policy {
                let text = write.value.to_string();
                let others =
                    consequences::inherited(view, self.caller, &object, &text, Some(self.key));
                found.extend(others);
            }
        }
        if let Some(ramp) = &change.rollout {
            found.extend(wording::warnings(
                ramp,
                Policy::from_json(&change.writes[0].before).ok().as_ref(),
            ));
        }
        let mut note = |message: String| found.push(Code::PendingChange.warning(message));
        for (write, object) in change.writes.iter().zip(change.objects()) {
            let is_on =
                |policy: &Value| Policy::from_json(policy).is_ok_and(|policy| policy.enabled);
            let is_edit = write.op == PendingOp::Put && !write.enables() && !is_on(&write.value);
            if is_edit
                && self
                    .effect(write, &object)
                    .is_some_and(|effect| is_on(&effect.after))
            {
                note(format!(
                    "{} is on by then, so this change is served at once",
                    object.key()
                ));
            }
        }
        if change.only_disables()
            && change.at_ms.is_some()
            && change.state == PendingState::AwaitingApproval
        {
            note(
                "this disable does not run until it is approved; \
                 without the request for approval, it always does"
                    .into(),
            );
        }
        if let Some(why) = Draft::on(view).why_inapplicable(self.key) {
            note(format!("it cannot be applied now: {why}"));
        }
        if change.state != PendingState::Active
            && change.step == 0
            && change.at_ms.is_some_and(|ms| ms < self.now_ms)
        {
            note("its time has passed, so it is applied as soon as it may go ahead".into());
        }
        found.extend(consequences::untargeted(view, self.key));
        found.extend(self.deleted_policies());
        found.extend(self.conflicts());
        found.truncate(WARNINGS_MAX);
        let objects = bookkeeping::other_objects(view, change);
        found.extend(projects::dependents(view, self.caller, &objects));
        found
    }

    /// The warnings that its puts would get.
    fn lints(&self) -> Vec<Warning> {
        let puts = self
            .change
            .writes
            .iter()
            .filter(|write| write.op == PendingOp::Put);
        let puts = puts.filter_map(|write| {
            let object = write.object()?;
            let effect = self.effect(write, &object);
            let value = effect.as_ref().map_or(&write.value, |effect| &effect.after);
            Some((object, value.to_string()))
        });
        let after = Applied {
            view: self.view,
            puts: puts.collect(),
        };
        let writes = after
            .puts
            .iter()
            .map(|(object, value)| lint::Write::over(self.view, object, value));
        writes
            .flat_map(|write| write.warnings(&after))
            .take(WARNINGS_MAX)
            .collect()
    }

    /// Where it or another open change deletes a policy, which suspends the other of the two.
    fn deleted_policies(&self) -> Vec<Warning> {
        let mut messages = Vec::new();
        for (write, policy) in self.change.writes.iter().zip(self.change.objects()) {
            let others = self.view.pending_on(&policy).filter(|(key, _)| {
                ***key != *self.key && self.caller.may_see_pending(self.view, key) // I12
            });
            for (key, other) in others {
                if write.op == PendingOp::Delete && may_suspend(self.change, other, &policy) {
                    messages.push(format!(
                        "if this deletes the {policy} first, \
                         pending change {key} ({}) is suspended or lapses",
                        other.summary()
                    ));
                } else if consequences::switches_on(write)
                    && may_suspend(other, self.change, &policy)
                {
                    messages.push(format!(
                        "if pending change {key} deletes the {policy} first, \
                         this change is suspended or lapses"
                    ));
                }
            }
        }
        let warning = |message| Code::PendingConflict.warning(message);
        messages.into_iter().map(warning).collect()
    }

    /// How it interferes with the other open changes of its objects. A pause, an approval or a third change can alter
    /// their order, so none is stated.
    fn conflicts(&self) -> impl Iterator<Item = Warning> {
        let clashes = clashes(self.view, self.key).into_iter();
        let visible = clashes.filter(|(key, _)| self.caller.may_see_pending(self.view, key)); // I12
        visible.filter_map(|(key, clash)| {
            let other = format!(
                "pending change {key} ({})",
                self.view.pending(&key)?.summary()
            );
            let message = match clash {
                Clash::Lapses => format!(
                    "{other} writes the same part; if that is applied first, this change lapses"
                ),
                Clash::Ends => {
                    format!("{other} writes the same part, and lapses if this is applied first")
                }
                Clash::Replaces => format!("this replaces the default that {other} sets earlier"),
                Clash::IsReplaced => format!("{other} later replaces the default that this sets"),
                Clash::VoidsApproval => {
                    format!("{other} would then do more than was approved, and need a new approval")
                }
                _ => format!(
                    "{other} writes the same part; whichever is applied first makes the other lapse"
                ),
            };
            let code = match clash {
                Clash::Replaces | Clash::IsReplaced => Code::Note,
                _ => Code::PendingConflict,
            };
            Some(code.warning(message))
        })
    }
}

/// Whether `deletion` deletes a policy that `change` enables, and is not scheduled to follow it.
fn may_suspend(deletion: &PendingChange, change: &PendingChange, policy: &ObjectId) -> bool {
    let has = |change: &PendingChange, is_wanted: fn(&PendingWrite) -> bool| {
        let mut writes = change.writes.iter();
        writes.any(|write| is_wanted(write) && write.object().as_ref() == Some(policy))
    };
    let is_earlier = change.at_ms.is_some() && change.at_ms < deletion.at_ms;
    // One that is not active may be approved or resumed after its time.
    let runs_first = is_earlier && change.state == PendingState::Active;
    !runs_first
        && change.step == 0
        && has(deletion, |write| write.op == PendingOp::Delete)
        && has(change, consequences::switches_on)
}

/// `before` has the exclusions that the edit lifts.
fn member_lines(mut edit: MemberEdit, before: &Value) -> Vec<String> {
    let mut lifted = Segment::from_json(before).unwrap_or_default();
    let removes = edit.action == MemberAction::Remove;
    if removes {
        edit.action = MemberAction::Add;
    }
    let mut listed = Segment::default();
    listed.edit_members(&edit);
    match removes {
        true => {
            lifted.included = listed.included;
            Outline::from(lifted).diff(&Outline::default())
        }
        false => Outline::from(lifted).diff(&listed.into()),
    }
}

fn ramp_lines(ramp: &Ramp, change: &PendingChange, before: Option<Policy>) -> Vec<String> {
    let mut lines = before.map_or_else(Vec::new, |before| {
        let mut after = before.clone();
        after.enabled = true;
        if ramp.from_percent.is_none() {
            after.default = Policy::serving(&ramp.control, true).default;
        }
        Outline::from(before).diff(&after.into())
    });
    lines.extend(
        wording::plan(ramp, &change.definitions)
            .iter()
            .map(|line| format!("+ {line}")),
    );
    lines
}

/// A view with the values of a pending change.
struct Applied<'a> {
    view: &'a Machine,
    puts: BTreeMap<ObjectId, String>,
}

impl Objects for Applied<'_> {
    fn text(&self, object: &ObjectId) -> Option<&str> {
        let put = self.puts.get(object).map(String::as_str);
        put.or_else(|| self.view.text(object))
    }

    fn dependents(&self, environment: &EnvironmentKey, segment: &SegmentKey) -> Vec<FlagKey> {
        self.view.dependents(environment, segment)
    }
}
