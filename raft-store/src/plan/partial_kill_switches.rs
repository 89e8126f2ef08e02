//! Writes the kill switches for some subjects, and compiles a flag under them (I14).

use std::sync::Arc;

use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_evaluator::{EnvironmentKey, Fault, parse_json};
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
    super::flag_of(&draft.machine, object)?;
    if draft.machine.object(&policy).is_none() {
        let why = format!(
            "there is no {policy}, so all callers get the default in their code; \
             disable the flag for all subjects"
        );
        return Err(Refusal::WrongState(policy, why));
    }
    let version = draft.version.get();
    let mut all = draft.machine.partial_kill_switches(&policy);
    let id = all.find(when).cloned().unwrap_or(version.to_string());
    let new = PartialKillSwitch {
        when: when.to_vec(),
        by: origin.actor.to_string(),
        at_ms: draft.time_ms,
        reason: origin.reason.as_deref().map(Into::into),
        version,
    };
    match all.0.get_mut(&id) {
        // A repetition must not erase the record that names the incident. Its version stops an enable from before it.
        Some(earlier) if new.reason.is_none() || new.reason == earlier.reason => {
            earlier.version = version;
        }
        _ => drop(all.0.insert(id, new)),
    }
    Ok(json!(all).to_string().into())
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
    let mut variant = PartialKillSwitches::served_variant(&flag, &policy);
    // Under a full disable, no variant meets a prerequisite. A dependent that lists the off variant would see its
    // prerequisite as met, so these subjects get the same value under a name that it does not list.
    if has_dependent_on(machine, object, &variant)
        && let Some(value) = flag.variants.get(&variant).cloned()
    {
        variant = "$disabled".into();
        while flag.variants.contains_key(&variant) {
            variant.push('$');
        }
        flag.variants.insert(variant.clone(), value);
    }
    switches.lay_over(&mut policy, &variant);
    Ok([flag.to_json().to_string(), policy.to_json().to_string()])
}

/// The flags with a partial kill switch whose states change because a write of another policy lists their off variant,
/// or no longer does.
pub(super) fn prerequisites_to_recompile(
    [before, next]: [&Machine; 2],
    environment: &EnvironmentKey,
    dependent: &ObjectId,
) -> Vec<ObjectId> {
    let mut found = Vec::new();
    for (object, _) in next.objects(Kind::PartialKillSwitch, Some(environment), None) {
        let Some(variant) = served_variant(next, object) else {
            continue;
        };
        let [listed, lists] =
            [before, next].map(|machine| lists_variant(machine, dependent, object.key(), &variant));
        if listed != lists {
            found.push(object.clone());
        }
    }
    found
}

fn served_variant(machine: &Machine, object: &ObjectId) -> Option<String> {
    let flag = super::flag_of(machine, object).ok()?;
    let policy = machine.object(&object.sibling(Kind::Policy))?;
    let policy = Policy::parse_stored(&policy.value).ok()?;
    Some(PartialKillSwitches::served_variant(&flag, &policy))
}

/// Reads the source and not the index of users, because that is updated after the compiler has run.
fn has_dependent_on(machine: &Machine, object: &ObjectId, variant: &str) -> bool {
    let mut policies = machine.objects(Kind::Policy, object.environment(), None);
    policies.any(|(dependent, _)| lists_variant(machine, dependent, object.key(), variant))
}

fn lists_variant(machine: &Machine, dependent: &ObjectId, flag: &str, variant: &str) -> bool {
    let Some(found) = machine.object(dependent) else {
        return false;
    };
    // Most policies have no prerequisite, and are not parsed.
    if !found.value.contains("prerequisites") {
        return false;
    }
    // A policy that cannot be read is refused when it is compiled.
    let Ok(policy) = Policy::parse_stored(&found.value) else {
        return false;
    };
    let mut prerequisites = policy.prerequisites.iter();
    prerequisites
        .any(|one| one.flag.as_str() == flag && one.variants.iter().any(|name| name == variant))
}
