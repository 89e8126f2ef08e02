//! Copies a policy to another environment, with the segments that it needs and the policy of `FLAG/variant`.
//!
//! Rollouts and experiments run in one environment. Those of the source are left out, and those of the target go on.

use std::collections::BTreeSet;

use pennon_client::api::PromoteEdit;
use pennon_evaluator::EnvironmentKey;
use pennon_evaluator::document::{Document, Flag, Policy};
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::plan::RuleShare;
use serde_json::Value;

use super::buckets::Layout;
use super::import::keep_record;
use super::review::Editor;
use super::targeting::{initial_policy, insertion_point};
use super::{EditError, Edited, invalid, note};
use crate::lint::Objects;
use crate::managed::{self, Owners};
use crate::present::partial_kill_switches;
use crate::rollouts::{self, Running};
use crate::stored;
use crate::warnings::stays_off;

pub(super) fn promote(
    editor: &Editor,
    source: &ObjectId,
    target: &ObjectId,
    edit: &PromoteEdit,
) -> Result<Edited, EditError> {
    let view: &Machine = &editor.view;
    let (Some(from), Some(to)) = (source.environment(), target.environment()) else {
        return Err(invalid("a policy needs an environment"));
    };
    if from == to {
        return Err(invalid("the source and target environments are the same"));
    }
    let mut edited = Edited::default();
    let keeps_state = edit.keep_state == Some(true);
    let mut needed = copy_policy(editor, source, to, keeps_state, &mut edited)?;
    if let Some(variants) = stored::variant_policy(view, source) {
        // A new one is left enabled, or turning the flag on later would not bring its variants.
        let exists = view
            .object(&ObjectId::policy(to.clone(), variants.key()))
            .is_some();
        needed.extend(copy_policy(
            editor,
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

/// A stored policy without what belongs to its place: an unchosen default, a rollout and experiments. Also returns their owners.
pub(super) fn copy_of(
    editor: &Editor,
    source: &ObjectId,
    flag: &Flag,
) -> Result<(Policy, Owners), EditError> {
    let view: &Machine = &editor.view;
    let mut policy = match editor.is_placeholder(source)? {
        true => initial_policy(flag),
        false => stored::policy(view, source).ok_or_else(|| EditError::Missing(source.clone()))?,
    };
    let mut owners = Owners::of(view, source, &policy.rules);
    policy.rules.retain(|rule| owners.of_rule(rule).is_none());
    owners.0.extend(managed::rollout(view, source));
    rollouts::release_all(view, source, &mut policy);
    Ok((policy, owners))
}

/// Returns the segments that the copied rules name.
pub(super) fn copy_policy(
    editor: &Editor,
    source: &ObjectId,
    to: &EnvironmentKey,
    keeps_state: bool,
    edited: &mut Edited,
) -> Result<Vec<String>, EditError> {
    let view: &Machine = &editor.view;
    let flag = &stored::flag_of(view, source).ok_or_else(|| EditError::Missing(source.clone()))?;
    let target = &ObjectId::policy(to.clone(), source.key());
    let (mut policy, owners) = copy_of(editor, source, flag)?;
    for owner in &owners.0 {
        let message = format!(
            "{}: the rule of {owner} is not copied; start one in {to} instead",
            source.key()
        );
        edited.notes.push(note(message));
    }
    if let Some(audiences) = partial_kill_switches::exceptions(view, source) {
        let message = format!(
            "{}: the kill switch {audiences} is not copied",
            source.key()
        );
        edited.notes.push(note(message));
    }
    let needed = policy.segments().map(Into::into).collect();

    let replaced = stored::policy(view, target);
    let was_on = replaced.as_ref().is_some_and(|old| old.enabled);
    if let Some(old) = replaced
        .as_ref()
        .filter(|old| old.off_variant != policy.off_variant)
    {
        let message = format!("the off variant differs, and {to} keeps its own");
        edited.notes.push(note(message));
        policy.off_variant.clone_from(&old.off_variant);
    }
    if let Some(old) = &stored::served_policy(view, target) {
        let layout = Layout {
            view,
            object: target,
            flag,
        };
        edited.notes.extend(layout.promote(old, &mut policy));
    }
    let mut kept = replaced.map(|old| old.rules).unwrap_or_default();
    let owners = Owners::of(view, target, &kept);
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

    if let Some(rollout) = Running::of(view, target) {
        if rollout.lapses_with(Some(&policy)) {
            return Err(rollout.manages(format!("a part of the policy in {to}")));
        }
        let message = format!("{} goes on in {to}", rollout.owner());
        edited.notes.push(note(message));
    }

    if keeps_state {
        policy.enabled = was_on;
    }
    let mut value = policy.to_json_like(&stored::value(view, source));
    keep_record(&mut value, &stored::value(view, target));
    if let Some(record) = stored::leave_off(view, target, &mut value) {
        edited.notes.push(stays_off(target, &record));
    }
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
            (Some("overwrite"), _) => {
                edited
                    .notes
                    .push(note(format!("{differs} and is overwritten")));
            }
            (None, None) => return Err(EditError::SegmentDiffers(differs)),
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
