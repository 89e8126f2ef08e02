//! One node of a Pennon cluster: consensus, the Writer, streams, the HTTP surface.
//!
//! Every source of IO, time and randomness is handed in (`net`, `clock`, `Surroundings`), so that
//! the whole node runs in a simulation.
//!
//! `pennon-node` re-exports the released modules. In those, what only the binary needs is `#[doc(hidden)]`.

#![allow(
    missing_docs,
    reason = "items are public only for the node's other crates"
)]

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod auth;
#[doc(hidden)]
pub mod broken;
pub mod clock;
mod cluster;
pub mod core;
pub mod exposures;
pub mod http;
mod metrics;
pub mod net;
mod offload;
pub mod oidc;
pub mod outbound;
pub mod peer;
mod plane;
pub mod relay;
pub mod releases;
pub mod server;
pub mod settings;
pub mod sinks;
mod store;
mod streams;
mod usage;
mod usage_ledger;
mod webhook_queues;

pub use cluster::{bootstrap as formation, membership, status as overview};
pub use net::tls;
pub use store::verify;
pub use store::{read_index as confirm, space, writer};
pub use streams::{delivery, hub};
