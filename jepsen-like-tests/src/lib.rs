//! Real processes, faults, and the checkers that judge what happened.
//!
//! ```text
//!  workloads ──► HTTP ──► three `pennon serve` processes ◄── signals ── cluster
//!      │                                                                (kill, pause, restart)
//!      └──► history ──► checkers ──► Verdict: valid | invalid | unknown ──► report
//! ```
//!
//! What must hold: the binary under test is the one people run, never linked in; unknown never
//! passes for valid; whatever was started is stopped, also when a test panics, and what a failed
//! run wrote is kept and its place printed.

pub mod chaos;
pub mod checkers;
mod harness;
pub mod history;
pub mod nemesis;
pub mod report;
pub mod streams;
pub mod tool;
pub mod workloads;

use harness::failure;
pub use harness::failure::{DEADLINE, Failure, Result, until};
pub use harness::{binary, cluster, http1, mounts, ports, process, proxy, shim};

/// Writes a line for whoever runs the tests, to standard error and past any capture of output.
pub fn say(line: impl std::fmt::Display) {
    use std::io::Write as _;
    // Nobody reads it: nothing is lost.
    let _ = writeln!(std::io::stderr(), "{line}");
}
