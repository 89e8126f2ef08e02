//! Kill switches for some subjects: their conditions, their end and their undo.

use pennon_evaluator::Op;
use pennon_evaluator::document::Document;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PartialKillSwitch, PartialKillSwitches};
use serde_json::Value;

use super::{EditError, conditions, invalid};
use crate::present::partial_kill_switches::{audience, audiences, from_value};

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
        if op == Op::In && clause.values.is_empty() {
            return Err(invalid("a condition has no value; give at least one"));
        }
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

/// The kill switches of a policy without those for these conditions, and those.
pub fn ended(
    view: &Machine,
    policy: &ObjectId,
    when: &[Value],
) -> Result<(PartialKillSwitches, Vec<PartialKillSwitch>), EditError> {
    let mut all = view.partial_kill_switches(policy);
    // People copy the words that they see, and those are the same for 42 and "42".
    let words = audience(when);
    let is_named = |one: &PartialKillSwitch| one.is_for(when) || audience(&one.when) == words;
    let ended = all.0.extract_if(.., |_, one| is_named(one));
    let ended = Vec::from_iter(ended.map(|(_, one)| one));
    if !ended.is_empty() {
        return Ok((all, ended));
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
        "{} has no kill switch where {words}; {standing}",
        policy.key()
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
        let is_same =
            |now: &PartialKillSwitch| now.is_for(&switch.when) && now.reason == switch.reason;
        if !written.0.contains_key(&id) && !current.0.values().any(is_same) {
            current.0.insert(id, switch);
        }
    }
    current.to_value()
}

/// Those that stand, and those of an earlier value that have ended since.
pub(crate) fn with_earlier(current: &Value, earlier: &Value) -> Value {
    undone([&Value::Null, earlier, current])
}
