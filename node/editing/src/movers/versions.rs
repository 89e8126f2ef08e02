//! Some flags of one environment before and after a change, ready for evaluation.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::{
    ConfigSnapshot, EncodedState, EnvironmentKey, EvaluationState, Snapshot, StateKey, StateKind,
    Version,
};
use pennon_raft_store::machine::Machine;

use super::input::Input;
use crate::stored::{reachable, uses};

pub(crate) struct Versions<'a> {
    pub(crate) views: [&'a Machine; 2],
    pub(crate) environment: &'a EnvironmentKey,
    /// Right only for these flags.
    pub(crate) snapshots: [Snapshot; 2],
    pub(crate) now_ms: u64,
    /// The states that differ, and those that use one.
    pub(super) changed: BTreeSet<StateKey>,
    inputs: BTreeMap<StateKey, OnceCell<Input>>,
}

impl<'a> Versions<'a> {
    /// Loads only those states of the flags that `loaded` lacks. `None` if one cannot be read.
    pub(crate) fn load(
        views: [&'a Machine; 2],
        environment: &'a EnvironmentKey,
        flags: Vec<StateKey>,
        loaded: Option<Snapshot>,
        now_ms: u64,
    ) -> Option<Self> {
        let keys = with_inputs(views, environment, flags);
        let hash =
            |snapshot: &Snapshot, key: &StateKey| snapshot.state(key).map(EncodedState::hash);
        let updated = |snapshot: &Snapshot, view: &Machine| {
            let mut upserts = Vec::new();
            let mut removals = Vec::new();
            for key in &keys {
                match (
                    view.compiled(environment).and_then(|all| all.state(key)),
                    hash(snapshot, key),
                ) {
                    (Some(state), held) if held != Some(state.encoded.hash()) => {
                        upserts.push(state.encoded.clone())
                    }
                    (None, Some(_)) => removals.push(key.clone()),
                    _ => {}
                }
            }
            snapshot.with_states(&upserts, &removals).ok()
        };
        let empty =
            || Snapshot::load(&ConfigSnapshot::empty(environment.clone(), Version::ZERO)).ok();
        let before = updated(&loaded.or_else(empty)?, views[0])?;
        let after = updated(&before, views[1])?;
        let differing = keys
            .iter()
            .filter(|key| hash(&before, key) != hash(&after, key));
        Some(Self {
            changed: reachable(differing.cloned().collect(), |key| {
                views[1].users_of(environment, key).cloned().collect()
            }),
            inputs: keys.into_iter().map(|key| (key, OnceCell::new())).collect(),
            snapshots: [before, after],
            views,
            environment,
            now_ms,
        })
    }

    /// Of one of the flags, or of anything that they use.
    pub(super) fn input(&self, key: &StateKey) -> &Input {
        self.inputs[key].get_or_init(|| Input::read(self, key))
    }

    /// The input of a flag, followed by those of all that it uses.
    pub(super) fn inputs_of(&self, flag: &StateKey) -> Vec<&Input> {
        let mut used = with_inputs(self.views, self.environment, vec![flag.clone()]);
        used.remove(flag);
        [flag]
            .into_iter()
            .chain(&used)
            .map(|key| self.input(key))
            .collect()
    }

    /// Of a flag and those that it requires, the ones that are off afterwards.
    pub(super) fn disabled(&self, flag: &StateKey) -> BTreeSet<StateKey> {
        let policy = |key: &StateKey| self.input(key).policies[1].as_ref();
        let mut flags = reachable(vec![flag.clone()], |key| {
            let required = policy(key).into_iter().flat_map(|one| &one.prerequisites);
            required
                .filter(|one| !one.negate)
                .map(|one| StateKey::flag(&one.flag))
                .collect()
        });
        flags.retain(|key| policy(key).is_some_and(|one| !one.enabled));
        flags
    }

    /// One side, with these flags on.
    pub(super) fn enabled(&self, side: usize, flags: &BTreeSet<StateKey>) -> Option<Snapshot> {
        let snapshot = &self.snapshots[side];
        if flags.is_empty() {
            return Some(snapshot.clone());
        }
        let mut states = Vec::new();
        for encoded in flags.iter().filter_map(|key| snapshot.state(key)) {
            // The snapshot has decoded it before.
            let mut state = encoded.decode_extended().ok()?;
            if let EvaluationState::Flag(flag) = &mut state.base {
                flag.enabled = true;
            }
            states.push(state.encoded(self.environment));
        }
        snapshot.with_states(&states, &[]).ok()
    }
}

fn with_inputs(
    views: [&Machine; 2],
    environment: &EnvironmentKey,
    flags: Vec<StateKey>,
) -> BTreeSet<StateKey> {
    let mut keys = reachable(flags, |key| {
        views.map(|view| uses(view, environment, key)).concat()
    });
    keys.retain(|key| matches!(key.kind(), StateKind::Flag | StateKind::Segment));
    keys
}
