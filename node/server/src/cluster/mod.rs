//! The cluster's life cycle: bootstrap, membership changes, autopilot, fast failover, upgrades and status.

mod agreement;
pub(crate) mod audit;
pub(crate) mod autopilot;
pub mod bootstrap;
pub(crate) mod clocks;
pub(crate) mod failover;
pub(crate) mod health;
pub mod membership;
pub mod status;
pub(crate) mod upgrade;
