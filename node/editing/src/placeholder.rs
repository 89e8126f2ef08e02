//! The one place that knows whether the default of a policy was chosen (E1).
//!
//! Disabling a flag without a policy stores a *placeholder*: what enabling it would have created, turned off. So an enable
//! launches the flag, also from an exported file. Every other change treats a placeholder as no policy. The same value can
//! also be somebody's choice, and then only the record of the disable tells the two apart.

use std::io;

use pennon_evaluator::Version;
use pennon_evaluator::document::{Document, Policy};
use pennon_raft_store::command::{Change, Kind, ObjectId};
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::{KillSwitch, StoredValue};

use crate::{rollouts, stored};

/// Reads the latest retained change of an object up to a version.
pub type History = Box<dyn Fn(&ObjectId, Version) -> io::Result<Option<Change>> + Send>;

/// A longer text is not parsed.
const LEN_MAX: usize = 1 << 10;

/// Whether a stored object is a placeholder.
pub fn is_stored(view: &Machine, history: &History, object: &ObjectId) -> io::Result<bool> {
    match view.object(object) {
        Some(found) if object.kind() == Kind::Policy && found.value.len() <= LEN_MAX => {
            Policy::parse(&found.value).map_or(Ok(false), |policy| {
                was(view, history, object, &policy, found.version)
            })
        }
        _ => Ok(false),
    }
}

/// Whether the policy that was written at a version was one.
pub(crate) fn was(
    view: &Machine,
    history: &History,
    object: &ObjectId,
    policy: &Policy,
    version: Version,
) -> io::Result<bool> {
    let is_untargeted =
        Policy::serving(policy.default.variant().unwrap_or_default(), false) == *policy;
    if !is_untargeted || stored::flag_of(view, object).is_none() {
        return Ok(false);
    }
    if view
        .kill_switch(object)
        .and_then(|record| record.placeholder)
        == Some(version.get())
    {
        return Ok(true);
    }
    let change_at = |object: &ObjectId, version: Version| {
        history(object, version).map(|found| found.filter(|change| change.version == version))
    };
    // Release 0.5.0 wrote a placeholder when it cancelled a rollout that began with none or with one.
    let mut ended = rollouts::of(view, object)
        .filter(|one| !one.generation().grows_in_place() && one.overlaid_since.is_none());
    if let Some(rollout) = ended.find(|one| one.ended() == Some(version.get())) {
        let Ok(before) = Policy::from_json(&rollout.writes[0].before) else {
            return Ok(true);
        };
        let started = rollout
            .started()
            .and_then(Version::new)
            .unwrap_or(Version::ZERO);
        return match change_at(object, started)?.and_then(|change| change.previous) {
            Some(previous) if before == *policy => was(view, history, object, policy, previous),
            _ => Ok(false),
        };
    }
    // The record is gone, or is of release 0.5.0.
    let Some(disable) = change_at(&object.sibling(Kind::KillSwitch), version)? else {
        return Ok(false);
    };
    let Some(record) = disable.value.and_then(|text| KillSwitch::parse(&text).ok()) else {
        return Ok(false);
    };
    if record.placeholder.is_some() {
        return Ok(record.placeholder == Some(version.get()));
    }
    if change_at(object, version)?.is_none_or(|change| change.previous.is_some()) {
        return Ok(false);
    }
    // The undo of a deletion also creates a policy with a record, but that record is older than the deletion.
    let deletion = history(
        object,
        Version::new(version.get() - 1).unwrap_or(Version::ZERO),
    )?;
    Ok(deletion.is_none_or(|deletion| deletion.time_ms < record.at_ms))
}
