//! The waits of `ack=delivered` and `ack=settled`.

use std::time::Duration;

use pennon_fleet::streams::delivery::{Awaited, Findings};
use tokio::time::{Instant, sleep, sleep_until};

use crate::core::Core;

/// The longest wait for receipts before the time is checked again. A frozen client or a silent node never answers.
const ROUND: Duration = Duration::from_secs(1);
/// Between two rounds. Nothing announces that a client has returned or said goodbye on another node.
const PAUSE: Duration = Duration::from_millis(250);

/// Collects receipts until every connected client has the version, and no reconnecting one can be `FRESH` without it.
/// Returns the last ones, and whether that is so.
pub(super) async fn delivered<F: Future<Output = Findings>>(
    core: &Core,
    within: Duration,
    collect: impl Fn(Duration) -> F,
) -> (Findings, bool) {
    let deadline = Instant::now() + within;
    let left = || deadline.saturating_duration_since(Instant::now());
    loop {
        let found = collect(left()).await;
        if !found.is_complete() {
            return (found, false);
        }
        let remaining = found.settled_in(Awaited::Reconnecting, &core.roster).await;
        if remaining.is_zero() {
            return (found, true);
        }
        // Another round would leave the members no time to answer. A caller with several URLs gives each request a
        // part of its time, and asks again only if the node has used all of that.
        if left() <= PAUSE {
            sleep_until(deadline).await;
            return (found, false);
        }
        sleep(PAUSE.min(remaining)).await;
    }
}

/// Collects receipts until every streaming client has the version, has said goodbye or can no longer be `FRESH`.
/// Returns the last ones, and whether that is so.
pub(super) async fn settled<F: Future<Output = Findings>>(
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
        let settled_in = found.settled_in(Awaited::All, &core.roster).await;
        if settled_in.is_zero() || left().is_zero() {
            return (found, settled_in.is_zero());
        }
        sleep(PAUSE.min(settled_in).min(left())).await;
    }
}
