//! What enabling or disabling makes of a policy.

use pennon_evaluator::document::{Document, Flag, FlagType, Policy, is_enabled, with_enabled};
use serde_json::Value;

use super::approvals::parsed;
use super::flag_of;
use crate::machine::Machine;
use crate::model::command::{ObjectId, Refusal};
use crate::model::values::KillSwitch;

/// The text of a policy once it is switched; `None` if that changes nothing.
pub(super) fn switched(
    machine: &Machine,
    object: &ObjectId,
    on: bool,
) -> Result<Option<String>, Refusal> {
    if on {
        check_launch(machine, object)?;
    }
    let stored = machine.object(object).map(|found| &*found.value);
    let text = match stored {
        Some(text) if is_enabled(text) == Some(on) => text.to_owned(),
        Some(text) => with_enabled(text, on),
        None => {
            let flag = flag_of(machine, object)?;
            Policy::serving(flag.on_variant(), on).to_json().to_string()
        }
    };
    let adjusted = with_off_variant_for(machine, object, &text, on);
    let text = adjusted.unwrap_or(text);
    Ok((stored != Some(&text)).then_some(text))
}

/// Enabling a flag whose default nobody has chosen gives it to everyone, which a rollout that waits is there to avoid.
fn check_launch(machine: &Machine, policy: &ObjectId) -> Result<(), Refusal> {
    let mut open = machine.pending_on(policy);
    let Some((key, _)) = open.find(|(_, one)| one.rollout.is_some() && one.step == 0) else {
        return Ok(());
    };
    if let Some(stored) = machine.object(policy) {
        let placeholder = machine.kill_switch(policy).and_then(|one| one.placeholder);
        if placeholder != Some(stored.version.get()) {
            return Ok(());
        }
    }
    let flag = flag_of(machine, policy)?;
    if flag.on_variant() == flag.control_variant() {
        return Ok(());
    }
    let why = format!(
        "enabling the {policy} would give it to everyone before rollout {key} starts; \
         leave that to the rollout, set the default first, or cancel the rollout"
    );
    Err(Refusal::WrongState(policy.clone(), why))
}

/// A disable must not leave a boolean to the caller's default, which may be true. An enable takes that back.
/// `None` if the policy keeps its off variant.
pub(super) fn with_off_variant_for(
    machine: &Machine,
    object: &ObjectId,
    text: &str,
    on: bool,
) -> Option<String> {
    let flag = flag_with_null(machine, object)?;
    let mut policy = Policy::parse_stored(text).ok()?;
    if on {
        let record = machine.kill_switch(object)?;
        restore_off_variant(&flag, &mut policy, replaced_by_any(&record)?);
    } else {
        if !flag.is_caller_default(policy.off(&flag)) {
            return None;
        }
        policy.off_variant = Some(false_variant(&flag)?.to_owned());
    }
    Some(policy.to_json_like(&parsed(Some(text))).to_string())
}

fn replaced_by_any(record: &KillSwitch) -> Option<&str> {
    let mut all = record.all_replaced();
    all.find_map(|before| before.off_variant.as_deref())
}

fn false_variant(flag: &Flag) -> Option<&str> {
    let mut variants = flag.variants.iter();
    let (name, _) = variants.find(|(_, value)| **value == Value::Bool(false))?;
    (flag.value_type == FlagType::Boolean).then_some(name)
}

/// The definition, if it may have a variant that is the caller's default. Other kill switches parse nothing.
fn flag_with_null(machine: &Machine, policy: &ObjectId) -> Option<Flag> {
    let definition = machine.object(&ObjectId::flag(policy.key_arc()))?;
    if !definition.value.contains("null") {
        return None;
    }
    Flag::parse_stored(&definition.value).ok()
}

/// The off variant that a disable of this policy replaces with false.
pub(super) fn replaced_off_variant(
    machine: &Machine,
    object: &ObjectId,
    text: &str,
) -> Option<String> {
    let flag = flag_with_null(machine, object)?;
    false_variant(&flag)?;
    let off = Policy::parse_stored(text).ok()?.off(&flag).to_owned();
    flag.is_caller_default(&off).then_some(off)
}

/// Gives a policy back the off variant that a disable replaced, unless someone has chosen another since.
pub fn restore_off_variant(flag: &Flag, policy: &mut Policy, replaced: &str) {
    if policy.off_variant.as_deref() != false_variant(flag) || !flag.is_caller_default(replaced) {
        return;
    }
    policy.off_variant = (replaced != flag.off_variant).then(|| replaced.to_owned());
}
