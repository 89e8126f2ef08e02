//! What nodes do for each other, on a listener of its own: Raft messages, forwarded writes,
//! read-index, status, and the formation of the cluster.
//!
//! Bodies are bincode behind the format tag, length and crc of `codec`, over HTTP/1.1 with kept
//! connections; what is small and frequent goes over one connection of its own (`peer/line.rs`). Every request is bounded in size and every call has a deadline, which for a large one (`peer/pieces.rs`) limits silence. A forwarded write
//! says whether it certainly was not sent; everything else has an unknown outcome. With an admin token file nodes
//! show each other on every connection that they have the same one, and take nothing from others (I12).

pub mod calls;
mod client;
mod dialer;
mod forward;
pub(crate) mod line;
mod lines;
pub mod listener;
pub mod messages;
mod pieces;
mod server;
mod transport;
pub mod upstream;

pub use client::PeerClient;
pub use client::{ANSWER_MAX, Greeter, left_ms};
pub use messages::PeerStatus;
pub use pieces::Transfers;
pub use server::{Answering, Handler, Reply, answer, bad_request};
pub use transport::{BODY_LEN_MAX, PeerError};
