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
