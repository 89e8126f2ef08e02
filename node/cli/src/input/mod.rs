//! Parses values from options, files and stdin.

pub(crate) mod document;
mod local_time;
pub mod reason;
pub(crate) mod size;
pub(crate) mod source;
pub mod values;
pub(crate) mod variants;
