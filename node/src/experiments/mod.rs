//! Experiments: starting and ending them, summing their events, and judging the sums.
//!
//! A backend answers a query with sums per variant and day. Everything after that is pure.

pub(crate) mod index;
pub(crate) mod local;
pub(crate) mod moments;
pub(crate) mod query;
pub(crate) mod report;
pub mod statistics;
pub(crate) mod sums;
