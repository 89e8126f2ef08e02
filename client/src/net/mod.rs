//! Connections to nodes: endpoints, TCP, TLS and HTTP/1.1.

pub(crate) mod endpoint;
pub(crate) mod http1;
pub(crate) mod proxy;
pub(crate) mod refusal;
mod socket;
pub(crate) mod tls;
pub(crate) mod token;
