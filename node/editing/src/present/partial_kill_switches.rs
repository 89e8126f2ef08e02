//! Kill switches for some subjects, in words.

use pennon_client::api;
use pennon_evaluator::document::{Clause, Document};
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{PartialKillSwitch, PartialKillSwitches};
use serde::Deserialize;
use serde_json::Value;

use super::{flag, sentence};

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
    let mut each = Vec::new();
    for switch in all.0.values() {
        // Two incidents may have the same subjects.
        let text = format!("where {}", audience(&switch.when));
        if !each.contains(&text) {
            each.push(text);
        }
    }
    Some(each.join(", or "))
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
        if after.0.contains_key(id) {
            continue;
        }
        let audience = audience(&switch.when);
        if after.find(&switch.when).is_some() {
            acts.push(format!("keep off where {audience}, for another incident"));
        } else if after.0.is_empty() {
            acts.push(format!("turn on again where {audience}"));
        } else {
            acts.push(format!(
                "turn on again where {audience}, unless another kill switch applies"
            ));
        }
    }
    acts.dedup();
    acts
}
