//! How entries were applied below the floor.
//!
//! Old logs are still replayed, and every new cluster starts at the first level. Without these rules, a node that replays
//! would differ from one that loads a snapshot.

use pennon_evaluator::{EncodedState, EvaluationState, Extended};

/// The level of a cluster that never raised it.
pub(crate) const FIRST_LEVEL: u32 = 1;

/// What applying an entry does at one feature level. From the floor on, all of it is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplayRules {
    /// The level is part of the digest and of snapshots. Otherwise no snapshot from before there were levels would load.
    pub(crate) stores_level: bool,
    /// The history stores large values as patches.
    pub(crate) patches_history: bool,
    /// The machine takes the leader's time even if that is earlier than its own.
    pub(crate) lets_time_fall: bool,
    /// Deleting an environment begins an epoch of events. Older events carry no epoch, so an epoch would void those of a
    /// recreated environment.
    pub(crate) counts_deletions: bool,
    /// The machine records who created a flag.
    pub(crate) notes_creations: bool,
    /// Trimming the history keeps the values that an undo needs. Every raise to such a level looks for missing ones, because
    /// release 0.6.0 kept only those that had expired by their age.
    pub(crate) spares_trimmed_values: bool,
}

impl ReplayRules {
    pub(crate) fn at(level: u32) -> Self {
        Self {
            stores_level: level > FIRST_LEVEL,
            patches_history: level >= 6,
            lets_time_fall: level >= 8,
            counts_deletions: level >= 8,
            notes_creations: level >= 10,
            spares_trimmed_values: level >= 14,
        }
    }
}

/// Whether `stored` is what a leader of any release made of the state `compiled`.
///
/// A state keeps its bytes until its source changes. Below level 5 it had no clock, and below level 3 no explicit fallbacks.
pub fn matches_stored_state(compiled: Extended<EvaluationState>, stored: &EncodedState) -> bool {
    let state = match stored.format() {
        1 => compiled.without_clock(),
        _ => compiled,
    };
    if state.encode() == stored.bytes() {
        return true;
    }
    state.with_explicit_fallbacks().encode() == stored.bytes()
}
