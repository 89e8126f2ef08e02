//! Compiled states, snapshots and deltas.

use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::{Digest, Key, Version};

schema_types! {
    /// The fields of every compiled state.
    struct StateHead {
        key: Key,
        /// The version at which the state last changed.
        changed_at: Version,
        /// The version of the policy it was compiled from.
        policy_at: Version,
        /// The state's contribution to the snapshot digest.
        hash: Digest,
    }

    /// A compiled flag: its definition and policy, with defaults filled in.
    #[schemars(transform = super::all_required)]
    struct FlagState {
        kind: String [extend("enum" = ["flag"])],
        #[serde(flatten)]
        head: StateHead,
        /// The version of the flag definition it was compiled from.
        config_at: Version,
        r#type: String [extend("enum" = ["boolean", "string", "number", "object", "json"])],
        /// Values by variant name.
        variants: Map<String, Value>,
        /// The variant served while the flag is disabled.
        off_variant: String,
        /// The bucketing salt.
        salt: String,
        /// Whether a stale client serves the last known value or the default in the code.
        on_stale: String [extend("enum" = ["serve", "default"])],
        /// Whether evaluations record exposures.
        track: bool,
        /// An archived flag evaluates as not found.
        archived: bool,
        #[serde(flatten)]
        policy: super::values::TargetingPolicy,
    }

    /// A compiled segment.
    #[schemars(transform = super::all_required)]
    struct SegmentState {
        kind: String [extend("enum" = ["segment"])],
        #[serde(flatten)]
        head: StateHead,
        #[serde(flatten)]
        policy: super::values::SegmentPolicy,
    }

    /// All states of an environment at one version.
    struct ConfigSnapshot {
        /// Present with `?since=`.
        intent?: String [extend("enum" = ["full"])],
        environment: Key,
        version: Version,
        /// The sum of the states' hashes.
        digest: Digest,
        states: Vec<EvaluationState>,
        /// Which flags browsers may see. Present if `Pennon-Encodings` lists `visibility`.
        visibility?: Map<String, Value>,
    }

    /// The changes between two versions. It applies only to version `from`.
    struct Delta {
        #[serde(flatten)]
        head: crate::api::SnapshotHead,
        from: Version,
        to: Version,
        upserts: Vec<EvaluationState>,
        removals: Vec<StateKey>,
    }

    /// Identifies a compiled state.
    struct StateKey {
        kind: String [extend("enum" = ["flag", "segment"])],
        key: Key,
    }
}

/// A compiled flag or segment.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum EvaluationState {
    Flag(Box<FlagState>),
    Segment(Box<SegmentState>),
}

/// A snapshot. With `?since=`, a delta or no states if that is enough.
#[derive(JsonSchema)]
#[serde(untagged)]
pub(crate) enum SnapshotAnswer {
    Full(ConfigSnapshot),
    Changes(Delta),
    Unchanged(crate::api::SnapshotHead),
}
