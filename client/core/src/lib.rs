//! The part of a Pennon client that performs no IO: the stream protocol, snapshots, evaluation and the
//! exposure queue. A host supplies connections, files, time and a random seed.
//!
//! Applications use `pennon-client` or the Python and JavaScript packages. Only the items that
//! `pennon-client` re-exports are a stable API.

#![allow(missing_docs, reason = "most items are public only for the hosts")]

pub mod broken;
pub mod cache;
pub mod error;
pub mod evaluation;
pub mod exposures;
pub mod pins;
pub mod platform;
pub mod probes;
pub mod proposals;
pub mod reporter;
pub mod request;
pub mod response;
pub mod session;
pub mod settings;
pub mod snapshot;
#[cfg(test)]
#[path = "../../tests/client/common/states.rs"]
mod states;
pub mod stopped;
pub mod testing;
pub mod usage;
