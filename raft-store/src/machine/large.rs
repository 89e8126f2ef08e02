//! What the machine keeps about large values, so that the cost of a change follows the edit.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use pennon_evaluator::{EncodedState, EnvironmentKey, Patch, StateKey, Version};

use super::{Compiled, Machine};
use crate::model::command::ObjectId;

/// The most patches kept for one state. A client that is further behind gets the whole state.
const PATCHES_MAX: usize = 256;

/// The values of at least [`Patch::VALUE_LEN_MIN`] bytes.
pub(crate) type LargeValues = OrdMap<ObjectId, Arc<str>>;

pub(crate) fn is_large(value: &str) -> bool {
    value.len() >= Patch::VALUE_LEN_MIN
}

/// The latest edits of one large state.
#[derive(Clone, Debug)]
pub(super) struct Edits {
    forward: Patches,
    /// Their inverses. They are bounded separately, because the inverse of a removal holds what was removed.
    backward: Patches,
    /// On a relay: pairs of versions between which it skipped an edit. A client can bring such a version from a node, with a state to which no patch fits.
    skipped: Vector<(Version, Version)>,
}

/// A patch for each of the latest versions of a state, oldest first.
#[derive(Clone, Debug)]
struct Patches {
    /// The version before the first patch.
    since: Version,
    list: Vector<(Version, Arc<Patch>)>,
}

impl Patches {
    fn new(since: Version) -> Self {
        let list = Vector::new();
        Self { since, list }
    }

    fn push(&mut self, version: Version, patch: Patch, bytes_max: usize) {
        self.list.push_back((version, patch.into()));
        let mut bytes: usize = self.list.iter().map(|(_, patch)| patch.encoded_len()).sum();
        while (self.list.len() > PATCHES_MAX || bytes > bytes_max)
            && let Some((version, oldest)) = self.list.pop_front()
        {
            (self.since, bytes) = (version, bytes - oldest.encoded_len());
        }
    }

    /// Those after a version, unless some of them are gone.
    fn after(&self, have: Version) -> Option<Vec<&Patch>> {
        let later = self.list.iter().filter(|(version, _)| *version > have);
        (self.since <= have).then(|| later.map(|(_, patch)| &**patch).collect())
    }
}

impl Machine {
    /// Cheap to clone, unlike the machine itself, whose clone makes the next entry copy what it changes.
    pub(crate) fn large_values(&self) -> &LargeValues {
        &self.large
    }

    pub(super) fn note_large(&mut self, id: &ObjectId, value: Option<&Arc<str>>) {
        match value.filter(|value| is_large(value)) {
            Some(value) => drop(self.large.insert(id.clone(), value.clone())),
            None if self.large.contains_key(id) => drop(self.large.remove(id)),
            None => {}
        }
    }
}

impl Compiled {
    /// The patch from what a state was at version `have` to what it is now, if one is known.
    pub fn patch_since(&self, key: &StateKey, have: Version) -> Option<Patch> {
        Patch::chain(&self.edits_from(key, have)?.forward.after(have)?)
    }

    /// A large state as it was at version `have`, if it has changed since and those edits are known.
    pub fn state_at(
        &self,
        environment: &EnvironmentKey,
        key: &StateKey,
        have: Version,
    ) -> Option<EncodedState> {
        let mut inverses = self.edits_from(key, have)?.backward.after(have)?;
        inverses.reverse();
        let bytes = Patch::chain(&inverses)?.apply(self.state(key)?.encoded.bytes())?;
        EncodedState::from_bytes(environment, bytes.into()).ok()
    }

    fn edits_from(&self, key: &StateKey, have: Version) -> Option<&Edits> {
        let edits = self.edits.get(key)?;
        let is_known = edits
            .skipped
            .iter()
            .all(|(from, to)| have <= *from || have >= *to);
        is_known.then_some(edits)
    }

    /// Notes that a state's latest edit may stand for several between these versions.
    pub(super) fn note_skipped(&mut self, key: &StateKey, from: Version, to: Version) {
        if let Some(edits) = self.edits.get_mut(key) {
            edits.skipped.push_back((from, to));
            let oldest = edits.forward.since.min(edits.backward.since);
            edits.skipped.retain(|(_, to)| *to > oldest);
        }
    }

    pub(super) fn note_edit(
        &mut self,
        key: &StateKey,
        old: &EncodedState,
        new: Option<&EncodedState>,
        version: Version,
    ) {
        if old.bytes().len() < Patch::VALUE_LEN_MIN && !self.edits.contains_key(key) {
            return;
        }
        let earlier = self.edits.remove(key);
        let (Some(new), Some(since)) = (new, old.changed_at()) else {
            return;
        };
        let Some(patch) = Patch::between(old.bytes(), new.bytes()) else {
            return;
        };
        let mut edits = earlier.unwrap_or_else(|| Edits {
            forward: Patches::new(since),
            backward: Patches::new(since),
            skipped: Vector::new(),
        });
        let bytes_max = new.bytes().len() / 2;
        match patch.inverse(old.bytes()) {
            Some(inverse) => edits.backward.push(version, inverse, bytes_max),
            None => edits.backward = Patches::new(version),
        }
        edits.forward.push(version, patch, bytes_max);
        self.edits.insert(key.clone(), edits);
    }
}
