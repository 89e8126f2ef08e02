//! Writes the records of disables and of their alerts, and checks every write that would undo one (I14).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use pennon_evaluator::Fault;
use pennon_evaluator::document::{Document, Flag, Policy, is_enabled};
use serde_json::json;

use super::{Authority, Decided, DraftBatch, Refused, switches};
use crate::machine::Machine;
use crate::model::command::{Expected, Kind, ObjectId, Origin, Refusal, Write};
use crate::model::level::{FEATURE_LEVEL, Planted};
use crate::model::request::{Operation, Request};
use crate::model::values::{
    BeforeDisable, KillSwitch, PendingChange, PendingState, StoredValue, SwitchState,
};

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
            return policy[0].map(|_| Self::Deletes);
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
        if old_value != new_value {
            return Some(Self::ChangesOffValue);
        }
        (is_archived && !was_archived).then_some(Self::Archives)
    }

    /// Whether it retires the flag. A kill switch does not stop that; the services that read the flag do.
    pub fn retires(self) -> bool {
        matches!(self, Self::Deletes | Self::Archives)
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
        let record = machine.lasting_kill_switch(&policy)?;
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
    let witness = Witness::of(draft, request, authority);
    accept_undo(draft, witness, decided)?;
    let own = authority.pending.map(|(_, change)| change);
    let values = decided.values();
    let deleted = values
        .iter()
        .filter(|(object, value)| object.kind() == Kind::Policy && value.is_none());
    let alerted = deleted.map(|(policy, _)| policy.sibling(Kind::Alert));
    let alerted = alerted.filter(|record| machine.object(record).is_some());
    let mut records = Vec::from_iter(alerted.map(|record| (record, None)));
    let mut ended = BTreeSet::new();
    for lifted in lifted(machine, &values) {
        // A preview follows the definitions of its flags.
        let environment = lifted.policy.environment();
        let follows = environment.is_some_and(|key| machine.is_preview(key.as_str()))
            && !decided.index.contains_key(&lifted.policy);
        if !follows && !machine.features().has(Planted::IgnoresKillSwitch) {
            check(&lifted, witness, decided)?;
        }
        let record = lifted.policy.sibling(Kind::KillSwitch);
        let is_ended = match lifted.lift {
            Lift::Enables => true,
            // The previous release expects a policy beside each record.
            Lift::Deletes => machine.level() < FEATURE_LEVEL,
            Lift::Archives | Lift::ChangesOffValue => false,
        };
        if is_ended {
            ended.insert(record);
        }
    }
    ended.extend(in_deleted_environments(machine, &values));
    ended.retain(|record| !values.contains_key(record));
    records.extend(ended.into_iter().map(|record| (record, None)));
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
        let before = before_disable(draft, &policy, own.is_some());
        let record = record(draft, &request.origin, &policy, before);
        records.push((policy.sibling(Kind::KillSwitch), Some(json!(record))));
    }
    if let Some(change) = own.filter(|_| authority.is_rollback)
        && change.state == PendingState::Cancelled
        && let Some((policy, record)) = change.objects().next().zip(change.writes[0].lifted.clone())
        && machine.kill_switch(&policy).is_none()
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

fn in_deleted_environments(
    machine: &Machine,
    values: &BTreeMap<&ObjectId, Option<&str>>,
) -> Vec<ObjectId> {
    let mut records = Vec::new();
    for (object, value) in values {
        if object.kind() == Kind::Environment
            && value.is_none()
            && let Ok(environment) = object.key().parse()
        {
            for kind in [Kind::KillSwitch, Kind::PartialKillSwitch] {
                let own = machine.objects(kind, Some(&environment), None);
                records.extend(own.map(|(record, _)| record.clone()));
            }
        }
    }
    records
}

/// Says which kill switches the author of a change set has seen.
#[derive(Clone, Copy)]
struct Witness {
    /// The author has seen those up to this version.
    base: Option<u64>,
    /// For `flag enable`, which quotes the record: the same.
    enable_base: u64,
}

impl Witness {
    fn of(draft: &DraftBatch, request: &Request, authority: Authority<'_>) -> Self {
        let now = draft.version.get();
        // Nobody has seen a version that does not exist yet, and a backup knows no later kill switch.
        let named = request.origin.base;
        let named = named.filter(|base| *base < now && request.onto.is_none());
        let Some((id, change)) = authority.pending else {
            return Self {
                base: named,
                enable_base: now,
            };
        };
        // A stored change passed this check when it was created, against every older record.
        let is_stored = draft.machine.pending(id.key()).is_some();
        let created = change.created().saturating_sub(1);
        let base = if is_stored || change.rollout.is_some() {
            Some(created)
        } else {
            named
        };
        Self {
            base,
            enable_base: created,
        }
    }

    fn has_seen(self, record: &KillSwitch) -> bool {
        self.base.is_some_and(|base| base >= record.version)
    }
}

/// A lifted record as it comes back, if its policy is off afterwards. It gets this version, so that it also stops the
/// files and enables from the time in between.
fn restored(
    draft: &DraftBatch,
    decided: &Decided,
    policy: &ObjectId,
    record: KillSwitch,
) -> Option<KillSwitch> {
    let is_off = is_enabled(&decided.value_after(&draft.machine, policy)?) == Some(false);
    let version = draft.version.get();
    is_off.then_some(KillSwitch { version, ..record })
}

