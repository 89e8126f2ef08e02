//! Integration tests of storage and the state machine, linked as one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that cannot go on fails"
)]

mod events;
mod exposures;
mod frozen_directories;
mod history_damage;
mod history_model;
mod snapshot_files;

/// The longest real time that a test waits. It equals the deadline of the harness in `jepsen-like-tests`.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(180);
