//! Access to a cluster: connection options, stored sign-ins and error hints.

pub mod connection;
pub(crate) mod credentials;
pub(crate) mod describe;
pub mod documents;
mod freshest;
pub mod hints;
pub mod options;
pub mod scope;
