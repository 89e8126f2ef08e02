//! A state that replaces one with many subjects, so that the loaded set is updated instead of rebuilt.

use std::sync::LazyLock;

use pennon_evaluator::{
    ConfigSnapshot, EncodedState, Snapshot, StateKey, StateKind, Subject, Version,
};
use pennon_raft_store::command::ObjectId;

use super::commands::{e, machine, put, written};
use crate::targets::Seen;

const KEYS: usize = 600;

/// The flag `f` with targets and its segment `s`, without the keys below `first`.
fn states(first: usize) -> [EncodedState; 2] {
    let keys = |step| {
        Vec::from_iter(
            (first..KEYS)
                .filter(|n| n % step == 0)
                .map(|n| n.to_string()),
        )
    };
    let segment = format!(r#"{{"included":{:?},"excluded":{:?}}}"#, keys(2), keys(50));
    let policy = format!(
        r#"{{"enabled":true,"targets":[{{"variant":"on","subjects":{:?}}}],"default":{{"variant":"off"}},
        "rules":[{{"when":[{{"op":"in_segment","values":["s"]}}],"serve":{{"variant":"on"}}}}]}}"#,
        keys(3)
    );
    let mut machine = machine().clone();
    let writes = vec![
        put(ObjectId::segment(e(), "s"), &segment),
        put(ObjectId::policy(e(), "f"), &policy),
    ];
    written(&mut machine, vec![(writes, None)]);
    [(StateKind::Flag, "f"), (StateKind::Segment, "s")].map(|(kind, key)| {
        let state = machine
            .compiled(&e())
            .unwrap()
            .state(&StateKey::new(kind, key).unwrap());
        let encoded = state.unwrap().encoded.clone();
        assert!(encoded.bytes().len() > KEYS, "the lists were refused");
        encoded
    })
}

fn load(states: &[EncodedState]) -> Option<Snapshot> {
    let empty = Snapshot::load(&ConfigSnapshot::empty(e(), Version::ZERO)).unwrap();
    empty.with_states(states, &[]).ok()
}

fn variants(snapshot: Snapshot) -> Vec<Option<String>> {
    Vec::from_iter((0..KEYS).map(|n| {
        let decision = snapshot.decide_with_clock("f", &Subject::new(n.to_string()), &|| Some(0));
        snapshot.variant_of(decision).map(String::from)
    }))
}

pub(crate) fn updated_list(bytes: &[u8], seen: &mut Seen) {
    static STATES: LazyLock<[EncodedState; 2]> = LazyLock::new(|| states(1));
    static LOADED: LazyLock<Snapshot> = LazyLock::new(|| load(&*STATES).unwrap());
    let Ok(new) = EncodedState::from_bytes(&e(), bytes.to_vec().into()) else {
        return seen.note("no state");
    };
    let mut all = STATES.clone();
    let Some(old) = all
        .iter_mut()
        .find(|old| old.kind() == new.kind() && old.key() == new.key())
    else {
        return seen.note("another state");
    };
    *old = new.clone();
    let updated = LOADED.with_states(&[new], &[]).ok().map(variants);
    assert_eq!(updated, load(&all).map(variants));
    seen.note(updated.map_or("refused", |_| "applied"));
}

pub(crate) fn updated_lists() -> Vec<Vec<u8>> {
    let states = [0, 1, 4].into_iter().flat_map(states);
    states.map(|state| state.bytes().to_vec()).collect()
}
