//! The excerpts that a relay receives and stores.
//!
//! An excerpt is refused, or gives a state that can be served, and that the relay can store and read again after a restart.

use std::sync::LazyLock;

use pennon_raft_store::command::{ClusterId, ObjectId};
use pennon_raft_store::machine::{Excerpt, Machine};

use super::commands::{self, put, written};
use crate::targets::snapshots::{self, positional, to_positional};
use crate::targets::{DECODING, Seen, USING_PATTERNS};

fn empty() -> Machine {
    Machine::new(ClusterId::new(7))
}

/// A relay that has the state of the sample machine.
fn running() -> &'static Machine {
    static RELAY: LazyLock<Machine> = LazyLock::new(|| {
        let whole = commands::machine().excerpt(None, None);
        empty().with_excerpt(&whole).unwrap()
    });
    &RELAY
}

pub(crate) fn excerpt(bytes: &[u8], seen: &mut Seen) {
    let read = || positional::<Excerpt>(bytes);
    let Ok(excerpt) = DECODING.bounds_reading(bytes.len(), read) else {
        return seen.note("unreadable");
    };
    for relay in [&empty(), running()] {
        USING_PATTERNS.bounds(bytes.len(), || match relay.with_excerpt(&excerpt) {
            Some(next) => served(&next, seen),
            None => seen.note("refused"),
        });
    }
}

fn served(relay: &Machine, seen: &mut Seen) {
    seen.note("applied");
    let restarted = empty().with_excerpt(&relay.excerpt(None, None));
    assert!(restarted.is_some(), "the stored state does not open");
    for environment in relay.environments() {
        if let Some(config) = relay.config_snapshot(environment) {
            snapshots::loaded(&config, seen);
        }
    }
}

pub(crate) fn excerpts() -> Vec<Vec<u8>> {
    let mut later = commands::machine().clone();
    let base = later.excerpt_base(None);
    let writes = vec![
        put(ObjectId::environment_object("staging"), "{}"),
        put(
            ObjectId::policy("e".parse().unwrap(), "f"),
            r#"{"enabled":false,"default":{"variant":"on"}}"#,
        ),
    ];
    written(&mut later, vec![(writes, None)]);
    assert!(later.version() > base.version);
    let seeds = [None, Some(base)].map(|base| to_positional(&later.excerpt(None, base)));
    for seed in &seeds {
        let mut seen = Seen::default();
        excerpt(seed, &mut seen);
        assert!(seen.0.contains_key("applied"), "a valid excerpt is refused");
    }
    seeds.to_vec()
}
