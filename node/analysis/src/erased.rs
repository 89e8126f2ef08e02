//! The events that tombstones hide.

use std::collections::BTreeMap;

use pennon_raft_store::command::Kind;
use pennon_raft_store::machine::Machine;
use pennon_raft_store::values::Erasure;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erased {
    /// By [`Erasure::hash`], the time up to which a subject's events are hidden.
    pub until_ms: BTreeMap<u64, u64>,
    /// The version of the latest tombstone, or 0.
    pub version: u64,
}

impl Erased {
    pub fn of(view: &Machine) -> Self {
        let mut erased = Self::default();
        for (id, object) in view.objects(Kind::Erasure, None, None) {
            // The planner accepts no other key.
            if let Ok(hash) = u64::from_str_radix(id.key(), 16) {
                erased.until_ms.insert(hash, object.updated_ms);
                erased.version = erased.version.max(object.version.get());
            }
        }
        erased
    }

    pub fn hides(&self, subject_key: &str, time_ms: u64) -> bool {
        let until_ms = || self.until_ms.get(&Erasure::hash(subject_key));
        !self.until_ms.is_empty() && until_ms().is_some_and(|until_ms| time_ms <= *until_ms)
    }
}
