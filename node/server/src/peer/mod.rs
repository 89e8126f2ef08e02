//! What nodes do for each other, on a listener of its own: Raft messages, forwarded writes,
//! read-index, status, and the formation of the cluster.
//!
//! Bodies are bincode behind the format tag, length and crc of `codec`, over HTTP/1.1 with kept
//! connections; what is small and frequent goes over one connection of its own (`peer/line.rs`). Every request is bounded in size and every call has a deadline, which for a large one (`peer/pieces.rs`) limits silence. A forwarded write
//! says whether it certainly was not sent; everything else has an unknown outcome. With an admin token file nodes
//! show each other on every connection that they have the same one, and take nothing from others (I12).

pub(crate) mod calls;
mod client;
pub(crate) mod compat;
mod dialer;
mod forward;
pub(crate) mod line;
mod lines;
pub(crate) mod messages;
mod pieces;
pub(crate) mod relays;
mod server;
pub(crate) mod sessions;
mod transport;
pub(crate) mod upstream;
#[cfg(test)]
mod vectors;

pub use client::PeerClient;
pub(crate) use client::{ANSWER_MAX, Greeter};
pub use messages::PeerStatus;
pub(crate) use pieces::Transfers;
pub(crate) use server::{Answering, Handler, Reply, answer, bad_request};
pub use transport::{BODY_LEN_MAX, PeerError};
