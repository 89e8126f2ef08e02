//! The client as applications see it, against nodes made by hand: each file is about one thing that it does.
//!
//! One binary, since linking one takes longer than most of these tests. `common` has the nodes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod admin;
mod application;
mod bad_frames;
mod bare;
mod blocking;
mod cache;
mod common;
mod exposures;
mod hedging;
mod manual;
mod no_allocation;
#[cfg(feature = "openfeature")]
mod openfeature;
mod outcome_ids;
mod pins;
mod polling;
mod proxy;
mod receipts;
mod service_versions;
mod snapshot_files;
mod startup;
mod stopped;
mod stream;
mod subject_flags;
mod tcp;
mod testing;
#[cfg(feature = "tls")]
mod tls;
mod tokens;
mod usage;

/// The longest real time that a test waits. It equals the deadline of the harness in `jepsen-like-tests`.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(180);
