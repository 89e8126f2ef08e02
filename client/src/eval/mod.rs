//! What applications call: flag evaluation and client status.

pub(crate) mod evaluation;
pub(crate) mod flags;
pub(crate) mod status;
