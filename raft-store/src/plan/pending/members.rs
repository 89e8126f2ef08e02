//! A pending edit of a segment's members merges with any other, but lifts no exclusion that its author did not know of.

use std::collections::HashSet;

use pennon_evaluator::{MemberAction, MemberEdit};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::model::values::{PendingOp, PendingWrite};
use crate::plan::forecast::Forecast;

fn edit(write: &PendingWrite) -> Option<MemberEdit> {
    MemberEdit::deserialize(&write.value)
        .ok()
        .filter(|_| write.op == PendingOp::Members)
}

/// The exclusions of a segment, without copying them or reading the rest of it.
fn excluded(segment: &Value) -> HashSet<&str> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Exclusions<'a> {
        #[serde(borrow)]
        excluded: HashSet<&'a str>,
    }
    Exclusions::deserialize(segment)
        .unwrap_or_default()
        .excluded
}

/// What an edit is made against: a segment with the exclusions that it lifts, present or pending. Null if it creates one.
pub(super) fn base(forecast: Forecast<'_>, write: &PendingWrite) -> Value {
    let (stored, changes) = (forecast.stored(), forecast.changes());
    let others = Vec::from_iter(
        changes
            .values()
            .filter_map(|other| edit(forecast.write(other)?)),
    );
    let exclusions = others
        .iter()
        .filter(|other| other.action == MemberAction::Exclude);
    let mut known = excluded(&stored);
    known.extend(exclusions.flat_map(|other| &other.ids).map(String::as_str));
    let ids = edit(write)
        .filter(|own| own.action != MemberAction::Exclude)
        .map(|own| own.ids);
    let lifted = Vec::from_iter(
        ids.iter()
            .flatten()
            .filter(|id| known.contains(id.as_str())),
    );
    match stored.is_null() && lifted.is_empty() {
        true => Value::Null,
        false => json!({"excluded": lifted}),
    }
}

/// Whether the edit can still be applied to a segment.
pub(in crate::plan) fn fits(write: &PendingWrite, segment: &Value) -> bool {
    if segment.is_null() {
        return write.before.is_null();
    }
    let (now, known) = (excluded(segment), excluded(&write.before));
    let is_new = |id: &String| now.contains(id.as_str()) && !known.contains(id.as_str());
    edit(write)
        .is_none_or(|edit| edit.action == MemberAction::Exclude || !edit.ids.iter().any(is_new))
}
