//! Integration tests of the evaluator, linked as one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that cannot go on fails"
)]

mod common;
mod slow;
#[path = "../../jepsen-like-tests/fuzz/src/targets/mod.rs"]
mod targets;
mod worlds;

mod catalogue;
mod clauses;
mod conformance;
mod documents;
mod events;
mod exposures;
mod extended;
mod fuzz_targets;
mod hostile;
mod kubernetes;
mod monotone;
mod no_allocation;
mod reference;
mod refusals;
mod snapshots;
mod vectors;
