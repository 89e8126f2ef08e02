//! Connects openraft to storage, the state machine and the peer transport.

mod adapter;
pub(crate) mod campaigns;
pub mod dice;
pub mod raft;
mod replay_cost;
mod reversion;
mod rpc;
pub(crate) mod state_machine;
pub(crate) mod types;
