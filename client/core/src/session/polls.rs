//! When to poll instead of streaming. Pure.
//!
//! What must hold: polls only stand in for streams that do not get through although plain requests
//! do (a proxy that buffers or cuts them), and streams are tried again, less and less often; while
//! polling, a try is short enough for the state to stay fresh.
//!
//! A poll is taken like a very short stream: a hello, one message, the end. So it is bound by the
//! same rules.
//!
//! Left out: the requests (`transport/polling.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::random::Random;

/// Streams in a row that brought nothing, before streams are tried only now and then.
const BLOCKED_MAX: u32 = 3;
/// How long to poll before streams are tried again: at first, and at most.
const AGAIN_FIRST: Duration = Duration::from_secs(60);
const AGAIN_MAX: Duration = Duration::from_secs(15 * 60);
/// The longest time between two receipts of who polls, by how often streams have heartbeats.
const HEARTBEAT_MS_MAX: u64 = 2_000;

/// Whether to poll when streams do not get through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Polling {
    /// Poll while streams bring nothing and plain requests are answered.
    #[default]
    Auto,
    /// Never poll.
    Never,
    /// Never stream.
    Only,
}

/// What the answer to a poll says of where it is from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    pub cluster_id: Arc<str>,
    pub bound_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Polls {
    mode: Polling,
    /// Streams in a row that were asked for and brought nothing.
    blocked: u32,
    /// Whether the next request is a poll, although fewer streams than the limit were blocked.
    once: bool,
    /// Whether streams and polls alternate, until a stream works or the limit is reached.
    probing: bool,
    /// While polling: when to try a stream, and how long to wait for the next try.
    again: Option<(Duration, Duration)>,
}

/// How often a stream of this staleness bound has heartbeats.
pub(super) fn heartbeat_ms(bound_ms: u64) -> u64 {
    (bound_ms / 4).min(HEARTBEAT_MS_MAX)
}

impl Polls {
    pub(super) fn new(mode: Polling) -> Polls {
        Polls {
            mode,
            ..Polls::default()
        }
    }

    /// Whether polls are what keeps the state fresh.
    pub(super) fn are_on(&self) -> bool {
        self.mode == Polling::Only || self.probing || self.again.is_some()
    }

    /// Whether the last stream brought nothing.
    pub(super) fn has_blocked(&self) -> bool {
        self.blocked > 0
    }

    /// Whether a stream is tried right after each poll.
    pub(super) fn are_probing(&self) -> bool {
        self.probing
    }

    /// Whether the next request is a poll.
    pub(super) fn is_next(&self, now: Duration) -> bool {
        match (self.mode, self.again) {
            (Polling::Only, _) => true,
            (Polling::Never, _) => false,
            (Polling::Auto, Some((at, _))) => now < at,
            (Polling::Auto, None) => self.once || self.blocked >= BLOCKED_MAX,
        }
    }

    /// A stream brought a message.
    pub(super) fn stream_came(&mut self) {
        *self = Polls::new(self.mode);
    }

    /// A stream was asked for and brought nothing. Returns whether a poll comes next: after a
    /// timeout, which has used up much of the staleness bound, or after several quick failures.
    pub(super) fn stream_blocked(&mut self, timed_out: bool, now: Duration) -> bool {
        self.blocked = self.blocked.saturating_add(1);
        self.once |= timed_out || self.probing;
        if let Some((_, pause)) = self.again {
            let pause = pause.saturating_mul(2).min(AGAIN_MAX);
            self.again = Some((now.saturating_add(pause), pause));
        }
        self.is_next(now)
    }

    /// A poll was answered.
    pub(super) fn poll_came(&mut self, rng: &mut Random, now: Duration) {
        self.once = false;
        if self.mode != Polling::Auto || self.again.is_some() {
            return;
        }
        self.probing = self.blocked < BLOCKED_MAX;
        if !self.probing {
            let pause = AGAIN_FIRST.mul_f64(1.0 + rng.draw());
            self.again = Some((now.saturating_add(pause), pause));
        }
    }

    /// A poll failed, so it may not be the streams.
    pub(super) fn poll_failed(&mut self) {
        (self.blocked, self.once, self.probing) = (0, false, false);
    }

    /// The pause until the next poll: a third of the bound, and somewhat less.
    pub(super) fn interval(bound: Duration, rng: &mut Random) -> Duration {
        (bound / 3).mul_f64(rng.at_least(0.75))
    }
}
