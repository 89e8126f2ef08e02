//! A cluster's clients: their streams, their receipts, the roster of who is present or absent, and what they evaluate.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

pub mod context;
pub mod protocol;
pub mod roster;
pub mod streams;
pub mod usage;
pub mod usage_ledger;
