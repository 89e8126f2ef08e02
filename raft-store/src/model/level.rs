//! Feature levels: how nodes of two consecutive releases form one cluster while it is upgraded.
//!
//! A release knows everything up to its [`FEATURE_LEVEL`]. The cluster has a level of its own, which is replicated, never
//! falls, and is raised by a committed [`Command::Raise`].
//!
//! - Nothing is planned below the [`FLOOR`]. A leader raises an older cluster to it before its first write. The rules for
//!   replaying older entries are in [`legacy::replay`](crate::legacy::replay).
//! - Above the floor, the level rises once every member knows it. Until then the leader refuses what needs it, and `apply`
//!   rejects such an entry on every node, as the previous release would (I4, I11).
//! - A node that finds the cluster above its own level stops before it applies anything more ([`TooOld`]).
//!
//! [`Command::Raise`]: crate::command::Command::Raise

use crate::model::command::{Refusal, Write};

/// The level of the previous release. Each release moves it, so that only one level ever has branches.
pub const FLOOR: u32 = 15;

/// The first release that supports the [`FLOOR`].
pub const FLOOR_RELEASE: &str = "0.7.0";

/// The highest level that this release knows. Anything that the previous release cannot read needs a level above the floor.
pub const FEATURE_LEVEL: u32 = FLOOR + 1;

/// The level that these writes need.
pub(crate) fn needed_by(writes: &[Write]) -> u32 {
    let levels = writes.iter().map(|write| write.object.kind().spec().level);
    levels.fold(FLOOR, u32::max)
}

/// Checks that every member of a cluster at `level` can read what needs `needs`.
///
/// Every supported release reads the floor, also while it replays the entries of a lower level.
pub(crate) fn check(needs: u32, level: u32) -> Result<(), Refusal> {
    if needs > level.max(FLOOR) {
        return Err(Refusal::NotEnabled { needs, level });
    }
    Ok(())
}

/// What a release knows. There is one, [`Features::THIS`]; tests of mixed clusters make others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    level: u32,
    /// Whether it remembers requests, as every release does.
    remembers: bool,
    planted: Option<Planted>,
    /// The operator lets the cluster rise no further.
    level_max: u32,
}

/// A bug in pending changes that a debug build can be given, to show that the checker sees it (I13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Planted {
    RepeatsSteps,
    SkipsApproval,
    IgnoresCancel,
    IgnoresKillSwitch,
    SuspendsDisables,
    IgnoresReview,
    ReopensWindows,
    SkipsBareCheck,
    ReadsStoredPolicy,
}

/// The cluster is at a level that this release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster is at feature level {found}, but this release ({}) supports up to {known}: start \
     this node with the release that the other members run; nothing in its data directory was \
     changed",
    env!("CARGO_PKG_VERSION")
)]
pub struct TooOld {
    /// The level of the cluster.
    pub found: u32,
    /// The highest one that this release knows.
    pub known: u32,
}

impl Features {
    /// What this release knows.
    pub const THIS: Self = Self::of_level(FEATURE_LEVEL);

    /// A release that knows this level. Tests of mixed clusters use it for the next release.
    pub const fn of_level(level: u32) -> Self {
        Self {
            level,
            remembers: true,
            planted: None,
            level_max: u32::MAX,
        }
    }

    /// The same without the request-id window, so that a retry has a second effect: for runs that
    /// show that their checkers see it (I9). There is none in a release build.
    #[cfg(debug_assertions)]
    #[must_use]
    pub const fn forgetful(self) -> Self {
        Self {
            remembers: false,
            ..self
        }
    }

    /// The same with a bug, in a debug build.
    #[must_use]
    pub const fn with_planted(self, planted: Option<Planted>) -> Self {
        Self { planted, ..self }
    }

    /// The same for a node that holds its cluster at a level.
    #[must_use]
    pub const fn with_level_max(self, level_max: u32) -> Self {
        Self { level_max, ..self }
    }

    /// The highest level that this node agrees to.
    pub fn allowed_level(self) -> u32 {
        self.level.min(self.level_max)
    }

    pub(crate) fn has(self, planted: Planted) -> bool {
        cfg!(debug_assertions) && self.planted == Some(planted)
    }

    /// Whether it has the request-id window.
    pub(crate) fn remembers(self) -> bool {
        !cfg!(debug_assertions) || self.remembers
    }

    /// The highest level that this release knows.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Checks that this release can be a member of a cluster at this level.
    ///
    /// # Errors
    /// It knows less.
    pub fn check(&self, found: u32) -> Result<(), TooOld> {
        let known = self.level;
        match found <= known {
            true => Ok(()),
            false => Err(TooOld { found, known }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::command::Kind;

    #[test]
    fn only_what_is_above_the_floor_waits_for_a_raise() {
        let next = FLOOR + 1;
        assert_eq!(check(FLOOR, FLOOR - 1), Ok(()));
        assert_eq!(check(FLOOR, FLOOR), Ok(()));
        assert_eq!(check(next, next), Ok(()));
        let refusal = Refusal::NotEnabled {
            needs: next,
            level: FLOOR,
        };
        assert_eq!(check(next, FLOOR), Err(refusal));
    }

    #[test]
    fn only_one_level_has_branches() {
        assert!([FLOOR, FLOOR + 1].contains(&FEATURE_LEVEL));
        for kind in Kind::ALL {
            let level = kind.spec().level;
            assert!([FLOOR, FEATURE_LEVEL].contains(&level), "{kind:?}");
        }
    }
}
