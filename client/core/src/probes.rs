//! Chooses the endpoint that a session starts at, by probing the endpoints in parallel. Pure: no clock, no IO.
//!
//! A node that accepts connections and never responds costs a session several seconds, and costs this only
//! `INTERVAL`. A probe is a readiness check. Unlike a stream or a poll it does not register the client, so the nodes
//! that are not chosen expect no receipts.
//!
//! Until [`Probes::are_done`], the host sends the probes that are [`Probes::due`], and waits for a result or for
//! [`Probes::wake_at`]. Then it cancels the rest, and starts the session at [`Probes::best`].

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use pennon_evaluator::wire::HEADER_VERSION;

use crate::request::Outgoing;

/// How long a probe may be outstanding before the next one is sent.
const INTERVAL: Duration = Duration::from_millis(300);
/// How long a fresh node is awaited after a stale one has responded.
const FRESH_WAIT_MAX: Duration = Duration::from_millis(500);
/// How long any response is awaited. After that the session's own attempts report what is wrong.
const TIME_MAX: Duration = Duration::from_secs(4);

/// The request of a probe. It needs no token.
pub fn request() -> Outgoing {
    Outgoing {
        method: Method::GET,
        path: "/readyz?for=stream".to_owned(),
        headers: HeaderMap::new(),
        body: Bytes::new(),
    }
}

/// What a probe found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProbeResult {
    Fresh,
    /// A response that does not show a fresh node. It may come from a proxy that does not forward probes.
    Stale,
    /// No response, or a server error from something that has no state.
    Failed,
}

impl ProbeResult {
    /// Classifies a response.
    pub fn of(status: StatusCode, headers: &HeaderMap) -> ProbeResult {
        match status {
            StatusCode::OK => ProbeResult::Fresh,
            _ if status.is_server_error() && !headers.contains_key(HEADER_VERSION) => {
                ProbeResult::Failed
            }
            _ => ProbeResult::Stale,
        }
    }
}

/// The probes of a starting client. An endpoint has at most one outstanding.
#[derive(Debug)]
pub struct Probes {
    untried: VecDeque<usize>,
    /// Probed again while others are silent, because the node may be restarting.
    failed: VecDeque<usize>,
    outstanding: usize,
    best: usize,
    has_response: bool,
    is_fresh: bool,
    next_at: Duration,
    until: Duration,
}

impl Probes {
    /// Begins with the endpoint `first`, which is also the choice if none responds. A single endpoint is not probed.
    pub fn new(count: usize, first: usize, now: Duration) -> Probes {
        let untried = (first..count).chain(0..first).filter(|_| count > 1);
        Probes::among(untried.collect(), first, now, TIME_MAX)
    }

    /// Probes these endpoints in their order, for at most `within`. `best` is the choice if none responds.
    pub(crate) fn among(
        untried: VecDeque<usize>,
        best: usize,
        now: Duration,
        within: Duration,
    ) -> Probes {
        Probes {
            untried,
            failed: VecDeque::new(),
            outstanding: 0,
            best,
            has_response: false,
            is_fresh: false,
            next_at: now,
            until: now.saturating_add(within),
        }
    }

    /// What the best endpoint has answered.
    pub(crate) fn result(&self) -> ProbeResult {
        match (self.is_fresh, self.has_response) {
            (true, _) => ProbeResult::Fresh,
            (false, true) => ProbeResult::Stale,
            (false, false) => ProbeResult::Failed,
        }
    }

    /// Whether [`Probes::best`] is final.
    pub fn are_done(&self, now: Duration) -> bool {
        now >= self.until || (self.outstanding == 0 && self.untried.is_empty())
    }

    /// Returns the best endpoint so far.
    pub fn best(&self) -> usize {
        self.best
    }

    /// Returns the endpoints to probe now.
    pub fn due(&mut self, now: Duration) -> Vec<usize> {
        let due = if self.has_response && !self.untried.is_empty() {
            // Each of them gets the whole wait for a fresh node.
            Vec::from_iter(self.untried.drain(..))
        } else if now >= self.next_at {
            Vec::from_iter(self.untried.pop_front().or_else(|| self.failed.pop_front()))
        } else {
            Vec::new()
        };
        if !due.is_empty() {
            self.outstanding += due.len();
            self.next_at = now.saturating_add(INTERVAL);
        }
        due
    }

    /// Returns when to look again, unless a result comes first.
    pub fn wake_at(&self) -> Duration {
        match self.untried.is_empty() && self.failed.is_empty() {
            true => self.until,
            false => self.next_at.min(self.until),
        }
    }

    /// Takes the result of a probe.
    pub fn on_result(&mut self, endpoint: usize, result: ProbeResult, now: Duration) {
        self.outstanding -= 1;
        match result {
            ProbeResult::Fresh => {
                self.best = endpoint;
                self.is_fresh = true;
                self.until = now;
            }
            ProbeResult::Stale if self.has_response => {}
            ProbeResult::Stale => {
                self.best = endpoint;
                self.until = now.saturating_add(FRESH_WAIT_MAX);
                self.has_response = true;
            }
            ProbeResult::Failed => {
                self.failed.push_back(endpoint);
                // Only an untried endpoint follows at once, so that failures cannot cause a busy loop.
                if !self.untried.is_empty() {
                    self.next_at = now;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
