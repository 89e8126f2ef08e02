//! Writes the records of disables and of their alerts, and checks every write that would undo one (I14).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Flag, Policy, is_enabled};
use serde_json::{Value, json};

use super::approvals::parsed;
use super::{Authority, Decided, DraftBatch, Refused};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Origin, Refusal, Write};
use crate::model::level::Planted;
use crate::model::request::{Operation, Request};
use crate::model::values::{KillSwitch, PendingChange, PendingState, StoredValue};

/// How a write changes what a disabled flag serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lift {
    /// It enables the policy.
    Enables,
    /// It deletes the policy, so callers get the default in their code.
    Deletes,
    /// It archives the flag, with the same result.
    Archives,
    /// It changes the value that is served while the flag is off.
    ChangesOffValue,
}

impl Lift {
    /// Compares the texts of a flag and of its disabled policy, each before and after a write.
    pub fn find(flag: [Option<&str>; 2], policy: [Option<&str>; 2]) -> Option<Self> {
        let Some(new_policy) = policy[1] else {
            return Some(Self::Deletes);
        };
        if is_enabled(new_policy) == Some(true) {
            return Some(Self::Enables);
        }
        // A value that cannot be parsed is refused anyway.
        let [old, new] = [0, 1].map(|side| {
            let flag = Flag::parse_stored(flag[side]?).ok()?;
            let off = Policy::parse_stored(policy[side]?)
                .ok()?
                .off(&flag)
                .to_owned();
            Some((flag.archived, flag.variants.get(&off)?.clone()))
        });
        let ((was_archived, old_value), (is_archived, new_value)) = old.zip(new)?;
        if is_archived && !was_archived {
            return Some(Self::Archives);
        }
        (old_value != new_value).then_some(Self::ChangesOffValue)
    }
}

/// A kill switch that a change set would undo.
#[derive(Clone, Debug)]
pub struct Lifted {
    /// The disabled policy.
    pub policy: ObjectId,
    /// Its record.
    pub record: KillSwitch,
    /// What the change set does.
    pub lift: Lift,
}

impl Lifted {
    /// A record that the planner cleared, because its policy was deleted or else enabled.
    pub fn cleared(policy: ObjectId, record: KillSwitch, is_deleted: bool) -> Self {
        let lift = if is_deleted {
            Lift::Deletes
        } else {
            Lift::Enables
        };
        Self {
            policy,
            record,
            lift,
        }
    }
}

/// `enables f in production, which was disabled by …`.
impl fmt::Display for Lifted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.lift {
            Lift::Enables => "enables",
            Lift::Deletes => "deletes the policy of",
            Lift::Archives => "archives",
            Lift::ChangesOffValue => "changes the off value of",
        };
        let flag = self.policy.key();
        let environment = self.policy.environment().map_or("", |key| key.as_str());
        let record = &self.record;
        write!(f, "{verb} {flag} in {environment}, which was {record}")
    }
}

/// The kill switches that writing these values would undo. `None` deletes.
pub fn lifted(machine: &Machine, values: &BTreeMap<&ObjectId, Option<&str>>) -> Vec<Lifted> {
    let mut policies = BTreeSet::new();
    for object in values.keys().filter(|_| machine.has_kill_switches()) {
        match object.kind() {
            Kind::Policy => policies.extend([(*object).clone()]),
            Kind::Flag => {
                let environments = machine.environments().cloned();
                policies.extend(environments.map(|key| ObjectId::policy(key, object.key_arc())));
            }
            _ => {}
        }
    }
    let texts = |object: &ObjectId| {
        let before = machine.object(object).map(|found| &*found.value);
        [before, values.get(object).copied().unwrap_or(before)]
    };
    let lifted = policies.into_iter().filter_map(|policy| {
        let record = machine.kill_switch(&policy)?;
        let lift = Lift::find(texts(&policy.sibling(Kind::Flag)), texts(&policy))?;
        Some(Lifted {
            policy,
            record,
            lift,
        })
    });
    lifted.collect()
}

pub(super) fn update(
    draft: &DraftBatch,
    request: &Request,
    authority: Authority<'_>,
    decided: &mut Decided,
) -> Result<(), Refused> {
    let machine = &draft.machine;
    accept_restored(draft, decided)?;
    let own = authority.pending.map(|(_, change)| change);
    let values = decided.values();
    let deleted = values
        .iter()
        .filter(|(object, value)| object.kind() == Kind::Policy && value.is_none());
    let alerted = deleted.map(|(policy, _)| policy.sibling(Kind::Alert));
    let alerted = alerted.filter(|record| machine.object(record).is_some());
    let mut records = Vec::from_iter(alerted.map(|record| (record, None)));
    for lifted in lifted(machine, &values) {
        // A preview follows the definitions of its flags.
        let environment = lifted.policy.environment();
        let follows = environment.is_some_and(|key| machine.is_preview(key.as_str()))
            && !decided.index.contains_key(&lifted.policy);
        if !follows && !machine.features().has(Planted::IgnoresKillSwitch) {
            check(&lifted, &request.origin, own, decided)?;
        }
        if matches!(lifted.lift, Lift::Enables | Lift::Deletes) {
            records.push((lifted.policy.sibling(Kind::KillSwitch), None));
        }
    }
    let disabled = match own {
        None => {
            let changes = request.changes();
            let disables = changes.filter(|write| write.operation == Operation::Enable(false));
            disables.map(|write| write.object.clone()).collect()
        }
        Some(change) => Vec::from_iter(rolled_back(draft, change, decided)),
    };
    for policy in disabled {
        debug_assert_eq!(
            decided
                .value_after(machine, &policy)
                .and_then(|text| is_enabled(&text)),
            Some(false)
        );
        if let Some(firings) = request.origin.alerts.clone() {
            let mut record = machine.alert_record(&policy);
            if !record.add(firings) {
                let why = format!("these alerts have already disabled the {policy}");
                return Err(Refusal::WrongState(policy, why).into());
            }
            records.push((policy.sibling(Kind::Alert), Some(json!(record))));
        }
        let record = record(draft, &request.origin, &policy);
        records.push((policy.sibling(Kind::KillSwitch), Some(json!(record))));
    }
    if let Some(change) = own.filter(|_| authority.is_rollback)
        && change.state == PendingState::Cancelled
        && let Some((policy, record)) = change.objects().next().zip(change.writes[0].lifted.clone())
        && let Some(record) = restored(draft, decided, &policy, record)
    {
        records.push((policy.sibling(Kind::KillSwitch), Some(json!(record))));
    }
    let writes = records.into_iter().map(|(object, value)| Write {
        object,
        value: value.map(|value| value.to_string().into()),
        expected: Expected::Any,
    });
    decided.writes.extend(writes);
    Ok(())
}