/// Refuses every write of a record but that of an undo, which removes one or brings one back. The node has checked
/// that the value is a real one.
fn accept_undo(draft: &DraftBatch, witness: Witness, decided: &mut Decided) -> Result<(), Refusal> {
    for at in 0..decided.writes.len() {
        let Write { object, value, .. } = &decided.writes[at];
        if !matches!(object.kind(), Kind::KillSwitch | Kind::Alert) {
            continue;
        }
        let not_editable = || {
            let message = "a kill switch cannot be edited; disable or enable the flag";
            Refusal::Invalid {
                write: decided.at(object),
                faults: vec![Fault::new("", message)],
            }
        };
        let policy = object.sibling(Kind::Policy);
        if object.kind() == Kind::Alert {
            return Err(not_editable());
        }
        let current = draft.machine.lasting_kill_switch(&policy);
        if let Some(current) = current.filter(|current| !witness.has_seen(current)) {
            let why =
                format!("this replaces a kill switch that is newer: the {policy} was {current}");
            return Err(Refusal::KillSwitch(policy, why));
        }
        let Some(text) = value else {
            continue;
        };
        let record = KillSwitch::parse(text).ok();
        let record = record.and_then(|record| restored(draft, decided, &policy, record));
        let record = record.ok_or_else(not_editable)?;
        decided.writes[at].value = Some(json!(record).to_string().into());
    }
    Ok(())
}

fn check(lifted: &Lifted, witness: Witness, decided: &Decided) -> Result<(), Refusal> {
    let Lifted { policy, record, .. } = lifted;
    let is_switched = decided.switched.contains(policy);
    let why = match lifted.lift {
        Lift::Deletes | Lift::Archives => return Ok(()),
        _ if witness.has_seen(record) => return Ok(()),
        Lift::Enables if is_switched && witness.enable_base >= record.version => return Ok(()),
        // A repeated disable may replace the caller's default with false.
        Lift::ChangesOffValue if is_switched => return Ok(()),
        Lift::Enables => "a kill switch stays until the flag is enabled or the disable is undone",
        Lift::ChangesOffValue => "only an edit of that value changes what a kill switch serves",
    };
    let why = format!("{why}, but this {lifted}");
    Err(Refusal::KillSwitch(policy.clone(), why))
}

/// The policy that a guard's rollback leaves off in this entry, unless a person's record says more.
fn rolled_back(draft: &DraftBatch, change: &PendingChange, decided: &Decided) -> Option<ObjectId> {
    change.started_rollout()?;
    let policy = change.objects().next()?;
    let is_now = change.state == PendingState::RolledBack
        && change.latest("rolled_back")?.version == draft.version.get();
    // A rollout switches its flag only if its rollback was refused.
    if !is_now && !decided.switched.contains(&policy) {
        return None;
    }
    let is_off = is_enabled(&decided.value_after(&draft.machine, &policy)?) == Some(false);
    (is_off && draft.machine.kill_switch(&policy).is_none()).then_some(policy)
}

/// What a disable replaces. A rollback leaves off a flag that was off before its rollout.
fn before_disable(draft: &DraftBatch, policy: &ObjectId, is_rollback: bool) -> BeforeDisable {
    let machine = &draft.machine;
    let text = machine.object(policy).map(|found| &*found.value);
    let state = match text.and_then(is_enabled) {
        _ if is_rollback => SwitchState::Off,
        Some(true) => SwitchState::On,
        Some(false) => SwitchState::Off,
        None => SwitchState::NoPolicy,
    };
    let disabled = text.filter(|_| !is_rollback);
    BeforeDisable {
        version: draft.version.get(),
        state,
        record: machine.kill_switch(policy).map(Box::new),
        off_variant: disabled
            .and_then(|text| switches::replaced_off_variant(machine, policy, text)),
    }
}

fn record(
    draft: &DraftBatch,
    origin: &Origin,
    policy: &ObjectId,
    before: BeforeDisable,
) -> KillSwitch {
    let machine = &draft.machine;
    let version = draft.version.get();
    let reason = origin.reason.as_deref();
    let earlier = before.record.as_deref();
    if let Some(earlier) = earlier {
        // Neither a repetition nor an alert may erase the record that names the incident.
        let is_alert_after_reason = origin.alerts.is_some() && earlier.reason.is_some();
        if reason.is_none() || reason == earlier.reason.as_deref() || is_alert_after_reason {
            return KillSwitch {
                version,
                ..earlier.clone()
            };
        }
    }
    let placeholder = match machine.object(policy) {
        None => Some(version),
        Some(_) => earlier.and_then(|earlier| earlier.placeholder),
    };
    let record = KillSwitch {
        by: origin.actor.to_string(),
        at_ms: draft.time_ms,
        reason: reason.map(Into::into),
        version,
        placeholder,
        // The previous release does not know this field, and a disable must not wait for the upgrade.
        replaced: (machine.level() >= FEATURE_LEVEL).then_some(before),
    };
    record.bounded()
}
