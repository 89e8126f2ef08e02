//! The lints for the types of state format 1, which are read as documents first.

use serde_json::json;

use super::{Documents, Warning, check_policy, check_segment};
use crate::document::{Document, Policy, Segment};
use crate::{FlagConfig, FlagKey, SegmentKey, SegmentPolicy, TargetingPolicy};

/// As [`Documents`].
pub trait Lookup {
    /// Returns a segment.
    fn segment(&self, key: &SegmentKey) -> Option<SegmentPolicy>;
    /// Returns a flag's definition and policy, if it has a policy here.
    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, TargetingPolicy)>;
}

impl Documents for &dyn Lookup {
    fn segment(&self, key: &SegmentKey) -> Option<Segment> {
        raise(&Lookup::segment(*self, key)?)
    }

    fn flag(&self, key: &FlagKey) -> Option<(FlagConfig, Policy)> {
        let (config, policy) = Lookup::flag(*self, key)?;
        Some((config, raise(&policy)?))
    }
}

fn raise<D: Document>(value: &impl serde::Serialize) -> Option<D> {
    D::from_json(&json!(value)).ok()
}

/// As [`check_policy`].
pub fn policy(
    config: &FlagConfig,
    policy: &TargetingPolicy,
    previous: Option<&TargetingPolicy>,
    lookup: &dyn Lookup,
) -> Vec<Warning> {
    let previous = previous.and_then(raise);
    let check = |policy| check_policy(config, &policy, previous.as_ref(), &lookup);
    raise(policy).map(check).unwrap_or_default()
}

/// As [`check_segment`].
pub fn segment(
    key: &SegmentKey,
    segment: &SegmentPolicy,
    dependents: impl Iterator<Item = FlagKey>,
    lookup: &dyn Lookup,
) -> Vec<Warning> {
    let check = |segment| check_segment(key, &segment, dependents, &lookup);
    raise(segment).map(check).unwrap_or_default()
}
