//! Limits that a node applies, and that the CLI observes or reports.

use std::time::Duration;

/// The maximum number of events in a request.
pub const EVENTS_MAX: usize = 1_000;

/// A write to the log that takes longer is slow: people wait for it.
pub const WRITE_MAX: Duration = Duration::from_millis(100);

/// Whether an address is where a node listens, and none where others reach it.
pub fn is_everywhere(address: &str) -> bool {
    address.starts_with("0.0.0.0:") || address.starts_with("[::]:")
}
