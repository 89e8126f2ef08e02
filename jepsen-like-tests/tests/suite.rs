//! Integration tests of real processes and the repository, linked as one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that cannot go on fails"
)]

mod bad_input;
mod check;
mod crate_arrows;
mod disk_full;
mod drain;
mod end_to_end;
mod exposures;
mod failed_disk;
mod few_files;
mod freshness;
mod interrupted;
mod kill_switch;
mod kubernetes;
mod links;
mod manual;
mod old_releases;
mod openfeature;
mod released;
mod versions;
