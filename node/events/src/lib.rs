//! Exposures and outcomes: ingestion, replication between members, and delivery to sinks.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod exposures;
pub mod sinks;
