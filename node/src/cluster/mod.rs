//! The cluster's life cycle: bootstrap, membership changes, fast failover, upgrades and status.

pub mod bootstrap;
pub(crate) mod failover;
pub mod membership;
pub mod status;
pub(crate) mod upgrade;
