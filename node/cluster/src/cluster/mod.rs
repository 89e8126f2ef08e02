//! The cluster's life cycle: bootstrap, membership changes, autopilot, fast failover, upgrades and status.

mod agreement;
pub mod audit;
pub mod autopilot;
pub mod bootstrap;
pub mod clocks;
pub mod failover;
pub mod floor;
pub mod health;
pub mod membership;
pub mod status;
pub mod upgrade;
