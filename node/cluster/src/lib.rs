//! A member of a Pennon cluster: connections, calls between peers, reads and writes through Raft, and membership.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod auth;
pub mod clock;
pub mod cluster;
pub mod net;
pub mod offload;
pub mod outbound;
pub mod peer;
pub mod store;
