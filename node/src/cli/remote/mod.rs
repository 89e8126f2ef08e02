//! Access to a cluster: connection options, stored sign-ins and error hints.

pub(crate) mod connection;
pub(crate) mod credentials;
pub(crate) mod describe;
pub(crate) mod hints;
