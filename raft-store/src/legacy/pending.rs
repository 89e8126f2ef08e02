//! Pending changes that an earlier release created.
//!
//! They finish as they began. Converting one would change its version, and so fail preconditions and send webhooks. It
//! could also move subjects: a guarded rollout in a layer hashes twice, which no plain split reproduces.

/// Which steps a rollout writes. Each generation includes the changes of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Generation {
    /// Created below level 14. With a metric guard, it grows in a layer of its own.
    Layered,
    /// Created at level 14.
    InPlace,
    /// Created from the floor on.
    Current,
}

impl Generation {
    /// Reads the stored fields of a pending change. Releases set `names_last_step` together with `keeps_attribute`.
    pub(crate) fn stored(grows_in_place: bool, keeps_attribute: bool) -> Self {
        match (grows_in_place, keeps_attribute) {
            (_, true) => Self::Current,
            (true, false) => Self::InPlace,
            (false, false) => Self::Layered,
        }
    }

    /// Whether the rollout has no layer of its own, can take the buckets of another split, and ends as a plain split.
    pub fn grows_in_place(self) -> bool {
        self >= Self::InPlace
    }

    /// Whether the rollout keeps the attribute that it splits by at 100%, and takes nothing else from a split at 0%.
    pub(crate) fn keeps_attribute(self) -> bool {
        self == Self::Current
    }
}

/// Whether an approval without an approver's record is an override. Release 0.2.0 recorded this only in the timeline.
///
/// `latest` gives the version of the latest event with a name.
pub(crate) fn is_override_by_timeline(latest: impl Fn(&str) -> Option<u64>) -> bool {
    latest("overridden") > latest("approved")
}

/// Whether a rollout may have been suspended because a person enabled its flag. Release 0.2.0 recorded neither the cause
/// of a suspension nor the effect that was shown.
pub(crate) fn has_unknown_suspension(is_suspended: bool, has_shown_effect: bool) -> bool {
    is_suspended && !has_shown_effect
}

/// Whether the effect that a change stores may be out of date. Releases before 0.4.0 updated it only for an approval, and
/// did not record what the policy uses.
pub(crate) fn may_be_outdated(is_bound_by_approval: bool, records_uses: bool) -> bool {
    !is_bound_by_approval && !records_uses
}

/// Whether a rollout reads the stored metric of its guard. One from below level 8 has no copy of it.
pub(crate) fn reads_stored_metric(is_guard: bool, has_copies: bool) -> bool {
    is_guard && !has_copies
}

/// Whether such a rollout counts the events of browsers. Below level 8, every guard did.
pub const GUARD_COUNTS_BROWSER_EVENTS: bool = true;

/// Whether a canary's hosts were chosen below level 14, which did not record the services that they test.
pub fn has_unrecorded_services(has_chosen: bool, records_services: bool) -> bool {
    has_chosen && !records_services
}
