//! Applies the optional JSON encodings, for streams, polls and snapshots alike.

use std::sync::LazyLock;

use pennon_evaluator::wire::{JsonEncoder, PatternCache};
use pennon_evaluator::{EnvironmentKey, StateKey, Version};
use pennon_raft_store::machine::MachineView;

/// Automata depend only on their patterns, so all environments share one cache.
static PATTERNS: LazyLock<PatternCache> = LazyLock::new(PatternCache::default);

/// The optional JSON encodings that a client gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JsonEncodings {
    pub tables: bool,
    pub edits: bool,
}

/// What a client holds when it is sent a delta.
pub struct Base<'a> {
    pub view: &'a MachineView,
    pub environment: &'a EnvironmentKey,
    pub version: Version,
    /// Whether it has a state under this key.
    pub has: &'a dyn Fn(&StateKey) -> bool,
}

impl JsonEncodings {
    /// The value of the response header `Pennon-Encodings`, if there is one.
    pub fn header(self) -> Option<&'static str> {
        match (self.tables, self.edits) {
            (true, true) => Some("tables, edits"),
            (true, false) => Some("tables"),
            (false, true) => Some("edits"),
            (false, false) => None,
        }
    }

    /// The encoder for whole states.
    pub fn encoder(self) -> JsonEncoder<'static> {
        match self.tables {
            true => JsonEncoder::default().with_tables(&PATTERNS),
            false => JsonEncoder::default(),
        }
    }

    /// Calls `write` with the encoder for a delta.
    pub fn for_delta<T>(self, base: &Base<'_>, write: impl FnOnce(JsonEncoder<'_>) -> T) -> T {
        let bases = |key: &StateKey| {
            let here = base.view.compiled(base.environment)?;
            (self.edits && (base.has)(key))
                .then(|| here.state_at(base.environment, key, base.version))?
        };
        write(self.encoder().with_edits(&bases))
    }
}
