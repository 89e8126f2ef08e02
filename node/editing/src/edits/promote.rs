//! Copies a policy to another environment, with the segments that it needs and the policy of `FLAG/variant`.
//!
//! Rollouts and experiments run in one environment. The source's rules for them are left out, and the target's stay.

use std::collections::BTreeSet;

use pennon_client::api::PromoteEdit;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::RuleShare;
use serde_json::Value;

use super::import::keep_record;
use super::targeting::{insertion_point, refuse};
use super::{EditError, Edited, invalid, note};
use crate::lint::Objects;
use crate::managed::Owners;
use crate::stored::{self, document};

pub(super) fn promote(
    view: &Machine,
    source: &ObjectId,
    target: &ObjectId,
    edit: &PromoteEdit,
) -> Result<Edited, EditError> {
    let (Some(from), Some(to)) = (source.environment(), target.environment()) else {
        return Err(invalid("a policy needs an environment"));
    };
    if from == to {
        return Err(invalid("the source and target environments are the same"));
    }
    let mut edited = Edited::default();
    let keeps_state = edit.keep_state == Some(true);
    let mut needed = copy_policy(view, source, to, keeps_state, &mut edited)?;
    if let Some(variants) = stored::variant_policy(view, source) {
        // A new one is left enabled, or turning the flag on later would not bring its variants.
        let exists = view
            .object(&ObjectId::policy(to.clone(), variants.key()))
            .is_some();
        needed.extend(copy_policy(
            view,
            &variants,
            to,
            keeps_state && exists,
            &mut edited,
        )?);
    } else if let Some(left) = stored::variant_policy(view, target) {
        let message = format!(
            "{} has no policy in {from}, and keeps the one in {to}",
            left.key()
        );
        edited.notes.push(note(message));
    }
    copy_segments(view, [from, to], needed, edit, &mut edited)?;
    Ok(edited)
}

/// Takes what rollouts and experiments have written out of a policy, and returns them.
pub(super) fn remove_managed(view: &Machine, source: &ObjectId, policy: &mut Policy) -> Owners {
    let owners = Owners::of(view, source, &policy.rules);
    // A rollout may have taken over an earlier percentage or rule, which the target must keep.
    if let Some(flag) = document::<Flag>(view, &ObjectId::flag(source.key())) {
        for (_, change) in view.pending_on(source) {
            change.take_back_targeting(policy, &flag);
        }
    }
    policy.rules.retain(|rule| owners.of_rule(rule).is_none());
    owners
}

/// Returns the segments that the copied rules name.
fn copy_policy(
    view: &Machine,
    source: &ObjectId,
    to: &EnvironmentKey,
    keeps_state: bool,
    edited: &mut Edited,
) -> Result<Vec<String>, EditError> {
    let mut policy: Policy =
        document(view, source).ok_or_else(|| EditError::Missing(source.clone()))?;
    let target = &ObjectId::policy(to.clone(), source.key());
    let owners = remove_managed(view, source, &mut policy);
    for owner in &owners.0 {
        let message = format!("the rule of {owner} is not copied; start one in {to} instead");
        edited.notes.push(note(message));
    }
    let needed = policy.segments().map(Into::into).collect();

    let replaced: Option<Policy> = document(view, target);
    let was_on = replaced.as_ref().is_some_and(|old| old.enabled);
    if let Some(old) = replaced
        .as_ref()
        .filter(|old| old.off_variant != policy.off_variant)
    {
        let message = format!("the off variant differs, and {to} keeps its own");
        edited.notes.push(note(message));
        policy.off_variant.clone_from(&old.off_variant);
    }
    let mut kept = replaced.map(|old| old.rules).unwrap_or_default();
    let owners = Owners::of(view, target, &kept);
    refuse(format!("the policy in {to}"), owners.rollout())?;
    kept.retain(|rule| owners.of_rule(rule).is_some());
    // The source may have an earlier copy of them.
    policy.rules.retain(|rule| owners.of_rule(rule).is_none());
    let at = insertion_point(&policy.rules, &owners);
    policy.rules.splice(at..at, kept);
    for owner in &owners.0 {
        edited
            .notes
            .push(note(format!("{owner} keeps its rule in {to}")));
    }

    if keeps_state {
        policy.enabled = was_on;
    }
    let mut value = policy.to_json_like(&stored::value(view, source));
    keep_record(&mut value, &stored::value(view, target));
    edited.values.push((target.clone(), value));
    Ok(needed)
}

/// A promotion never moves a segment between projects. A new one gets the project of its source.
fn keep_project(new: &mut Value, old: &Value) {
    let (Some(fields), false) = (new.as_object_mut(), old.is_null()) else {
        return;
    };
    match old.get("project") {
        Some(project) => fields.insert("project".into(), project.clone()),
        None => fields.shift_remove("project"),
    };
}

fn copy_segments(
    view: &Machine,
    [from, to]: [&EnvironmentKey; 2],
    mut needed: Vec<String>,
    edit: &PromoteEdit,
    edited: &mut Edited,
) -> Result<(), EditError> {
    let mut seen = BTreeSet::new();
    let promoted = Vec::from_iter(edited.values.iter().map(|(id, _)| id.key().to_owned()));
    while let Some(key) = needed.pop() {
        let Some(parsed) = key.parse().ok().filter(|_| seen.insert(key.clone())) else {
            continue;
        };
        let source = ObjectId::segment(from.clone(), key.as_str());
        let target = ObjectId::segment(to.clone(), key.as_str());
        let [mut new, old] = [&source, &target].map(|id| stored::value(view, id));
        keep_record(&mut new, &old);
        keep_project(&mut new, &old);
        let mut users = view.dependents(to, &parsed).into_iter();
        let differs = format!("segment {key} differs in {to}");
        let other = users.find(|flag| !promoted.iter().any(|key| key == flag.as_str()));
        // Such a segment is the percentage of one of the copied rules.
        let is_own = other.is_none() && RuleShare::is_generated(&edit.flag, &key);
        match (edit.segments.as_deref(), other) {
            _ if old.is_null() || old == new || is_own => {}
            (Some("keep"), _) => {
                edited.notes.push(note(format!("{differs} and is kept")));
                continue;
            }
            (Some("overwrite"), _) | (None, None) => {
                edited
                    .notes
                    .push(note(format!("{differs} and is overwritten")));
            }
            (None, Some(other)) => {
                let why = format!("{differs}, where flag {other} also uses it");
                return Err(EditError::SegmentDiffers(why));
            }
            (Some(word), _) => {
                return Err(invalid(format!(
                    "segments must be keep or overwrite, not {word:?}"
                )));
            }
        }
        let text = view.text(&source).unwrap_or_default();
        needed.extend(stored::segments_named(Kind::Segment, text));
        edited.values.push((target, new));
    }
    Ok(())
}
