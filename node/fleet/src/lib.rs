//! A cluster's clients: their streams, their receipts, the roster of who is present or absent, and what they evaluate.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod context;
pub mod exits;
pub mod leases;
pub mod protocol;
pub mod reviews;
pub mod roster;
pub mod streams;
pub mod usage;
pub mod usage_ledger;
