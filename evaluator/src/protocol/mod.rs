//! The stream from nodes to clients: messages, their two framings, and staleness bounds.

pub(crate) mod freshness;
mod json;
mod patches;
mod proposal;
mod sse;
mod visibility;
pub mod wire;
