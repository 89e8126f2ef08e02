//! The clusters that this one continues, and the versions that it skips for them (D1).

use pennon_evaluator::{EnvironmentKey, Version};

use super::Machine;
use crate::model::command::{Change, ClusterId, Kind};
use crate::model::values::{Predecessor, StoredValue};

impl Machine {
    /// The clusters whose members must stop when they meet this one.
    pub fn replaced(&self) -> impl Iterator<Item = (ClusterId, Predecessor)> {
        // The leader has checked both the key and the value.
        let all = self.objects(Kind::Predecessor, None, None);
        let all = all.filter_map(|(id, found)| {
            Some((
                id.key().parse().ok()?,
                Predecessor::parse(&found.value).ok()?,
            ))
        });
        all.filter(|(_, predecessor)| predecessor.replaced)
    }

    /// Skips the versions of each predecessor that an entry has written. The entry's own writes keep its version.
    pub(super) fn pass_predecessors(&mut self, changes: &[Change]) {
        let written = changes
            .iter()
            .filter(|change| change.object.kind() == Kind::Predecessor);
        for predecessor in
            written.filter_map(|change| Predecessor::parse(change.value.as_ref()?).ok())
        {
            if predecessor.is_ahead_of(self.version().get()) {
                // Only a clock that is millennia ahead gives no version, and then every node skips nothing.
                let _ = self.skip_to(predecessor.next_version(self.time_ms));
            }
        }
    }

    /// Gives the state a later version; `None` if there is no such version. A client of any earlier one starts over.
    pub(crate) fn skip_to(&mut self, version: u64) -> Option<()> {
        let next = Version::new(version)?;
        self.version_base = version.checked_sub(self.applied.map_or(0, |id| id.index))?;
        let environments: Vec<EnvironmentKey> = self.environments.keys().cloned().collect();
        for environment in environments {
            if let Some(here) = self.environments.get_mut(&environment) {
                here.recent.clear();
                (here.changed_at, here.floor) = (next, next); // I6, I8
            }
        }
        Some(())
    }
}
