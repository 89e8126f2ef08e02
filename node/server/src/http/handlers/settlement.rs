//! The wait of `ack=settled`: until every streaming client has a version, has said goodbye or can no longer be `FRESH`.

use std::time::Duration;

use pennon_fleet::streams::delivery::Findings;
use tokio::time::{Instant, sleep};

use crate::core::Core;

/// The longest wait for receipts before the time is checked again. A frozen client or a silent node never answers.
const ROUND: Duration = Duration::from_secs(1);
/// Between two rounds. Nothing announces that a client has returned or said goodbye on another node.
const PAUSE: Duration = Duration::from_millis(250);

/// Collects receipts until they are settled, for at most `within`. Returns the last ones, and whether they are.
pub(super) async fn wait<F: Future<Output = Findings>>(
    core: &Core,
    within: Duration,
    collect: impl Fn(Duration) -> F,
) -> (Findings, bool) {
    let deadline = Instant::now() + within;
    let left = || deadline.saturating_duration_since(Instant::now());
    loop {
        // A silent member makes a short round overrun its time, so the last one takes all that is left.
        let round = if left() < 2 * ROUND { left() } else { ROUND };
        let found = collect(round).await;
        let settled_in = found.settled_in(&core.roster).await;
        if settled_in.is_zero() || left().is_zero() {
            return (found, settled_in.is_zero());
        }
        sleep(PAUSE.min(settled_in).min(left())).await;
    }
}
