//! What a snapshot or a delta says about its states, for programs that follow changes without evaluating.

use pennon_evaluator::Version;

// No schemas are registered, because the full states have theirs.
exhaustive_api_types! {
    /// A snapshot or a delta without its rules, and unverified. The response's JSON has all of it.
    #[non_exhaustive]
    struct SnapshotOutline {
        /// The current version.
        version: Version as "u64",
        /// Every state, if it is a full snapshot.
        states?: Vec<StateOutline>,
        /// The states that a delta adds or replaces.
        #[serde(default)]
        upserts: Vec<StateOutline>,
        /// The states that a delta removes.
        #[serde(default)]
        removals: Vec<super::ObjectName>,
    }

    /// A compiled flag or segment without its rules.
    #[non_exhaustive]
    struct StateOutline {
        /// `flag` or `segment`.
        kind: String,
        /// The key.
        key: String,
        /// Whether a flag is enabled.
        enabled?: bool,
        /// The version at which the state last changed.
        changed_at: Version as "u64",
        /// The state's contribution to the snapshot digest.
        hash: String,
    }
}
