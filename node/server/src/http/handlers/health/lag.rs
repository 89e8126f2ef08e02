//! A node or relay that lags sends its clients away (I16). The staleness bound is for outages, and plays no part in that.
//!
//! It tells its own fault from an outage of the whole cluster by looking for a [fresher node](super::fresh_nodes). One that
//! was paused, or replaced as the leader, knows without that.

use std::time::Duration;

use crate::http::App;
use crate::plane::DataPlane;

/// A sound node's proof is at most half a second and a round trip old.
const LAGS_AFTER: Duration = Duration::from_millis(1_500);
/// The same for a leader that was just replaced. A kill switch may have waited for two elections already.
const REPLACED_LAGS_AFTER: Duration = Duration::from_millis(750);
/// How long that lasts. The fault that cost it the leadership may show again only with the next large entry.
const PROBATION: Duration = Duration::from_secs(10);
/// A relay hears from its node once a second.
const RELAY_ALLOWANCE: Duration = Duration::from_secs(1);
/// A node that finds no fresher one waits this much longer, which is time for an election.
const ELECTION_ALLOWANCE: Duration = Duration::from_millis(1_500);

/// The time between two dismissals, at first and at most.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Clients that have nowhere else to go come back. This keeps them to 500 connections a second.
const INTERVAL_PER_STREAM: Duration = Duration::from_millis(2);

/// With an older proof, this process lags.
pub(super) fn sound_age_max(app: &App) -> Duration {
    match app.upstream {
        Some(_) => LAGS_AFTER + RELAY_ALLOWANCE,
        None if was_just_replaced(app) => REPLACED_LAGS_AFTER,
        None => LAGS_AFTER,
    }
}

/// Whether this node has lately lost the leadership to another.
pub(super) fn was_just_replaced(app: &App) -> bool {
    let replaced_at = app.core().and_then(|core| core.raft.replaced_at());
    replaced_at.is_some_and(|at| at.elapsed() < PROBATION)
}

/// Whether so long a time between two looks means that this process did not run.
pub(super) fn is_pause(between_looks: Duration) -> bool {
    between_looks >= LAGS_AFTER
}

/// For how long this process has lagged.
pub(crate) fn excess(app: &App, plane: &DataPlane) -> Option<Duration> {
    age(plane).checked_sub(sound_age_max(app))
}

/// The age of the proof, or the time since the start without one.
pub(super) fn age(plane: &DataPlane) -> Duration {
    let since = plane.fresh_at().unwrap_or(plane.started);
    plane.now().saturating_sub(since)
}

/// Why this process should get no traffic, if it lags while another node is fresh.
pub(crate) fn behind(app: &App, plane: &DataPlane) -> Option<String> {
    excess(app, plane)?;
    let name = app.fresh_node.name()?;
    let ms = age(plane).as_millis();
    Some(format!(
        "it has had no proof of freshness for {ms} ms, and {name} is fresh"
    ))
}

/// Decides when a process that lags ends its streams. Pure.
#[derive(Default)]
pub(super) struct Dismissals {
    /// When the last one of this lag was, and for how many streams.
    last: Option<(Duration, u64)>,
    /// Those of this lag without a fresher node.
    blind: u32,
}

/// What a process knows of itself at one moment.
#[derive(Clone, Copy)]
pub(super) struct Lag {
    /// See [`excess`].
    pub(super) excess: Option<Duration>,
    pub(super) has_fresher_node: bool,
    /// It was just paused, or replaced as the leader.
    pub(super) is_at_fault: bool,
    pub(super) streams: u64,
}

impl Dismissals {
    /// Whether the clients are sent away now.
    pub(super) fn are_due(&mut self, lag: Lag, now: Duration) -> bool {
        let Some(excess) = lag.excess else {
            *self = Self::default();
            return false;
        };
        // A node that reaches nobody may be the only one that is cut off, so its clients should look too.
        if !lag.has_fresher_node && !lag.is_at_fault && excess < ELECTION_ALLOWANCE {
            return false;
        }
        if let Some((at, streams)) = self.last {
            // In an outage they find nothing better, so they are asked less and less often.
            let doublings = match lag.has_fresher_node {
                true => 0,
                false => self.blind.saturating_sub(1).min(16),
            };
            let for_streams = INTERVAL_PER_STREAM.mul_f64(streams as f64);
            let interval = INTERVAL_MIN.max(for_streams) * (1 << doublings);
            if now < at + interval.min(INTERVAL_MAX) {
                return false;
            }
        }
        self.last = Some((now, lag.streams));
        self.blind += u32::from(!lag.has_fresher_node);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of the dismissals in a lag of so many seconds, in milliseconds since it began.
    fn times(has_fresher_node: bool, streams: u64, seconds: u64) -> Vec<u64> {
        let mut dismissals = Dismissals::default();
        let is_due = |ms: &u64| {
            let now = Duration::from_millis(*ms);
            let lag = Lag {
                excess: Some(now),
                has_fresher_node,
                is_at_fault: false,
                streams,
            };
            dismissals.are_due(lag, now)
        };
        (0..seconds * 1_000).step_by(100).filter(is_due).collect()
    }

    #[test]
    fn clients_are_sent_to_a_fresher_node_at_once_and_again_if_they_return() {
        assert_eq!(times(true, 10, 2), [0, 500, 1_000, 1_500]);
    }

    #[test]
    fn a_node_that_knows_its_fault_waits_for_no_fresher_node() {
        let lag = Lag {
            excess: Some(Duration::ZERO),
            has_fresher_node: false,
            is_at_fault: true,
            streams: 10,
        };
        assert!(Dismissals::default().are_due(lag, Duration::ZERO));
    }

    #[test]
    fn many_clients_that_return_are_sent_away_less_often() {
        assert_eq!(times(true, 5_000, 25), [0, 10_000, 20_000]);
    }

    #[test]
    fn in_an_outage_the_interval_doubles_up_to_half_a_minute() {
        let expected = [
            1_500, 2_000, 3_000, 5_000, 9_000, 17_000, 33_000, 63_000, 93_000,
        ];
        assert_eq!(times(false, 10, 100), expected);
    }
}
