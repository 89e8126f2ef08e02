//! Which endpoint comes next, and when. Pure.
//!
//! What must hold: an endpoint that failed is passed over for a while, longer with each failure in a
//! row, unless there is no other; that time is random over its whole length (full jitter), so that
//! clients that lost a node together do not come back together; of several endpoints that may be
//! tried, each is as likely, so that they share the clients of one that went; who gets no answer from
//! anybody goes on asking, so that it has what is new within two seconds once all can be reached.
//!
//! Left out: what counts as a failure (`session.rs`), connections (`transport.rs`).

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use super::RETRY_MAX;
use super::random::Random;
use crate::error::Error;

/// The time for which an endpoint is passed over is random, up to this at first, doubled with each
/// failure in a row.
const BACKOFF_FIRST: Duration = Duration::from_millis(100);
/// The longest such time.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// While nobody answers at all, the next attempt begins this long after the last one, or when that one is given
/// up. To ask costs next to nothing then; who answers and refuses is spared for longer.
const UNANSWERED_MAX: Duration = Duration::from_millis(1_500);

/// For how long at least an endpoint is passed over that does not know the token: only a person mends that.
const DENIED_TIME: Duration = Duration::from_secs(5);

/// All endpoints of a client, by number.
#[derive(Debug)]
pub(super) struct Endpoints {
    all: Vec<Health>,
    current: usize,
    /// The number of first choices. The others are fallbacks.
    preferred: usize,
    /// The endpoints that have failed since any of them last proved a state fresh.
    tried: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Health {
    /// Failures since it last proved a state fresh.
    failures: u32,
    /// When it failed last since then.
    failed: Duration,
    /// Passed over until then, while there is another.
    until: Duration,
    /// Not to be tried before, whatever the others do.
    spared: Duration,
}

/// What became of an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) enum Failure {
    /// Nobody answered.
    Unanswered,
    /// Somebody answered and asked to be spared for this time.
    Later(Duration),
    /// Somebody answered, and will hardly answer otherwise soon; after this time at the earliest.
    Refused(Duration),
}

impl Failure {
    /// What an error says, and the time that came with it.
    pub(super) fn of(error: &Error, retry_after: Option<Duration>) -> Failure {
        let asked = retry_after.map(|time| time.min(RETRY_MAX));
        match asked {
            _ if error.is_denied() => Failure::Refused(asked.unwrap_or_default().max(DENIED_TIME)),
            Some(asked) => Failure::Later(asked),
            None if error.is_unanswered() => Failure::Unanswered,
            None => Failure::Refused(Duration::ZERO),
        }
    }
}

impl Endpoints {
    /// Begins with any of them.
    pub(super) fn new(len: usize, rng: &mut Random) -> Endpoints {
        Endpoints {
            all: vec![Health::default(); len.max(1)],
            current: rng.index(len),
            preferred: len.max(1),
            tried: BTreeSet::new(),
        }
    }

    pub(super) fn prefer_first(&mut self, count: usize) {
        self.preferred = count.clamp(1, self.all.len());
        self.current %= self.preferred;
    }

    pub(super) fn fallbacks(&self) -> Range<usize> {
        self.preferred..self.all.len()
    }

    /// The first choices that are not passed over, from a random one on.
    pub(super) fn ready_first_choices(&self, rng: &mut Random, now: Duration) -> VecDeque<usize> {
        let first = rng.index(self.preferred);
        let all = (first..self.preferred).chain(0..first);
        all.filter(|n| self.all[*n].until <= now).collect()
    }

    /// The one that is, or will be, talked to.
    pub(super) fn current(&self) -> usize {
        self.current
    }

    /// Makes this one the current one.
    pub(super) fn select(&mut self, endpoint: usize) {
        self.current = endpoint;
    }

    /// The current one proved a state fresh.
    pub(super) fn good(&mut self) {
        self.all[self.current] = Health::default();
        self.tried.clear();
    }

    /// Forgets all failures.
    pub(super) fn reset(&mut self) {
        self.all.fill(Health::default());
    }

    /// The current one failed; it is passed over, for at least the time that it asked for.
    pub(super) fn failed(&mut self, how: Failure, rng: &mut Random, now: Duration) {
        self.tried.insert(self.current);
        let health = &mut self.all[self.current];
        let longest = BACKOFF_FIRST.saturating_mul(1 << health.failures.min(16));
        health.failures = health.failures.saturating_add(1);
        health.failed = now;
        let pause = longest.min(BACKOFF_MAX).mul_f64(rng.draw());
        let (Failure::Refused(asked) | Failure::Later(asked)) = how else {
            health.until = now.saturating_add(pause);
            return;
        };
        let asked = asked + (asked / 4).mul_f64(rng.draw());
        health.until = now.saturating_add(pause.max(asked));
        health.spared = match how {
            Failure::Later(_) => now.saturating_add(asked),
            _ => health.until,
        };
    }

    /// The current one is going for at least this time, and that is no failure.
    pub(super) fn away(&mut self, time: Duration, rng: &mut Random, now: Duration) {
        let time = time + time.mul_f64(rng.draw());
        let health = &mut self.all[self.current];
        health.until = now.saturating_add(time);
        health.spared = health.until;
    }

    /// When another one than the current may be tried; none when there is no other.
    pub(super) fn other_at(&self) -> Option<Duration> {
        let others = (0..self.all.len()).filter(|n| *n != self.current);
        others.map(|n| self.all[n].until).min()
    }

    /// Whether another endpoint may be tried now, and has not failed since the last fresh state.
    pub(super) fn has_untried(&self, now: Duration) -> bool {
        let mut others = (0..self.all.len()).filter(|n| *n != self.current);
        others.any(|n| self.all[n].until <= now && !self.tried.contains(&n))
    }

    /// Whether a lone endpoint has only just lost its stream. It is often a load balancer, with other nodes behind it.
    pub(super) fn may_have_others_behind(&self) -> bool {
        matches!(self.all[..], [only] if only.failures <= 1)
    }

    /// Turns to the next one and says when it may be tried. Of those that may be tried now it is one
    /// that did not fail, or whose failure is the longest ago; of the others, the first. `began` is
    /// when the last attempt did.
    pub(super) fn turn(&mut self, rng: &mut Random, began: Duration, now: Duration) -> Duration {
        let all = &self.all;
        let mut ready: Vec<usize> = (0..all.len()).filter(|n| all[*n].until <= now).collect();
        if ready.len() > 1 {
            ready.retain(|n| *n != self.current);
        }
        // One that has failed since its last proof is left to probes, so that dead first choices cannot take turns forever.
        let is_preferred = |n: &usize| *n < self.preferred && all[*n].failures == 0;
        if !self.fallbacks().is_empty() && ready.iter().any(is_preferred) {
            ready.retain(is_preferred);
        }
        if let Some(best) = ready.iter().map(|n| all[*n].failed).min() {
            ready.retain(|n| all[*n].failed == best);
        }
        let unanswered = UNANSWERED_MAX.mul_f64(rng.at_least(0.25));
        let unanswered = began.saturating_add(unanswered).max(now);
        let at = |n: usize| all[n].until.min(all[n].spared.max(unanswered));
        self.current = match ready[..] {
            [] => (0..all.len())
                .min_by_key(|n| (at(*n), all[*n].until))
                .unwrap_or_default(),
            _ => ready[rng.index(ready.len())],
        };
        at(self.current)
    }
}
