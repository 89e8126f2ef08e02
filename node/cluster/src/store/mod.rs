//! Reads and writes of the replicated state, and the checks on disk space and compiled state.

pub mod read_index;
pub mod replica;
pub mod space;
pub mod verify;
pub mod writer;
