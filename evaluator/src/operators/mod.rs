//! Matching primitives behind clauses and rollouts. They depend on nothing else in the crate.

pub(crate) mod bucket;
pub(crate) mod instant;
pub(crate) mod key_table;
pub(crate) mod lenient;
pub(crate) mod network;
pub(crate) mod pattern;
pub mod ranges;
pub(crate) mod scheme;
pub(crate) mod semver;
