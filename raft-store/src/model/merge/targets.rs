//! Merges individual targets as a map from subject to variant.

use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TargetList<'a> {
    variant: &'a str,
    subjects: Vec<&'a str>,
}

/// `None` if they are malformed, which the planner reports.
pub(super) fn read(items: &[Value]) -> Option<Vec<TargetList<'_>>> {
    items
        .iter()
        .map(|item| TargetList::deserialize(item).ok())
        .collect()
}

fn pairs<'a>(lists: &[TargetList<'a>]) -> impl Iterator<Item = (&'a str, &'a str)> {
    lists
        .iter()
        .flat_map(|list| list.subjects.iter().map(|subject| (*subject, list.variant)))
}

/// `None` if both sides changed one subject differently.
pub(super) fn merge<'a>(
    base: &[TargetList<'a>],
    edited: &[TargetList<'a>],
    current: Vec<TargetList<'a>>,
) -> Option<Value> {
    let [old, wanted, now] = [base, edited, &current].map(|side| HashMap::from_iter(pairs(side)));
    let clashes = |subject: &&str| {
        let [old, wanted, now] = [&old, &wanted, &now].map(|side| side.get(subject));
        wanted != old && wanted != now && now != old
    };
    if old.keys().chain(wanted.keys()).any(clashes) {
        return None;
    }
    Some(overwrite(base, edited, current))
}

/// Gives each subject that the edit changed its edited target.
pub(super) fn overwrite<'a>(
    base: &[TargetList<'a>],
    edited: &[TargetList<'a>],
    mut current: Vec<TargetList<'a>>,
) -> Value {
    let [old, wanted, now] = [base, edited, &current].map(|side| HashMap::from_iter(pairs(side)));
    let moves = |subject: &str| {
        wanted.get(subject) != old.get(subject) && wanted.get(subject) != now.get(subject)
    };
    for list in &mut current {
        list.subjects.retain(|subject| !moves(subject));
    }
    for (subject, variant) in pairs(edited).filter(|(subject, _)| moves(subject)) {
        match current.iter_mut().find(|list| list.variant == variant) {
            Some(list) => list.subjects.push(subject),
            None => current.push(TargetList {
                variant,
                subjects: vec![subject],
            }),
        }
    }
    current.retain(|list| !list.subjects.is_empty());
    json!(current)
}
