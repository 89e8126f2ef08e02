//! The approval gate. It judges the concrete writes of every change set, so no path goes round it.

use pennon_evaluator::document::{self, Flag, IMPORTED};
use serde_json::Value;

use super::{Decided, Refused};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Refusal};

/// Where a change set may pass the gate.
#[derive(Clone, Copy)]
pub(super) enum Approved<'a> {
    In(&'a [String]),
    Everywhere,
}

pub(super) fn check(
    before: &Machine,
    decided: &Decided,
    approved: Approved<'_>,
) -> Result<(), Refused> {
    let (true, Approved::In(approved)) = (before.has_approvals(), approved) else {
        return Ok(());
    };
    for write in &decided.writes {
        let (object, value) = (&write.object, write.value.as_deref());
        let is_disabled = || {
            if object.kind() == Kind::PartialKillSwitch {
                return decided.switched.contains(object);
            }
            decided.switched.contains(object)
                && value.and_then(document::is_enabled) == Some(false)
                && is_kill_switch(before, object)
        };
        if let Some(environment) = gated(before, object, value)
            .into_iter()
            .find(|name| !approved.contains(name))
            && !is_disabled()
            && !is_harmless(before, object, value)
        {
            let about = ObjectId::environment_object(environment.as_str());
            let why = format!("{environment} requires approval to change the {object}");
            return Err(Refusal::ApprovalRequired(about, why).into());
        }
    }
    Ok(())
}

/// The environments that require approval for a write of this object.
pub(super) fn gated(machine: &Machine, object: &ObjectId, value: Option<&str>) -> Vec<String> {
    let served = machine.reached_by(object, value).into_iter();
    served
        .filter(|environment| machine.requires_approval(environment.as_str()))
        .map(|environment| environment.to_string())
        .collect()
}

/// Whether disabling this policy only takes something away. A missing one would begin to serve the off variant, which
/// nobody has approved.
pub fn is_kill_switch(machine: &Machine, policy: &ObjectId) -> bool {
    let serves_false =
        |flag: Flag| flag.variants.get(flag.control_variant()) == Some(&false.into());
    machine.object(policy).is_some() || super::flag_of(machine, policy).is_ok_and(serves_false)
}

/// Whether a new value at most disables a flag, or changes a description, an owner, a removal date or an import record.
pub(super) fn is_harmless(machine: &Machine, object: &ObjectId, value: Option<&str>) -> bool {
    let (Some(found), Some(value)) = (machine.object(object), value) else {
        return false;
    };
    if object.kind() == Kind::Segment && !value.contains(IMPORTED) {
        return *found.value == *value;
    }
    let mut sides = [parsed(Some(&found.value)), parsed(Some(value))];
    if object.kind() == Kind::Policy && document::is_enabled(value) == Some(false) {
        sides[0] = parsed(Some(&document::with_enabled(&found.value, false)));
    }
    for fields in sides.iter_mut().filter_map(Value::as_object_mut) {
        for name in ["description", "owner", "remove_by", IMPORTED] {
            fields.shift_remove(name);
        }
    }
    sides[0] == sides[1]
}

/// A value, or null.
pub(super) fn parsed(text: Option<&str>) -> Value {
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}
