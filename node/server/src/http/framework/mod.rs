//! What every route shares: dispatch, authorization, request parsing, read consistency, responses and errors.

pub(super) mod access;
pub(super) mod answer;
pub(super) mod bare;
mod body;
pub(super) mod budget;
pub(super) mod call;
pub(super) mod cors;
pub(super) mod dispatch;
pub(crate) mod gzip;
pub(super) mod hosts;
pub(super) mod json;
pub(super) mod ofrep;
pub(super) mod parse;
pub(super) mod problem;
pub(crate) mod rate_limit;
pub(super) mod read;
pub(super) mod route;
