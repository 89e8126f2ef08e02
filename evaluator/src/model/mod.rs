//! Source configuration as users write it: keys, documents, limits and validation errors.

pub(crate) mod config;
pub mod document;
pub(crate) mod extended;
pub(crate) mod fault;
pub(crate) mod ids;
pub(crate) mod json;
pub(crate) mod limits;
pub(crate) mod metadata;
pub(crate) mod policy;
pub(crate) mod project;
pub(crate) mod retention;
pub(crate) mod text;
pub(crate) mod token;
