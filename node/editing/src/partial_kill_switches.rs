//! Kill switches for some subjects: their conditions, their words, their end and their undo.

use pennon_client::api;
use pennon_evaluator::Op;
use pennon_evaluator::document::{Clause, Document};
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PartialKillSwitch, PartialKillSwitches};
use serde::Deserialize;
use serde_json::Value;

use crate::edits::{EditError, conditions, invalid};
use crate::present::{flag, sentence};

/// Reads the conditions of a kill switch into one form, so that two spellings of them name the same one.
///
/// They ignore case, because on-call cannot look up how each service spells a value.
pub fn read_conditions(
    when: Vec<Value>,
    notes: &mut Vec<Warning>,
) -> Result<Vec<Value>, EditError> {
    let mut read = Vec::new();
    for mut clause in conditions::read_new(when, notes)? {
        let op = clause.op;
        clause.ignore_case = op.is_textual();
        // An edit of a rule leaves this to the caller, and the CLI and the console differ in it.
        clause.lenient = op.is_numeric() || op.is_temporal() || op.is_semver();
        // In a pattern, `\D` is not `\d`.
        if clause.ignore_case && op != Op::Matches {
            for value in &mut clause.values {
                if let Value::String(text) = value {
                    *text = text.to_ascii_lowercase();
                }
            }
        }
        clause.values.sort_by_cached_key(Value::to_string);
        clause.values.dedup();
        read.push(clause.to_json());
    }
    PartialKillSwitch::check_clauses(&read).map_err(|fault| invalid(fault.message))?;
    Ok(read)
}

/// `platform is ios`, which `--when` reads again.
pub fn audience(when: &[Value]) -> String {
    let mut clauses = Vec::from_iter(when.iter().flat_map(Clause::from_json));
    for clause in &mut clauses {
        clause.ignore_case = false;
    }
    sentence::of(&clauses)
}

/// `where platform is ios, or where country is de`. `None` without a kill switch.
pub fn audiences(all: &PartialKillSwitches) -> Option<String> {
    if all.0.is_empty() {
        return None;
    }
    let each = all.0.values();
    let each = each.map(|one| format!("where {}", audience(&one.when)));
    Some(Vec::from_iter(each).join(", or "))
}

/// The same for a policy, if it is on. Otherwise it is off for everyone.
pub fn exceptions(view: &Machine, policy: &ObjectId) -> Option<String> {
    let text = audiences(&view.partial_kill_switches(policy))?;
    let is_enabled = pennon_evaluator::document::is_enabled(&view.object(policy)?.value)?;
    is_enabled.then_some(text)
}

/// `off where platform is ios, disabled by ana at …`.
pub fn in_words(switch: &PartialKillSwitch) -> String {
    format!("off where {}, {}", audience(&switch.when), switch.record())
}

/// Those of a policy, for its description.
pub(crate) fn described(view: &Machine, policy: &ObjectId) -> Option<Vec<api::TurnedOffFor>> {
    let all = view.partial_kill_switches(policy).0;
    if all.is_empty() {
        return None;
    }
    let each = all.into_values().map(|switch| {
        build!(api::TurnedOffFor {
            text: in_words(&switch),
            condition: audience(&switch.when),
            record: flag::turned_off(switch.record()),
            when: switch.when
        })
    });
    Some(each.collect())
}

/// A value of the history. Null is an absent object, which has none.
pub fn from_value(value: &Value) -> PartialKillSwitches {
    PartialKillSwitches::deserialize(value).unwrap_or_default()
}

/// What a change does: `turn off where platform is ios`, or `turn on again where …`.
pub(crate) fn acts(before: &PartialKillSwitches, after: &PartialKillSwitches) -> Vec<String> {
    let mut acts = Vec::new();
    for (id, switch) in &after.0 {
        if before.0.get(id) != Some(switch) {
            acts.push(format!("turn off where {}", audience(&switch.when)));
        }
    }
    for (id, switch) in &before.0 {
        if !after.0.contains_key(id) {
            acts.push(format!("turn on again where {}", audience(&switch.when)));
        }
    }
    acts
}

/// The kill switches of a policy without the one for these conditions.
pub fn ended(
    view: &Machine,
    policy: &ObjectId,
    when: &[Value],
) -> Result<(PartialKillSwitches, PartialKillSwitch), EditError> {
    let mut all = view.partial_kill_switches(policy);
    let id = all.find(when).cloned();
    if let Some(switch) = id.and_then(|id| all.0.remove(&id)) {
        return Ok((all, switch));
    }
    let definition = policy.sibling(Kind::Flag);
    if view.object(&definition).is_none() {
        return Err(EditError::Missing(definition));
    }
    let standing = match audiences(&all) {
        Some(audiences) => format!("it has one {audiences}"),
        None => "it has none for only some subjects".into(),
    };
    Err(invalid(format!(
        "{} has no kill switch where {}; {standing}",
        policy.key(),
        audience(when)
    )))
}

/// Takes back a change from `before` to `written`, and leaves the kill switches that it did not touch.
///
/// As for a full disable, the undo of a repetition ends the kill switch.
pub(crate) fn undone([written, before, current]: [&Value; 3]) -> Value {
    let [written, before, mut current] = [written, before, current].map(from_value);
    for (id, switch) in &written.0 {
        let is_for_same_incident =
            |now: &PartialKillSwitch| now.record().is_same_disable(&switch.record());
        if before.0.get(id) != Some(switch) && current.0.get(id).is_some_and(is_for_same_incident) {
            current.0.remove(id);
        }
    }
    for (id, switch) in before.0 {
        if !written.0.contains_key(&id) && current.find(&switch.when).is_none() {
            current.0.insert(id, switch);
        }
    }
    current.to_value()
}

/// Those that stand, and those of an earlier value that have ended since.
pub(crate) fn with_earlier(current: &Value, earlier: &Value) -> Value {
    undone([&Value::Null, earlier, current])
}
