//! One node of a Pennon cluster: consensus, the Writer, streams, the HTTP surface.
//!
//! ```text
//!  http/ ──► Core ──► Writer (leader) ──► Raft ──► View ──► Hub ──► streams
//!    │         └────► Confirm (ReadIndex) ──────────┘
//!  peer  ◄──────────── other nodes: Raft messages, forwarded writes, read-index, formation
//! ```
//!
//! Every source of IO, time and randomness is handed in (`net`, `clock`, `Surroundings`), so that
//! the whole node runs in a simulation.

pub mod auth;
#[doc(hidden)]
pub mod broken;
pub mod cli;
pub mod clock;
mod cluster;
pub mod core;
pub mod exposures;
pub mod http;
mod kinds;
mod lint;
mod metrics;
pub mod net;
pub mod peer;
pub mod server;
pub mod settings;
mod store;
mod streams;

pub use cluster::{bootstrap as formation, membership, status as overview};
pub use net::tls;
use store::verify;
pub use store::{read_index as confirm, space, writer};
pub use streams::{delivery, hub};
