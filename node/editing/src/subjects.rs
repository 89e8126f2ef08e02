//! The subjects whose place in the lists of a policy or a segment an edit changes.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::Segment;
use pennon_evaluator::{MemberAction, MemberEdit, Target};

/// The subjects whose individual target differs, each with its new variant if it has one.
pub(crate) fn retargeted<'a>(
    before: &'a [Target],
    after: &'a [Target],
) -> BTreeMap<&'a str, Option<&'a str>> {
    let [old, new] = [before, after].map(|targets| {
        BTreeMap::from_iter(targets.iter().flat_map(|one| {
            let keys = one.subjects.iter();
            keys.map(|key| (key.as_str(), one.variant.as_str()))
        }))
    });
    let keys = old.keys().chain(new.keys());
    keys.filter(|key| old.get(*key) != new.get(*key))
        .map(|key| (*key, new.get(key).copied()))
        .collect()
}

/// The edits that lead from the members of one segment to those of another.
pub(crate) fn member_edits(before: &Segment, after: &Segment) -> Vec<MemberEdit> {
    let [old, new] = [before, after].map(|segment| {
        let included = segment.included.iter().map(|key| (key, MemberAction::Add));
        let excluded = segment
            .excluded
            .iter()
            .map(|key| (key, MemberAction::Exclude));
        BTreeMap::from_iter(included.chain(excluded))
    });
    let keys = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let changed = Vec::from_iter(
        keys.into_iter()
            .filter(|key| old.get(*key) != new.get(*key)),
    );
    let edits = [
        MemberAction::Add,
        MemberAction::Exclude,
        MemberAction::Remove,
    ]
    .map(|action| {
        let own = changed
            .iter()
            .filter(|key| *new.get(**key).unwrap_or(&MemberAction::Remove) == action);
        let ids = own.map(|key| key.to_string()).collect();
        MemberEdit { action, ids }
    });
    Vec::from_iter(edits.into_iter().filter(|edit| !edit.ids.is_empty()))
}
