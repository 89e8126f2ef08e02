//! Decides when a snapshot is cheaper than replaying the log.
//!
//! Costs are estimated from sizes, so that a busy machine takes no more snapshots than an idle one.

use std::time::Duration;

use crate::model::command::Change;

const PER_CHANGE: Duration = Duration::from_micros(10);
/// Even the smallest edit of a value copies and hashes all of it, and of its compiled state.
const REPLAY_NANOS_PER_BYTE: u64 = 4;
const SNAPSHOT_NANOS_PER_BYTE: u64 = 6;
const REPLAY_MAX: Duration = Duration::from_secs(1);

pub(crate) fn of(changes: &[Change]) -> Duration {
    let bytes: usize = changes
        .iter()
        .flat_map(|change| &change.value)
        .map(|value| value.len())
        .sum();
    PER_CHANGE * changes.len() as u32 + Duration::from_nanos(REPLAY_NANOS_PER_BYTE * bytes as u64)
}

/// Whether to take a snapshot, if the latest one has this size.
pub(super) fn is_snapshot_due(replay: Duration, snapshot_bytes: u64) -> bool {
    replay >= REPLAY_MAX.max(3 * Duration::from_nanos(SNAPSHOT_NANOS_PER_BYTE * snapshot_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_makes_snapshots_rarer() {
        for (replay_ms, mib, is_due) in [
            (500, 0, false),
            (1_000, 10, true),
            (2_000, 200, false),
            (5_000, 200, true),
        ] {
            assert_eq!(
                is_snapshot_due(Duration::from_millis(replay_ms), mib << 20),
                is_due
            );
        }
    }
}
