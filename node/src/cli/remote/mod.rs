//! Access to a cluster: the connection, object paths, pagination and error hints.

pub(crate) mod connection;
pub(crate) mod credentials;
pub(crate) mod describe;
pub(crate) mod hints;
pub(crate) mod pages;
pub(crate) mod place;
