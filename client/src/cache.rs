//! The disk cache. Its format is in `pennon-client-core`.

mod file;
#[cfg(test)]
mod tests;

pub use pennon_client_core::cache::{CacheFault, CacheWarning};
pub(crate) use pennon_client_core::cache::{Identity, bootstrap_of};

pub(crate) use self::file::Cache;
pub use self::file::CacheStatus;
