//! Formats and prints results.

pub(crate) mod differ;
pub(crate) mod markdown;
pub mod replacement;
pub(crate) mod results;
pub mod review;
pub mod terminal;
pub mod warnings;
