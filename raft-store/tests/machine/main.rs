//! The state machine and the leader's decisions, together: what is planned is what is applied, on
//! every machine alike.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "helpers of tests may panic"
)]

mod applications;
mod applications_property;
mod breakdowns;
mod decisions;
mod experiments;
mod experiments_property;
mod hostile;
mod hostile_property;
mod import_records;
mod large;
mod levels;
mod markers;
mod origins;
mod partial_kill_switches;
mod pending;
mod projects;
mod property;
mod restore;
mod scripts;
mod server_only;
mod settings;
mod support;
mod tokens;
mod vectors;
