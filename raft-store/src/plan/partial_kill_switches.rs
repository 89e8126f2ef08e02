//! Writes the kill switches for some subjects, and compiles a flag under them (I14).

use std::collections::BTreeSet;
use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_evaluator::{EnvironmentKey, Extended, Fault, FlagConfig, parse_json};
use serde_json::{Value, json};

use super::{Decided, DraftBatch};
use crate::machine::Machine;
use crate::model::command::{Kind, ObjectId, Origin, Refusal, Write};
use crate::model::values::{PartialKillSwitch, PartialKillSwitches, StoredValue};

/// The value of `object` once the flag is also off for the subjects that match `when`.
pub(super) fn disabled_for(
    draft: &DraftBatch,
    origin: &Origin,
    object: &ObjectId,
    when: &[Value],
) -> Result<Arc<str>, Refusal> {
    debug_assert_eq!(object.kind(), Kind::PartialKillSwitch);
    let policy = object.sibling(Kind::Policy);
    let flag = super::flag_of(&draft.machine, object)?;
    let Some(stored) = draft.machine.object(&policy) else {
        let why = format!(
            "there is no {policy}, so all callers get the default in their code; \
             disable the flag for all subjects"
        );
        return Err(Refusal::WrongState(policy, why));
    };
    let version = draft.version.get();
    let reason = origin.reason.as_deref();
    let mut all = draft.machine.partial_kill_switches(&policy);
    let repeated = all.repeated_by(when, reason).cloned();
    if let Some(earlier) = repeated.and_then(|id| all.0.get_mut(&id)) {
        // A repetition must not erase the record that names the incident. Its version stops an enable from before it.
        earlier.version = version;
    } else {
        let standing = all.find(when).map(|one| one.value.clone());
        let Some(value) = standing.or_else(|| off_value(&flag, &stored.value)) else {
            let why = format!("the {policy} cannot be read; disable the flag for all subjects");
            return Err(Refusal::WrongState(policy, why));
        };
        let new = PartialKillSwitch {
            when: when.to_vec(),
            value,
            by: origin.actor.to_string(),
            at_ms: draft.time_ms,
            reason: reason.map(Into::into),
            version,
        };
        all.0.insert(version.to_string(), new);
    }
    Ok(json!(all).to_string().into())
}

fn off_value(flag: &Flag, policy_text: &str) -> Option<Value> {
    let policy = Policy::parse_stored(policy_text).ok()?;
    let variant = PartialKillSwitches::off_variant(flag, &policy);
    flag.variants.get(&variant).cloned()
}

/// Puts the author's name on each kill switch that a put brings back, so that nobody can make one up in another's name.
pub(super) fn sign(draft: &DraftBatch, origin: &Origin, decided: &mut Decided) {
    for Write { object, value, .. } in &mut decided.writes {
        if object.kind() != Kind::PartialKillSwitch || decided.switched.contains(object) {
            continue;
        }
        // A value that cannot be read is refused later.
        let Some(Ok(mut written)) = value.as_deref().map(PartialKillSwitches::parse) else {
            continue;
        };
        let stored = draft.machine.partial_kill_switches(object);
        for (id, switch) in &mut written.0 {
            if stored.0.get(id) != Some(switch) {
                switch.by = origin.actor.to_string();
                switch.at_ms = draft.time_ms;
                switch.version = draft.version.get();
            }
        }
        *value = Some(json!(written).to_string().into());
    }
}

/// The texts of a definition and of its served policy under the partial kill switches of `object`.
pub(super) fn laid_over(
    machine: &Machine,
    object: &ObjectId,
    switches: &PartialKillSwitches,
    [flag_text, policy_text]: [&str; 2],
) -> Result<[String; 2], Vec<Fault>> {
    let mut flag = Flag::parse_stored(flag_text)?;
    let mut policy = Policy::from_stored(&parse_json(policy_text)?)?;
    let listed = listed_by_dependents(machine, object);
    let mut variants = Vec::new();
    for switch in switches.0.values() {
        let (own, value) = match switch.variant_in(&flag, &policy) {
            None if !allows(&flag, object, &switch.value) => {
                // The flag has another type or schema now, so applications no longer expect that value.
                let off = PartialKillSwitches::off_variant(&flag, &policy);
                let value = flag.variants.get(&off).cloned().unwrap_or_default();
                (Some(off), value)
            }
            own => (own, switch.value.clone()),
        };
        // Under a full disable, no variant meets a prerequisite. A dependent that lists the off variant would see its
        // prerequisite as met, so these subjects get the same value under a name that it does not list.
        match own {
            Some(own) if !listed.contains(&own) => variants.push(own),
            _ => variants.push(add_variant(&mut flag, value)),
        }
    }
    switches.lay_over(&mut policy, &variants);
    Ok([flag.to_json().to_string(), policy.to_json().to_string()])
}

/// Returns the name of the added variant. Several kill switches with one value share it.
fn add_variant(flag: &mut Flag, value: Value) -> String {
    let mut name = String::from("$disabled");
    while flag.variants.get(&name).is_some_and(|have| *have != value) {
        name.push('$');
    }
    flag.variants.insert(name.clone(), value);
    name
}

/// Whether a variant of the flag may have this value.
fn allows(flag: &Flag, object: &ObjectId, value: &Value) -> bool {
    let mut flag = flag.clone();
    add_variant(&mut flag, value.clone());
    let text = flag.to_json().to_string();
    let key = object.key().parse();
    key.is_ok_and(|key| Extended::<FlagConfig>::parse(&key, &text).is_ok())
}

/// The flags with a partial kill switch of which a write of another policy lists other variants as its prerequisite.
pub(super) fn prerequisites_to_recompile(
    [before, next]: [&Machine; 2],
    environment: &EnvironmentKey,
    dependent: &ObjectId,
) -> Vec<ObjectId> {
    let mut found = Vec::new();
    for (object, _) in next.objects(Kind::PartialKillSwitch, Some(environment), None) {
        if listed_by(before, dependent, object.key()) != listed_by(next, dependent, object.key()) {
            found.push(object.clone());
        }
    }
    found
}

/// Reads the source and not the index of users, because that is updated after the compiler has run.
fn listed_by_dependents(machine: &Machine, object: &ObjectId) -> BTreeSet<String> {
    let policies = machine.objects(Kind::Policy, object.environment(), None);
    let listed = policies.flat_map(|(dependent, _)| listed_by(machine, dependent, object.key()));
    listed.collect()
}

/// The variants of `flag` that a policy lists as its prerequisite.
fn listed_by(machine: &Machine, dependent: &ObjectId, flag: &str) -> BTreeSet<String> {
    let mut listed = BTreeSet::new();
    // Most policies have no prerequisite, and are not parsed. One that cannot be read is refused when it is compiled.
    if let Some(found) = machine.object(dependent)
        && found.value.contains("prerequisites")
        && let Ok(policy) = Policy::parse_stored(&found.value)
    {
        for prerequisite in policy.prerequisites {
            if prerequisite.flag.as_str() == flag {
                listed.extend(prerequisite.variants);
            }
        }
    }
    listed
}
