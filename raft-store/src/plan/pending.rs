//! The transitions of pending changes (I13).
//!
//! A step and the record that it was applied are one change set, and only an active change takes a step. So each step
//! happens once, after its approval and before any cancellation or suspension, whichever node leads.

use std::collections::BTreeSet;

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Policy};
use serde_json::{Value, json};

use super::approvals::{self, Approved, parsed};
use super::{Authority, Decided, Draft, Refused};
use crate::machine::Machine;
use crate::model::command::{Expected, ObjectId, ObjectKind, Origin, Refusal};
use crate::model::level::Planted;
use crate::model::request::{Operation, Rejection, Request, RequestedWrite};
use crate::model::values::{
    PendingAction, PendingChange, PendingEvent, PendingOp, PendingScope, PendingState, Ramp,
    StoredValue,
};

const TIMELINE_LEN_MAX: usize = 100;
/// The open changes of one object at most, which bounds the work of a kill switch.
const PER_OBJECT_MAX: usize = 100;
/// All unfinished changes together. Suspending all of them fits into one entry.
const BYTES_MAX: usize = 16 << 20;

type Decision = Result<(Decided, Machine), Refused>;

/// A pending change while one action is applied to it.
pub(super) struct Transition<'a> {
    pub(super) draft: &'a Draft,
    pub(super) origin: &'a Origin,
    pub(super) id: ObjectId,
    pub(super) change: PendingChange,
}

pub(super) fn decide(
    draft: &Draft,
    origin: &Origin,
    asked: &RequestedWrite,
    action: &PendingAction,
) -> Decision {
    let action = action.clone();
    let id = asked.object.clone();
    if let PendingAction::Create(change) = action {
        return Transition {
            draft,
            origin,
            id,
            change: *change,
        }
        .create();
    }
    let Some(found) = draft.machine.object(&id) else {
        return Err(Refusal::NotFound { object: id }.into());
    };
    if !asked.expected.holds(Some(found.version)) {
        return Err(Refusal::Conflict {
            object: id,
            expected: asked.expected,
            found: Some(found.version),
        }
        .into());
    }
    let change = PendingChange::parse(&found.value)
        .map_err(|faults| Refusal::Invalid { write: 0, faults })?;
    Transition {
        draft,
        origin,
        id,
        change,
    }
    .take(action)
}

fn invalid(fault: Fault) -> Refusal {
    Refusal::Invalid {
        write: 0,
        faults: vec![fault],
    }
}

fn put(object: ObjectId, value: &Value) -> RequestedWrite {
    let operation = Operation::Put(value.to_string().into());
    RequestedWrite::new(object, operation, Expected::Any)
}

