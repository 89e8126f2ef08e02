//! Parses values from options, files and stdin.

pub(crate) mod document;
pub(crate) mod values;
