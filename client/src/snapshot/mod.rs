//! The current snapshot: its age, its publication to readers, and its JSON form.

pub(crate) mod changes;
pub(crate) mod current;

pub(crate) use pennon_client_core::snapshot::{held, readable};
