//! Experiments: starting and ending them, summing their events, and judging the sums.
//!
//! A backend returns the count, sum and sum of squares per variant and day. Everything after that is pure.

pub(crate) mod lifecycle;
pub(crate) mod report;
pub mod statistics;
pub(crate) mod sums;
