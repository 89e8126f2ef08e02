//! Formats and prints results.

pub(crate) mod differ;
pub(crate) mod results;
pub(crate) mod terminal;
pub(crate) mod warnings;
