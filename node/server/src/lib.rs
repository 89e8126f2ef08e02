//! One node of a Pennon cluster: consensus, the Writer, streams, the HTTP surface.
//!
//! Every source of IO, time and randomness is handed in (`net`, `clock`, `Surroundings`), so that
//! the whole node runs in a simulation.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod broken;
pub mod core;
pub mod http;
mod jwt;
mod metrics;
pub mod oidc;
#[cfg(test)]
mod peer_vectors;
mod plane;
pub mod relay;
pub mod releases;
pub mod server;
pub mod setting_digests;
pub mod settings;
mod webhook_queues;
pub mod workloads;

pub use metrics::LOG_LINES_DROPPED;
