//! Experiments: summing their events, and judging the sums.
//!
//! A backend answers a query with sums per variant and day. Everything after that is pure.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod audience;
pub mod checks;
pub mod early;
pub mod erased;
pub mod filters;
pub mod index;
pub mod local;
pub mod moments;
pub mod query;
pub mod report;
pub mod size;
pub mod statistics;
pub mod sums;
mod units;
pub mod windows;
