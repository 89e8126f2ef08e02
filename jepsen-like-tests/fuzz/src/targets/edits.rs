//! Patches, and what is derived from an encoded state without decoding it.
//!
//! A patch that applies can be undone, chained and found again. An edit of members equals that of the decoded lists.

use std::collections::BTreeSet;

use pennon_evaluator::wire::StreamMessage;
use pennon_evaluator::{Delta, EncodedState, EvaluationState, MemberAction, MemberEdit, Patch};

use super::seeds::{base, environment, neighbours, version};
use super::snapshots::{positional, to_positional};
use super::{DECODING, Seen};

pub(crate) const PATCH_ANSWERS: &[&str] = &["unreadable", "does not fit", "applied", "chained"];
pub(crate) const DERIVED_ANSWERS: &[&str] = &["no state", "undecodable", "decoded", "edited"];

/// The state that patches start from.
fn patched() -> &'static EncodedState {
    &neighbours()[1]
}

/// Two patches, of which the second follows the first.
pub(crate) fn patch(bytes: &[u8], seen: &mut Seen) {
    let read = || positional::<(Patch, Patch)>(bytes);
    let Ok((first, second)) = DECODING.bounds_reading(bytes.len(), read) else {
        return seen.note("unreadable");
    };
    let old = &patched().bytes()[..];
    let (inverse, both) = (first.inverse(old), Patch::chain(&[&first, &second]));
    let new = DECODING.bounds(bytes.len(), || first.apply(old));
    streamed(&first, new.as_deref());
    let Some(new) = new else {
        return seen.note("does not fit");
    };
    seen.note("applied");
    assert_eq!(inverse.unwrap().apply(&new).as_deref(), Some(old));
    let last = second.apply(&new);
    assert_eq!(both.and_then(|both| both.apply(old)), last);
    if let Some(last) = last {
        seen.note("chained");
        if let Some(found) = Patch::between(&new, &last) {
            assert_eq!(found.apply(&new), Some(last));
        }
    }
}

/// A client gets the patched state from a delta, or an error.
fn streamed(patch: &Patch, new: Option<&[u8]>) {
    let delta = Delta {
        environment: environment(),
        from: version(7),
        to: version(8),
        upserts: vec![patched().clone()],
        removals: Vec::new(),
        digest: base().0.digest(),
    };
    let message = StreamMessage::patched_delta(&delta, |_| Some(patch.clone()));
    let received = message.into_patched_delta(&environment(), |key| base().0.state(key));
    let state = new.and_then(|new| encoded(new.to_vec()));
    assert_eq!(
        received.ok().flatten().map(|delta| delta.upserts),
        state.map(|state| vec![state])
    );
}

pub(crate) fn patches() -> Vec<Vec<u8>> {
    let old = &patched().bytes()[..];
    let long: String = (0..300).map(|n| format!("user-{n},")).collect();
    let edited = long.replace("user-20,", "").replace("user-250,", "ada,");
    let grown = Patch::replacing(old.len(), long.as_bytes());
    // `between` makes no patch of so short a value.
    let copies = (
        old.len(),
        vec![(0_u32, 0_usize, 20_usize), (0, 20, old.len() - 20)],
    );
    let copies: Patch = positional(&to_positional(&copies)).unwrap();
    let pairs = [
        (
            grown,
            Patch::between(long.as_bytes(), edited.as_bytes()).unwrap(),
        ),
        (copies.clone(), copies.clone()),
        (Patch::replacing(old.len(), old), copies),
    ];
    pairs.iter().map(to_positional).collect()
}

fn encoded(bytes: Vec<u8>) -> Option<EncodedState> {
    EncodedState::from_bytes(&environment(), bytes.into()).ok()
}

/// The first fields of a state, and edits of its members.
pub(crate) fn derived(bytes: &[u8], seen: &mut Seen) {
    let Some(state) = encoded(bytes.to_vec()) else {
        return seen.note("no state");
    };
    let changed_at = state.changed_at();
    let ids = ["", "a", "user-42", "z"].map(String::from).to_vec();
    let edits = [
        MemberAction::Add,
        MemberAction::Remove,
        MemberAction::Exclude,
    ]
    .map(|action| {
        let ids = ids[usize::from(action != MemberAction::Remove)..].to_vec();
        let edit = MemberEdit { action, ids };
        let edited = state
            .with_members(&edit, version(9))
            .map(|(bytes, _)| bytes);
        (edit, edited)
    });
    let Ok(decoded) = state.decode_extended() else {
        return seen.note("undecodable");
    };
    seen.note("decoded");
    assert_eq!(changed_at, Some(decoded.base.changed_at()));
    let EvaluationState::Segment(before) = decoded.base else {
        return;
    };
    for (edit, edited) in edits {
        let edited = encoded(edited.unwrap().to_vec()).unwrap();
        let EvaluationState::Segment(after) = edited.decode_extended().unwrap().base else {
            panic!("a segment became a flag");
        };
        for (old, new, grown_by) in [
            (&before.included, &after.included, MemberAction::Add),
            (&before.excluded, &after.excluded, MemberAction::Exclude),
        ] {
            let mut expected = BTreeSet::from_iter(old.iter().map(|id| id.as_str()));
            for id in &edit.ids {
                match edit.action == grown_by {
                    true => expected.insert(id),
                    false => expected.remove(id.as_str()),
                };
            }
            assert_eq!(*new, Vec::from_iter(expected));
        }
        assert_eq!(after.rules, before.rules);
    }
    seen.note("edited");
}
