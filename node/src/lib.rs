//! One node of a Pennon cluster: consensus, the Writer, streams, the HTTP surface.
//!
//! Each layer imports only from the layers below it:
//!
//! ```text
//!  cli                            the `pennon` command
//!  import                         translation of other vendors' flags
//!  server                         starts, connects and stops the services
//!  http                           the API and the console
//!  releases  oidc                 the scheduler, guards and webhooks; sign-in
//!  core                           a facade over the services
//!  editing                        everyday edits as change sets, and their effects
//!  sinks  webhook_queues          delivery of events to ClickHouse, Kafka and files; undelivered webhook events
//!  experiments                    their lifecycle, sums and statistics
//!  lint  present                  the warnings of a write; policies, diffs and explanations in words
//!  stored  managed                objects as documents; the owners of their rules
//!  cluster  streams  exposures    membership and failover; client streams; exposure events
//!  store                          linearizable reads and group-committed writes
//!  peer                           messages between nodes, their client and their server
//!  outbound                       requests to systems outside the cluster
//!  net  clock  auth  kinds        connections and TLS, time, tokens, the object kinds
//! ```
//!
//! Every source of IO, time and randomness is handed in (`net`, `clock`, `Surroundings`), so that
//! the whole node runs in a simulation.

#[macro_use(build)]
extern crate pennon_evaluator;

pub mod auth;
#[doc(hidden)]
pub mod broken;
pub mod cli;
pub mod clock;
mod cluster;
pub mod core;
pub mod exposures;
pub mod http;
mod metrics;
pub mod net;
mod offload;
mod oidc;
mod outbound;
pub mod peer;
mod releases;
pub mod server;
pub mod settings;
mod sinks;
mod store;
mod streams;
mod version;
mod webhook_queues;

pub use cluster::{bootstrap as formation, membership, status as overview};
pub use net::tls;
use store::verify;
pub use store::{read_index as confirm, space, writer};
pub use streams::{delivery, hub};

/// The statistics of experiments.
pub mod experiments {
    pub use pennon_analysis::statistics;
}
