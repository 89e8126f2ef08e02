//! Copies a policy to another environment, with the segments that it needs.

use std::collections::BTreeSet;

use pennon_client::api::PromoteEdit;
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::ObjectId;
use pennon_raft_store::machine::Machine;

use super::{Edited, segments_of, stored};
use crate::lint::Objects;

/// The source policy must exist.
pub(crate) fn promote(
    view: &Machine,
    [from, to]: [&EnvironmentKey; 2],
    edit: &PromoteEdit,
) -> Result<Edited, String> {
    if from == to {
        return Err("the source and target environments are the same".into());
    }
    let (target, mut edited) = (
        ObjectId::policy(to.clone(), edit.flag.as_str()),
        Edited::default(),
    );
    let (mut policy, is_on) = (
        stored(view, &ObjectId::policy(from.clone(), edit.flag.as_str())),
        stored(view, &target)["enabled"] == true,
    );
    if edit.keep_state == Some(true) {
        policy["enabled"] = is_on.into();
    }
    if policy["enabled"] != is_on {
        edited.notes.push(format!(
            "this turns the flag {} in {to}",
            if is_on { "off" } else { "on" }
        ));
    }
    let (mut needed, mut seen): (Vec<String>, _) = (
        segments_of(&policy).map(Into::into).collect(),
        BTreeSet::new(),
    );
    edited.values.push((target, policy));
    while let Some(key) = needed.pop() {
        let Some(parsed) = key.parse().ok().filter(|_| seen.insert(key.clone())) else {
            continue;
        };
        let target = ObjectId::segment(to.clone(), key.as_str());
        let (new, old) = (
            stored(view, &ObjectId::segment(from.clone(), key.as_str())),
            stored(view, &target),
        );
        let other = view
            .dependents(to, &parsed)
            .into_iter()
            .find(|flag| flag.as_str() != edit.flag);
        match (edit.segments.as_deref(), other) {
            _ if old.is_null() || old == new => {}
            (Some("keep"), _) => {
                edited
                    .notes
                    .push(format!("segment {key} differs in {to} and is kept"));
                continue;
            }
            (Some("overwrite"), _) | (None, None) => edited
                .notes
                .push(format!("segment {key} differs in {to} and is overwritten")),
            (None, Some(other)) => {
                return Err(format!(
                    "segment {key} differs in {to}, where flag {other} also uses it; choose whether to keep or overwrite segments"
                ));
            }
            (Some(word), _) => {
                return Err(format!("segments must be keep or overwrite, not {word:?}"));
            }
        }
        needed.extend(segments_of(&new).map(Into::into));
        edited.values.push((target, new));
    }
    Ok(edited)
}
