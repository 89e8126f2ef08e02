//! One module per command or group of commands.

pub mod audit;
pub mod change_sets;
pub mod clients;
pub mod cluster;
pub mod delivery;
pub mod doctor;
pub mod edit;
pub mod evaluate;
pub mod events;
pub mod explain;
pub mod lists;
pub mod live;
pub mod login;
pub mod objects;
pub mod pending;
mod pending_output;
mod projects;
pub mod replay;
pub mod repository;
mod switch;
pub(crate) mod token;
mod traffic;
mod usage;
pub mod watch;
pub mod write;
