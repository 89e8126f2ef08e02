//! What a pending change does, in the lines and warnings that an approver reads.

use std::collections::BTreeMap;

use pennon_client::api::ObjectDiff;
use pennon_evaluator::document::{Document, Flag, Policy, Segment};
use pennon_evaluator::lint::Warning;
use pennon_evaluator::{Code, MemberAction, MemberEdit};
use pennon_raft_store::command::{Expected, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::{
    Clash, Lifted, Operation, RequestedWrite, clashes, expected_effects, step_writes,
};
use pennon_raft_store::values::{
    PendingChange, PendingEffect, PendingOp, PendingState, PendingWrite, Ramp, StoredValue,
};
use serde::Deserialize;
use serde_json::Value;

use super::wording;
use crate::caller::Caller;
use crate::present::diff::{self, Outline};
use crate::present::title;
use crate::present::words::labelled;
use crate::warnings::{ChangeSet, Naming, Outcome};
use crate::{hidden, served, stored};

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
    /// What each write does to its policy: as it was approved or applied, or else as it is expected now.
    fn effects(&self) -> BTreeMap<ObjectId, PendingEffect> {
        let change = self.change;
        let is_waiting = change.state.is_open() && change.step == 0;
        let mut effects = match is_waiting {
            true => expected_effects(self.view, self.key, change),
            false => BTreeMap::new(),
        };
        let is_approved = change.needs_approval && change.approved_by.is_some();
        for (write, object) in change.writes.iter().zip(change.objects()) {
            if let Some(shown) = write
                .shown
                .as_ref()
                .filter(|_| is_approved && !write.only_targets || !effects.contains_key(&object))
            {
                effects.insert(object, shown.clone());
            }
        }
        effects
    }

    pub fn diffs(&self) -> Vec<ObjectDiff> {
        let mut effects = self.effects();
        let writes = self.change.writes.iter();
        let diffs = writes.filter_map(|write| self.diff(write, effects.remove(&write.object()?)));
        diffs.collect()
    }

    /// Of a change that has not started: the writes that lead to the policies at its turn, and then its own.
    pub fn steps(&self) -> [Vec<RequestedWrite>; 2] {
        let (change, effects) = (self.change, self.effects());
        if change.step > 0 || !change.state.is_open() || self.keeps() {
            return Default::default();
        }
        // A shortcut shows the policy with the current step, and nothing precedes it.
        let is_other = |policy: &ObjectId, effect: &PendingEffect| match &change.rollout {
            _ if change.shortcut.is_some() => false,
            Some(_) => effect.before != stored::served_value(self.view, policy),
            None => effect.before != stored::value(self.view, policy),
        };
        let mut earlier = Vec::new();
        let mut own = Vec::new();
        for (write, object) in change.writes.iter().zip(change.objects()) {
            let effect = effects.get(&object);
            let at_turn = effect.filter(|effect| is_other(&object, effect));
            if let Some(effect) = at_turn {
                let operation = match &effect.before {
                    Value::Null => Operation::Delete,
                    value => Operation::Put(value.to_string().into()),
                };
                earlier.push(RequestedWrite::new(
                    object.clone(),
                    operation,
                    Expected::Any,
                ));
            }
            if change.rollout.is_none() && change.shortcut.is_none() {
                own.extend(write.asked(effect.map_or(&write.value, |effect| &effect.after)));
                continue;
            }
            let current = match at_turn {
                Some(effect) => effect.before.clone(),
                None => stored::value(self.view, &object),
            };
            own.extend(step_writes(self.view, self.key, change, &current).unwrap_or_default());
        }
        [earlier, own]
    }

    /// Of a paused or suspended change: how what it would do differs from what it showed.
    pub fn differences(&self) -> Vec<ObjectDiff> {
        let change = self.change;
        if change.step > 0
            || !matches!(change.state, PendingState::Paused | PendingState::Suspended)
        {
            return Vec::new();
        }
        let effects = self.effects();
        let mut diffs = Vec::new();
        for (write, policy) in change.writes.iter().zip(change.objects()) {
            let both = write.shown.as_ref().zip(effects.get(&policy));
            let differences = both
                .into_iter()
                .flat_map(|(shown, now)| shown.differences(&policy, now));
            for (object, sides) in differences {
                let [shown, now] = with_common_variants(sides);
                diffs.extend(
                    (shown != now).then(|| diff::in_view(self.view, &object, &shown, &now)),
                );
            }
        }
        diffs
    }

    fn keeps(&self) -> bool {
        self.change
            .shortcut
            .as_ref()
            .is_some_and(|shortcut| shortcut.keeps)
    }

    /// The step that was requested, which the rollout may have left since. `None` if the rollout is no longer retained.
    fn kept_step(&self) -> Option<String> {
        let shortcut = self.change.shortcut.as_ref()?;
        let stored = self
            .view
            .object(&ObjectId::pending(shortcut.rollout.as_str()))?;
        let ramp = PendingChange::parse(&stored.value).ok()?.rollout?;
        ramp.step_name(shortcut.step.checked_sub(1)?)
    }

    /// Why it awaits an approval again.
    fn why_returned(&self) -> Option<&str> {
        let change = self.change;
        let request = change.latest("requested")?;
        let is_returned = change.state == PendingState::AwaitingApproval
            && request.version > change.created()
            && !request.detail.is_empty();
        is_returned.then_some(&request.detail)
    }

    fn diff(&self, write: &PendingWrite, effect: Option<PendingEffect>) -> Option<ObjectDiff> {
        let object = write.object()?;
        let lines =
            match (write.op, &self.change.rollout, effect) {
                (_, Some(ramp), effect) => {
                    let before = effect
                        .as_ref()
                        .map_or(&write.before, |effect| &effect.before);
                    ramp_lines(
                        stored::flag_of(self.view, &object).as_ref(),
                        ramp,
                        self.change,
                        Policy::from_json(before).ok(),
                    )
                }
                (_, _, Some(_)) if self.keeps() => {
                    let step = self.kept_step().unwrap_or("its step".into());
                    vec![format!("+ End the rollout, and keep it at {step}")]
                }
                (_, _, Some(effect)) => {
                    let mut diff = diff::in_view(self.view, &object, &effect.before, &effect.after);
                    // What has changed may be outside the policy.
                    for (used, value) in effect
                        .used(&object)
                        .into_iter()
                        .filter(|_| self.why_returned().is_some())
                    {
                        let lines = diff::of(&used, &Value::Null, value).lines.into_iter();
                        diff.lines.extend(lines.map(|line| {
                            format!("  With {used}: {}", line.trim_start_matches("+ "))
                        }));
                    }
                    return Some(diff);
                }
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
                _ => {
                    return Some(diff::in_view(
                        self.view,
                        &object,
                        &write.before,
                        &write.value,
                    ));
                }
            };
        Some(diff::with_lines(&object, lines))
    }

    /// What its author and its approver should know. A change that is no longer open has no warnings.
    pub(crate) fn warnings(&self, outcome: Option<&Outcome<'_>>) -> Vec<Warning> {
        let (view, change) = (self.view, self.change);
        if !change.state.is_open() {
            return Vec::new();
        }
        let effects = self.effects();
        let set = ChangeSet {
            before: view,
            caller: self.caller,
            writes: &self.writes(&effects),
            is_restore: false,
            pending: Some(self.key),
            naming: if change.writes.len() > 1 {
                Naming::Object
            } else {
                Naming::None
            },
        };
        let mut found = set.warnings(outcome);
        if let Some(ramp) = &change.rollout {
            let own = self.variant_warnings();
            found.retain(|one| !own.contains(one));
            found.extend(own);
            found.extend(wording::warnings(
                ramp,
                Policy::from_json(&change.writes[0].before).ok().as_ref(),
            ));
        }
        let mut note = |message: String| found.push(Code::PendingChange.warning(message));
        if let Some(why) = self.why_returned() {
            note(format!("it needs a new approval: {why}"));
        }
        for (write, object) in change.writes.iter().zip(change.objects()) {
            let is_on =
                |policy: &Value| Policy::from_json(policy).is_ok_and(|policy| policy.enabled);
            let is_edit = write.op == PendingOp::Put && !write.enables() && !is_on(&write.value);
            if is_edit
                && effects
                    .get(&object)
                    .is_some_and(|effect| is_on(&effect.after))
            {
                note(format!(
                    "{} is on by then, so this change is served at once",
                    object.key()
                ));
            }
        }
        let is_off = |policy| stored::policy(view, &policy).is_some_and(|one| !one.enabled);
        if change.step > 0 && change.objects().any(is_off) {
            note(
                "its flag is off, so it cannot continue; enable the flag, and then resume it"
                    .into(),
            );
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
        if let Some(why) = hidden::why_inapplicable(view, self.caller, self.key) {
            note(format!("it cannot be applied now: {why}"));
        }
        if change.state != PendingState::Active
            && change.step == 0
            && change.at_ms.is_some_and(|ms| ms < self.now_ms)
        {
            note("its time has passed, so it is applied as soon as it may go ahead".into());
        }
        found.extend(self.conflicts().take(WARNINGS_MAX));
        found.extend(self.other_schedules());
        found
    }

    /// The warnings about the variant that it rolls out.
    pub fn variant_warnings(&self) -> Vec<Warning> {
        let (Some(ramp), Some(policy)) = (&self.change.rollout, self.change.objects().next())
        else {
            return Vec::new();
        };
        let mut found = served::rolled_back(self.view, &policy, Some(self.key), |one| {
            one == ramp.variant
        });
        if let Some(flag) = stored::document::<Flag>(self.view, &policy.sibling(Kind::Flag)) {
            let flag = flag.under(stored::policy(self.view, &policy).as_ref());
            found.extend(served::off_variant_raised(&flag, &ramp.variant));
        }
        found
    }

    /// If it is scheduled, names the other scheduled changes of its flags and segments.
    fn other_schedules(&self) -> Vec<Warning> {
        let time = |change: &PendingChange| change.at_ms.filter(|_| change.step == 0);
        let mut others = BTreeMap::new();
        for object in self
            .change
            .objects()
            .filter(|_| time(self.change).is_some())
        {
            let mut related = match object.kind() {
                Kind::Policy => vec![object.sibling(Kind::Flag)],
                Kind::Flag => {
                    let environments = self.view.environments().cloned();
                    environments
                        .map(|key| ObjectId::policy(key, object.key()))
                        .collect()
                }
                _ => Vec::new(),
            };
            related.push(object);
            for (key, other) in related.iter().flat_map(|one| self.view.pending_on(one)) {
                // I12
                if **key != *self.key && self.caller.may_see_pending(self.view, key) {
                    others.extend(time(other).map(|at_ms| ((at_ms, key.clone()), other.clone())));
                }
            }
        }
        let notes = others
            .into_iter()
            .take(WARNINGS_MAX)
            .map(|((at_ms, key), other)| {
                let at = crate::time::in_words(at_ms);
                let title = title::of_pending(self.view, &other);
                Code::Note.warning(format!("{key} ({title}) is also scheduled, for {at}"))
            });
        notes.collect()
    }

    /// Its next writes, with the values that they will have at their turn.
    fn writes(&self, effects: &BTreeMap<ObjectId, PendingEffect>) -> Vec<RequestedWrite> {
        let writes = self.change.writes.iter().filter_map(|write| {
            let object = write.object()?;
            // Only the first step of a rollout turns its flag on.
            if self.change.step > 0 || self.change.shortcut.is_some() {
                return None;
            }
            // The rule that a rollout writes needs no check.
            if write.op == PendingOp::Rollout {
                return Some(RequestedWrite::new(
                    object,
                    Operation::Enable(true),
                    Expected::Any,
                ));
            }
            write.asked(
                effects
                    .get(&object)
                    .map_or(&write.value, |effect| &effect.after),
            )
        });
        writes.collect()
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

/// Quotes the kill switches that the planner cleared when it applied a change.
pub fn lifted_by(change: &PendingChange) -> Vec<Warning> {
    let warnings = change.writes.iter().filter_map(|write| {
        let is_deleted = write.op == PendingOp::Delete;
        let lifted = Lifted::cleared(write.object()?, write.lifted.clone()?, is_deleted);
        Some(crate::warnings::turns_on(&lifted))
    });
    warnings.collect()
}

/// Which variants are served shows in the policy. In a flag's diff, one would look added or deleted.
fn with_common_variants([one, other]: [&Value; 2]) -> [Value; 2] {
    [(one, other), (other, one)].map(|(own, other)| {
        let mut own = own.clone();
        if let Some((Value::Object(variants), others)) =
            own.get_mut("variants").zip(other.get("variants"))
        {
            variants.retain(|name, _| others.get(name).is_some());
        }
        own
    })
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

fn ramp_lines(
    flag: Option<&Flag>,
    ramp: &Ramp,
    change: &PendingChange,
    before: Option<Policy>,
) -> Vec<String> {
    let mut lines = before.map_or(vec!["+ State: on".into()], |before| {
        let mut after = before.clone();
        after.enabled = true;
        if ramp.from_percent.is_none() {
            after.default = Policy::serving(&ramp.control, true).default;
        }
        Outline::from(labelled(flag, before)).diff(&labelled(flag, after).into())
    });
    // The edit of its start is past, and would read as what a resume does.
    if change.step > 0 && change.state.is_open() {
        lines.clear();
    }
    lines.extend(
        wording::plan(flag, ramp, &change.definitions)
            .iter()
            .map(|line| format!("+ {line}")),
    );
    lines
}
