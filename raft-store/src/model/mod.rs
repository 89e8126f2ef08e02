//! The replicated data model: object kinds, requests, commands, feature levels and deduplication.

pub mod command;
pub(crate) mod course;
pub mod deduplication;
pub(crate) mod fields;
pub(crate) mod kind;
pub mod level;
pub(crate) mod line;
pub mod merge;
pub(crate) mod origin;
mod refusal;
pub(crate) mod request;
pub mod values;
