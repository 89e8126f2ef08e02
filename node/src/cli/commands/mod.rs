//! One module per command or group of commands.

pub(crate) mod audit;
pub(crate) mod backup;
mod change_sets;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod delivery;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod edit;
pub(crate) mod evaluate;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod login;
pub(crate) mod objects;
pub(crate) mod pending;
mod projects;
pub(crate) mod replay;
pub(crate) mod repository;
pub(crate) mod schema;
pub(crate) mod serve;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod usage;
pub(crate) mod watch;
pub(crate) mod write;
