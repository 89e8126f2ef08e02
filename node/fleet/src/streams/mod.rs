//! Streams configuration to clients and tracks which clients have applied a version.

pub mod delivery;
pub mod hub;
pub mod json;