impl Transition<'_> {
    pub(super) fn record(&mut self, event: &str, detail: impl Into<String>) {
        let timeline = &mut self.change.timeline;
        if timeline.len() >= TIMELINE_LEN_MAX {
            timeline.remove(1);
        }
        timeline.push(PendingEvent {
            event: event.into(),
            at_ms: self.draft.time_ms,
            version: self.draft.version.get(),
            by: self.origin.actor.to_string(),
            detail: detail.into(),
        });
    }

    fn record_with_reason(&mut self, event: &str) {
        self.record(event, self.origin.reason.as_deref().unwrap_or_default());
    }

    /// The circumstances have changed, so the approval no longer counts.
    pub(super) fn suspend(&mut self, why: impl Into<String>) {
        (self.change.state, self.change.approved_by, self.change.held) =
            (PendingState::Suspended, None, None);
        self.record("suspended", why);
    }

    pub(super) fn lapse(&mut self, object: &ObjectId) {
        (self.change.state, self.change.held) = (PendingState::Lapsed, None);
        self.record("lapsed", format!("another change wrote the {object}"));
    }

    fn is(&self, planted: Planted) -> bool {
        self.draft.machine.features().has(planted)
    }

    fn stored(&self, object: &ObjectId) -> Option<&str> {
        self.draft.machine.object(object).map(|found| &*found.value)
    }

    fn conflicting(&self) -> Option<ObjectId> {
        self.change
            .objects()
            .find(|object| !self.change.fits(object, self.stored(object)))
    }

    fn blocked(&self, why: String) -> Refused {
        let why = format!("pending change {} {why}", self.id.key());
        Rejection::WrongState(self.id.clone(), why).into()
    }

    /// Makes it active, unless it waits for an approval.
    fn proceed(&mut self) {
        let waits = self.change.needs_approval
            && self.change.approved_by.is_none()
            && !self.is(Planted::SkipsApproval);
        let (change, now_ms) = (&mut self.change, self.draft.time_ms);
        change.state = if waits {
            PendingState::AwaitingApproval
        } else {
            PendingState::Active
        };
        change.due_ms = match change.started_rollout() {
            Some(ramp) => now_ms + u64::from(ramp.every_seconds) * 1_000,
            None => now_ms.max(change.at_ms.unwrap_or(0)),
        };
    }

    /// Adds the environments that require approval by now. An approval that did not cover them is void.
    fn note_gates(&mut self) {
        let machine = &self.draft.machine;
        let gated = self.change.writes.iter().filter_map(|write| {
            let object = write.object()?;
            let is_harmless = match write.op {
                PendingOp::Disable => approvals::is_kill_switch(machine, &object),
                PendingOp::Put => {
                    approvals::is_harmless(machine, &object, Some(&write.value.to_string()))
                }
                _ => false,
            };
            (!is_harmless).then(|| approvals::gated(machine, &object))
        });
        for environment in BTreeSet::from_iter(gated.flatten()) {
            self.change.needs_approval = true;
            if !self.change.environments.contains(&environment) {
                self.change.environments.push(environment);
                self.change.approved_by = None;
            }
        }
    }

    fn check_size(&self, more: usize) -> Result<(), Refusal> {
        match self.draft.machine.pending_bytes() + more <= BYTES_MAX {
            true => Ok(()),
            false => Err(Refusal::Quota {
                what: "bytes of open pending changes".into(),
                max: BYTES_MAX as u64,
            }),
        }
    }

    fn create(mut self) -> Decision {
        self.change.check().map_err(invalid)?;
        let (machine, objects) = (&self.draft.machine, Vec::from_iter(self.change.objects()));
        for (write, object) in self.change.writes.iter_mut().zip(&objects) {
            if write.is_bound() {
                write.before = parsed(machine.object(object).map(|found| &*found.value));
            }
            if machine.pending_on(object).count() >= PER_OBJECT_MAX {
                return Err(Refusal::Quota {
                    what: "open pending changes of one object".into(),
                    max: PER_OBJECT_MAX as u64,
                }
                .into());
            }
        }
        if let Some(ramp) = &mut self.change.rollout {
            let policy = &objects[0];
            if let Some((key, _)) = machine
                .pending_on(policy)
                .find(|(_, other)| other.rollout.is_some())
            {
                let why = format!("the {policy} already has the rollout {key}; abort it first");
                return Err(Rejection::WrongState(policy.clone(), why).into());
            }
            let before = Policy::from_json(&self.change.writes[0].before).ok();
            ramp.choose_variants(&super::flag_of(machine, policy)?, before.as_ref())
                .map_err(invalid)?;
        }
        let named = |object: &ObjectId| match object.kind() {
            ObjectKind::Environment => Some(object.key().to_owned()),
            _ => object.environment().map(ToString::to_string),
        };
        let named = Vec::from_iter(BTreeSet::from_iter(objects.iter().filter_map(named)));
        let scope = match &named[..] {
            [] => PendingScope::Shared,
            [only] => PendingScope::Environment(only),
            _ => PendingScope::Several,
        };
        self.id = ObjectId::pending(scope.key(self.draft.version.get()));
        let overridden_by = self.change.approved_by.take();
        self.change.environments = named;
        self.note_gates();
        self.change.approved_by = overridden_by;
        self.proceed();
        self.record_with_reason(if self.change.state == PendingState::Active {
            "scheduled"
        } else {
            "requested"
        });
        if self.change.approved_by.is_some() {
            self.record_with_reason("overridden");
        }
        self.check_size(json!(self.change).to_string().len())?;
        // What could not be applied now is refused now.
        self.decide(self.step(), Approved::Everywhere, false)?;
        self.save()
    }

    fn take(mut self, action: PendingAction) -> Decision {
        use PendingState::{Active, AwaitingApproval, Paused, Suspended};
        let state = self.change.state;
        match (action, state) {
            (PendingAction::Approve { id, is_override }, AwaitingApproval) => {
                if !is_override && self.change.authors.iter().any(|author| author.id == id) {
                    return Err(self.blocked("needs the approval of another person".into()));
                }
                self.change.approved_by = Some(self.origin.actor.to_string());
                self.proceed();
                self.record_with_reason(if is_override {
                    "overridden"
                } else {
                    "approved"
                });
            }
            (PendingAction::Cancel, _) if state.is_open() => {
                if !self.is(Planted::IgnoresCancel) {
                    self.change.state = PendingState::Cancelled;
                }
                self.record_with_reason("cancelled");
                return self.take_back();
            }
            (PendingAction::Pause, Active) => {
                (self.change.state, self.change.held) = (Paused, None);
                self.record_with_reason("paused");
            }
            (PendingAction::Resume(author), Paused | Suspended) => {
                if let Some(object) = self.conflicting() {
                    return Err(self.blocked(format!(
                        "no longer fits the {object}; restore that first, for example by enabling \
                         the flag, or cancel the change"
                    )));
                }
                self.check_size(0)?;
                if state == Suspended {
                    self.change
                        .authors
                        .retain(|earlier| earlier.id != author.id);
                    self.change.authors.push(author);
                }
                self.note_gates();
                self.proceed();
                self.record_with_reason("resumed");
                if self.change.state == AwaitingApproval {
                    self.record_with_reason("requested");
                }
            }
            (PendingAction::Apply(evidence), Active) => {
                self.change.evidence = evidence;
                return self.apply();
            }
            (PendingAction::Hold(why), Active) => {
                if self.change.held.is_none() {
                    self.record("held", why.as_str());
                }
                self.change.held = Some(why);
            }
            (PendingAction::Miss, Active) => {
                self.suspend("its time passed more than an hour ago; resume it to apply it now")
            }
            (PendingAction::RollBack(evidence), _) if state.is_open() => {
                self.change.state = PendingState::RolledBack;
                self.record("rolled_back", evidence.summary.as_str());
                self.change.evidence = Some(evidence);
                return self.take_back();
            }
            (PendingAction::Receipt(receipt), _) if self.change.awaits_receipt() => {
                let rest = if receipt.complete {
                    ""
                } else {
                    "; the receipt is incomplete"
                };
                self.record(
                    "receipt",
                    format!(
                        "{} of {} clients have the rollback{rest}",
                        receipt.acknowledged, receipt.connected
                    ),
                );
                self.change.receipt = Some(receipt);
            }
            _ => return Err(self.blocked(format!("is {}; nothing was changed", state.words()))),
        }
        self.save()
    }

    /// The writes of the next step.
    fn step(&self) -> Vec<RequestedWrite> {
        let (change, name) = (&self.change, self.change.rule_name());
        let (Some(ramp), Some(policy)) = (&change.rollout, change.objects().next()) else {
            return change
                .writes
                .iter()
                .filter_map(|write| write.asked())
                .collect();
        };
        let written = parsed(self.stored(&policy));
        let mut next =
            Policy::from_json(&written).unwrap_or_else(|_| Policy::serving(&ramp.control, true));
        ramp.apply(&mut next, &name, change.step);
        let mut writes = vec![put(policy.clone(), &next.to_json_like(&written))];
        if let (Some(metric), Some(environment), 0) =
            (&ramp.metric, policy.environment(), change.step)
        {
            let config = json!({"flag": policy.key(), "control": ramp.control, "metrics": [metric], "min_subjects": ramp.min_subjects,
                "description": format!("The guard of rollout {}", self.id.key())});
            writes.push(RequestedWrite {
                expected: Expected::Absent,
                ..put(ObjectId::experiment(environment.clone(), name), &config)
            });
        }
        writes
    }

    fn apply(mut self) -> Decision {
        if let Some(object) = self
            .conflicting()
            .filter(|_| !self.is(Planted::RepeatsSteps))
        {
            self.lapse(&object);
            return self.save();
        }
        self.note_gates();
        self.proceed();
        if self.change.state != PendingState::Active {
            self.record("requested", "approval is required by now");
            return self.save();
        }
        let (writes, unapplied) = (self.step(), self.change.clone());
        if !self.is(Planted::RepeatsSteps) {
            self.change.step += 1;
        }
        self.change.held = None;
        let percent = self
            .change
            .started_rollout()
            .map(|ramp| format!("{}%", ramp.steps[self.change.step - 1]));
        if self.change.step
            >= self
                .change
                .rollout
                .as_ref()
                .map_or(1, |ramp| ramp.steps.len())
        {
            self.change.state = PendingState::Applied;
            self.record("applied", percent.unwrap_or_default());
        } else {
            self.proceed();
            self.record("step", percent.unwrap_or_default());
        }
        let approved = match self.change.approved_by {
            _ if self.is(Planted::SkipsApproval) => Approved::Everywhere,
            Some(_) => Approved::In(&self.change.environments),
            None => Approved::In(&[]),
        };
        match self.decide(writes, approved, false) {
            Err(refused) => {
                self.change = unapplied;
                self.suspend(format!(
                    "it cannot be applied: {}",
                    explained(refused.rejection)
                ));
                self.save()
            }
            applied => applied,
        }
    }

    /// Saves it, and removes what a rollout has put into the policy. That needs no approval.
    fn take_back(&mut self) -> Decision {
        self.change.held = None;
        let policy = self
            .change
            .started_rollout()
            .and(self.change.objects().next());
        let writes = policy.and_then(|policy| {
            let written = parsed(self.stored(&policy));
            let mut next = Policy::from_json(&written).ok()?;
            Ramp::remove_rule(&mut next, &self.change.rule_name());
            // A flag that the rollout enabled is disabled again.
            let before = Policy::from_json(&self.change.writes[0].before);
            next.enabled &= before.is_ok_and(|before| before.enabled);
            Some(put(policy, &next.to_json_like(&written)))
        });
        self.decide(Vec::from_iter(writes), Approved::Everywhere, true)
    }

    fn save(&self) -> Decision {
        self.decide(Vec::new(), Approved::In(&[]), false)
    }

    /// Decides these writes together with the new state of the pending change.
    fn decide(
        &self,
        mut writes: Vec<RequestedWrite>,
        approved: Approved<'_>,
        is_rollback: bool,
    ) -> Decision {
        writes.push(put(self.id.clone(), &json!(self.change)));
        let request = Request::new(writes, self.origin.clone());
        self.draft.decide_writes(
            &request,
            Authority {
                approved,
                pending: Some(&self.id),
                is_rollback,
            },
        )
    }
}

fn explained(rejection: Rejection) -> String {
    let refusal = match rejection {
        Rejection::ApprovalRequired(_, why) | Rejection::WrongState(_, why) => return why,
        Rejection::Other(refusal) => refusal,
    };
    match refusal {
        Refusal::NotFound { object } => format!("there is no {object}"),
        Refusal::Conflict { object, .. } => format!("the {object} has changed"),
        Refusal::InUse { object, .. } => format!("the {object} is still in use"),
        Refusal::Invalid { faults, .. } => {
            faults.first().map(ToString::to_string).unwrap_or_default()
        }
        Refusal::Quota { what, max } => format!("at most {max} {what} are allowed"),
        other => format!("{other:?}"),
    }
}
