//! What applications call: flag evaluation and client status.

pub(crate) mod flags;
pub(crate) mod status;
pub(crate) mod subject_flags;
pub(crate) mod task;

pub(crate) use pennon_client_core::evaluation;
