//! Runs real nodes and controls their processes, disks and network.

pub(crate) mod balancer;
pub mod binary;
pub mod cluster;
pub(crate) mod failure;
pub mod http1;
pub mod mounts;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod shim;
