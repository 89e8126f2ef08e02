//! When endpoints are probed, and what follows. Fallbacks are used only while no first choice is fresh.
//!
//! The host runs the probes that [`Session::due_probes`] gives it, one set at a time, and returns them to [`Session::on_probed`].

use std::time::Duration;

use super::{Effect, Phase, Session};
use crate::probes::{ProbeResult, Probes};

/// How long the first choices are probed alone.
const FIRST_CHOICE_MAX: Duration = Duration::from_secs(1);
/// How often they are probed while a fallback is in use.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);
const RETURN_DOUBLINGS_MAX: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Choice {
    /// What the first choices answered at the start, if none was fresh.
    unfresh: Option<(usize, ProbeResult)>,
    probed: Duration,
    /// Returns to a first choice since one last proved a state fresh.
    pub(super) returns: u32,
    /// The fresh first choice that the next start moves to.
    found: Option<usize>,
}

impl Session {
    /// Makes the endpoints after the first `count` fallbacks. Only before the start.
    pub fn prefer_first(&mut self, count: usize) {
        self.endpoints.prefer_first(count);
    }

    /// Whether some endpoints are fallbacks.
    pub fn has_fallbacks(&self) -> bool {
        !self.endpoints.fallbacks().is_empty()
    }

    /// When the first choices are to be probed again.
    pub fn probes_at(&self) -> Option<Duration> {
        let is_at_fallback = self.endpoints.fallbacks().contains(&self.endpoint());
        // A first choice can be ready and still fail, as when it rejects the token.
        let interval = RETURN_INTERVAL * (1 << self.choice.returns.min(RETURN_DOUBLINGS_MAX));
        is_at_fallback.then(|| self.choice.probed.saturating_add(interval))
    }

    /// Returns the probes to run now, if any.
    pub fn due_probes(&mut self, now: Duration) -> Option<Probes> {
        let fallbacks = self.endpoints.fallbacks();
        let is_starting = matches!(self.phase, Phase::Idle);
        if is_starting && fallbacks.is_empty() {
            return Some(Probes::new(fallbacks.end, self.endpoint(), now));
        }
        if is_starting && self.choice.unfresh.is_some() {
            let first = fallbacks.start + self.rng.index(fallbacks.len());
            return Some(Probes::new(fallbacks.end, first, now));
        }
        if !is_starting && self.probes_at().is_none_or(|at| now < at) {
            return None;
        }
        let ready = self.endpoints.ready_first_choices(&mut self.rng, now);
        Some(Probes::among(ready, self.endpoint(), now, FIRST_CHOICE_MAX))
    }

    /// Takes probes that are done. Returns whether [`Event::Start`](super::Event::Start) is to follow.
    pub fn on_probed(&mut self, probes: &Probes, now: Duration) -> bool {
        self.choice.probed = now;
        let is_fresh = probes.result() == ProbeResult::Fresh;
        if !matches!(self.phase, Phase::Idle) {
            self.choice.found =
                Some(probes.best()).filter(|_| is_fresh && self.probes_at().is_some());
            return self.choice.found.is_some();
        }
        match self.choice.unfresh {
            None if !is_fresh && self.has_fallbacks() => {
                self.choice.unfresh = Some((probes.best(), probes.result()));
                return false;
            }
            Some((first_choice, ProbeResult::Stale)) if !is_fresh => {
                self.endpoints.select(first_choice)
            }
            _ => self.endpoints.select(probes.best()),
        }
        true
    }

    /// Leaves a fallback for the first choice that was found fresh. That is no failure.
    pub(super) fn return_to_first_choice(&mut self, now: Duration) -> Vec<Effect> {
        let Some(endpoint) = self.choice.found.take() else {
            return Vec::new();
        };
        self.endpoints.select(endpoint);
        self.choice.returns = self.choice.returns.saturating_add(1);
        let mut effects = self.close(now);
        effects.push(self.connect(now));
        effects
    }
}