/// A lifted record as it comes back, if its policy is off afterwards and has none. It gets this version, so that it also
/// stops the files and enables from the time in between.
fn restored(
    draft: &DraftBatch,
    decided: &Decided,
    policy: &ObjectId,
    record: KillSwitch,
) -> Option<KillSwitch> {
    let is_off = is_enabled(&decided.value_after(&draft.machine, policy)?) == Some(false);
    let version = draft.version.get();
    (is_off && draft.machine.kill_switch(policy).is_none())
        .then_some(KillSwitch { version, ..record })
}

/// Refuses every write of a record but that of an undo. The node has compared its value with the history.
fn accept_restored(draft: &DraftBatch, decided: &mut Decided) -> Result<(), Refusal> {
    for at in 0..decided.writes.len() {
        let Write { object, value, .. } = &decided.writes[at];
        let record = match object.kind() {
            Kind::KillSwitch => value.as_ref().and_then(|text| KillSwitch::parse(text).ok()),
            Kind::Alert => None,
            _ => continue,
        };
        let policy = object.sibling(Kind::Policy);
        let Some(record) = record.and_then(|record| restored(draft, decided, &policy, record))
        else {
            let message = "a kill switch cannot be edited; disable or enable the flag";
            return Err(Refusal::Invalid {
                write: decided.at(object),
                faults: vec![Fault::new("", message)],
            });
        };
        decided.writes[at].value = Some(json!(record).to_string().into());
    }
    Ok(())
}

fn check(
    lifted: &Lifted,
    origin: &Origin,
    own: Option<&PendingChange>,
    decided: &Decided,
) -> Result<(), Refusal> {
    let Lifted { policy, record, .. } = lifted;
    // An enable that was requested before the hold does not answer it.
    let is_explicit = lifted.lift == Lift::Enables
        && decided.switched.contains(policy)
        && own.is_none_or(|change| change.created() > record.version);
    if is_explicit || !record.stops(origin.base) {
        return Ok(());
    }
    let why = match record.hold {
        true => format!("only an explicit enable lifts a hold, but this {lifted}"),
        false => format!("a kill switch is newer than this change, which {lifted}"),
    };
    Err(Refusal::KillSwitch(policy.clone(), why))
}

/// The policy that a guard's rollback leaves off in this entry, unless a person's record says more.
fn rolled_back(draft: &DraftBatch, change: &PendingChange, decided: &Decided) -> Option<ObjectId> {
    let is_now = change.state == PendingState::RolledBack
        && change.latest("rolled_back")?.version == draft.version.get();
    let policy = change
        .objects()
        .next()
        .filter(|_| is_now && change.step > 0)?;
    let is_off = is_enabled(&decided.value_after(&draft.machine, &policy)?) == Some(false);
    (is_off && draft.machine.kill_switch(&policy).is_none()).then_some(policy)
}

fn record(draft: &DraftBatch, origin: &Origin, policy: &ObjectId) -> KillSwitch {
    let machine = &draft.machine;
    let environment = policy.environment().map(|key| key.shared());
    let settings = environment.and_then(|key| machine.object(&ObjectId::environment_object(key)));
    let settings: Value = parsed(settings.map(|found| &*found.value));
    let earlier = machine.kill_switch(policy);
    let hold = origin.hold
        || settings["hold_disables"] == true
        || earlier.as_ref().is_some_and(|earlier| earlier.hold);
    let version = draft.version.get();
    let placeholder = match machine.object(policy) {
        None => Some(version),
        Some(_) => earlier.as_ref().and_then(|earlier| earlier.placeholder),
    };
    match (earlier, origin.reason.as_deref()) {
        // Neither a repetition without a reason nor an alert may erase the one that names the incident.
        (Some(earlier), reason)
            if earlier.reason.is_some()
                && (reason.is_none() || origin.alerts.clone().is_some()) =>
        {
            KillSwitch {
                version,
                hold,
                ..earlier
            }
        }
        (_, reason) => KillSwitch {
            by: origin.actor.to_string(),
            at_ms: draft.time_ms,
            reason: reason.map(Into::into),
            version,
            hold,
            placeholder,
        },
    }
}
