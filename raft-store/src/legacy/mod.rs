//! What releases before the [floor](crate::level::FLOOR) stored. Everything here only reads.
//!
//! Stored data is never rewritten: members have applied different parts of the log, and their digests must agree. Outside
//! this module, only the readers that `jepsen-like-tests/tests/old_releases.rs` lists know an older release.

pub mod backups;
pub(crate) mod events;
pub mod origin;
pub mod pending;
pub mod replay;
