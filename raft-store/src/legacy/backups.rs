//! Backups that a later cluster reduced for the CLI of 0.3.0.

/// What [`may_be_reduced`] means for whoever restores the backup.
pub const REDUCED_WARNING: &str = "this backup has the form of release 0.3.0. If its cluster ran a later \
    release, it lacks kill switch records, holds, pauses and erasures; take backups with that release's CLI";

/// Whether a backup has the feature level of 0.3.0. The file does not say which release its cluster ran.
pub fn may_be_reduced(level: u32) -> bool {
    level == 10
}
