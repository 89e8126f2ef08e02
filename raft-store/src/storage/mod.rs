//! The data directory: Raft log, vote, snapshots and node identity. Payloads are opaque here.

pub mod codec;
pub mod directory;
pub mod disk;
pub mod identity;
pub mod log;
pub mod snapshot_file;
pub mod tail;
pub mod vote;
