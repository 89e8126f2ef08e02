//! What the exits of a service's processes say about crashes. Pure.
//!
//! A deploy ends every process once, and so does a crash at first. Some services also replace their workers all day. So
//! exits are counted against the time that processes ran, which a supervisor's back-off does not distort.

use std::ops::Range;

use crate::protocol::sessions::Presence;

const MINUTE_MS: u64 = 60_000;
/// A client that closes its stream to change nodes is back within this time.
pub const RECONNECT_MS: u64 = 3_000;
/// A client needs longer to notice that its node is gone.
const FAILOVER_MS: u64 = 10_000;
/// The usual rate of exits is taken from so long before a change.
pub const BASELINE_MS: u64 = 30 * MINUTE_MS;
/// In a crash loop, each process ends more often than so many deploys would explain.
const LOOP_TURNOVERS: f64 = 3.0;
/// More traffic recycles workers sooner, so a loop also needs this multiple of the usual exits.
pub const LOOP_FACTOR: f64 = 4.0;
/// The log-likelihood ratio from which a difference of rates is clear.
const EVIDENCE_MIN: f64 = 2.0;
/// Twice the longest back-off of Kubernetes.
const LOOP_PAUSE_MAX_MS: u64 = 10 * MINUTE_MS;

/// A process, across all its connections.
#[derive(Clone, Copy, Debug)]
pub struct Process {
    pub id: u64,
    pub started_ms: u64,
    pub seen_ms: u64,
    pub presence: Presence,
}

impl Process {
    /// The exit of any other process would not show.
    pub fn streams(&self) -> bool {
        !matches!(self.presence, Presence::Remote | Presence::Polling)
    }

    /// A goodbye is an exit like any other: some runtimes send one after an uncaught exception.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        let grace_ms = match self.presence {
            Presence::Left => 0,
            Presence::Closed => RECONNECT_MS,
            _ => FAILOVER_MS,
        };
        now_ms.saturating_sub(self.seen_ms) >= grace_ms
    }

    pub fn has_lived(&self, ms: u64) -> bool {
        self.seen_ms >= self.started_ms.saturating_add(ms)
    }

    /// Of an exit: whether its node was lost instead, and it has not come back at another.
    pub fn is_node_lost(&self) -> bool {
        self.presence == Presence::Streaming
    }
}

/// Every rule is applied to both, because routine goodbyes can hide rarer crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exits {
    All,
    WithoutGoodbye,
}

impl Exits {
    pub const BOTH: [Self; 2] = [Self::All, Self::WithoutGoodbye];

    pub fn include(self, process: &Process, now_ms: u64) -> bool {
        process.has_ended(now_ms)
            && !process.is_node_lost()
            && (self == Self::All || process.presence != Presence::Left)
    }
}

/// A number of exits, and the sum of the times that processes ran meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct ExitRate {
    pub exits: f64,
    pub process_ms: f64,
}

impl ExitRate {
    pub fn per_ms(self) -> f64 {
        self.exits / self.process_ms
    }

    /// Whether it is above `factor` times another rate, by a likelihood-ratio test of two Poisson counts.
    pub fn clearly_exceeds(self, factor: f64, other: Self) -> bool {
        let pooled = (self.exits + other.exits) / (factor * self.process_ms + other.process_ms);
        let expected = factor * self.process_ms * pooled;
        let mut evidence = self.exits * (self.exits / expected).ln();
        if other.exits > 0.0 {
            evidence += other.exits * (other.per_ms() / pooled).ln();
        }
        self.exits > expected && evidence > EVIDENCE_MIN
    }
}

/// Sorted times, each with the sum of those up to it.
#[derive(Debug)]
struct Times(Vec<(u64, u64)>);

impl Times {
    fn new(times: impl Iterator<Item = u64>) -> Self {
        let mut all = Vec::from_iter(times.map(|ms| (ms, 0)));
        all.sort_unstable();
        let mut total = 0_u64;
        for (ms, sum) in &mut all {
            total = total.wrapping_add(*ms);
            *sum = total;
        }
        Self(all)
    }

    fn count_before(&self, at_ms: u64) -> usize {
        self.0.partition_point(|(ms, _)| *ms < at_ms)
    }

    /// The sum of the ages that the earlier times have then.
    fn ages_at(&self, at_ms: u64) -> u64 {
        let earlier = &self.0[..self.count_before(at_ms)];
        let sum = earlier.last().map_or(0, |(_, sum)| *sum);
        at_ms.wrapping_mul(earlier.len() as u64).wrapping_sub(sum)
    }
}

/// Streaming processes, indexed so that the rate of any period is quick to find.
#[derive(Debug)]
pub struct Lifetimes {
    processes: Vec<Process>,
    starts: Times,
    ends: Times,
    exits: [Times; 2],
    now_ms: u64,
}

impl Lifetimes {
    pub fn new<'a>(processes: impl IntoIterator<Item = &'a Process>, now_ms: u64) -> Self {
        let processes = Vec::from_iter(processes.into_iter().copied().filter(Process::streams));
        let exits = Exits::BOTH.map(|kind| {
            let ended = processes.iter().filter(|one| kind.include(one, now_ms));
            Times::new(ended.map(|one| one.seen_ms))
        });
        Self {
            starts: Times::new(processes.iter().map(|one| one.started_ms)),
            ends: Times::new(processes.iter().map(|one| one.seen_ms)),
            exits,
            processes,
            now_ms,
        }
    }

    pub fn rate(&self, kind: Exits, period: Range<u64>) -> ExitRate {
        let exits = &self.exits[kind as usize];
        let ran_ms = |ms| self.starts.ages_at(ms) as f64 - self.ends.ages_at(ms) as f64;
        ExitRate {
            exits: exits.count_before(period.end) as f64 - exits.count_before(period.start) as f64,
            process_ms: (ran_ms(period.end) - ran_ms(period.start)).max(1.0),
        }
    }

    pub fn rate_before(&self, kind: Exits, at_ms: u64) -> ExitRate {
        self.rate(kind, at_ms.saturating_sub(BASELINE_MS)..at_ms)
    }

    /// Whether a process has ended recently enough for a loop to be going on.
    pub fn may_loop(&self) -> bool {
        let from_ms = self.now_ms.saturating_sub(LOOP_PAUSE_MAX_MS);
        self.rate(Exits::All, from_ms..self.now_ms).exits > 0.0
    }

    /// The turnover rule: whether a crash loop began in a period.
    pub fn crash_loop(&self, period: Range<u64>) -> Option<CrashLoop> {
        let mut kinds = Exits::BOTH.into_iter();
        kinds.find_map(|kind| self.turnover(kind, period.clone()))
    }

    fn turnover(&self, kind: Exits, period: Range<u64>) -> Option<CrashLoop> {
        let Range { start, end } = period;
        let size = self.starts.count_before(start) as f64 - self.ends.count_before(start) as f64;
        let during = self.rate(kind, start..end);
        let is_above = |usual_per_ms: f64| {
            during.exits > LOOP_TURNOVERS * size + LOOP_FACTOR * usual_per_ms * during.process_ms
        };
        let just_before = self.rate(kind, (2 * start).saturating_sub(end)..start);
        let usual_per_ms = just_before
            .per_ms()
            .max(self.rate_before(kind, start).per_ms());
        if !is_above(usual_per_ms) {
            return None;
        }
        let earlier = self.processes.iter().filter(|one| one.started_ms < start);
        let earlier = earlier.filter(|one| one.seen_ms + BASELINE_MS >= start);
        let lost = earlier
            .clone()
            .filter(|one| period.contains(&one.seen_ms) && one.has_ended(self.now_ms));
        // A batch that has just begun has had no exits yet. Its age is all that is known of how long its jobs run.
        let age_ms = start - earlier.map(|one| one.started_ms).min()?;
        if 2.0 * lost.count() as f64 <= size || !is_above(1.0 / age_ms as f64) {
            return None;
        }
        let since_ms = self.onset_ms(kind, start..end)?;
        let lifetime_ms = 1.0 / self.rate(kind, since_ms..end).per_ms();
        Some(CrashLoop {
            since_ms,
            kind,
            size,
            usual_per_ms,
            span_ms: (10.0 * lifetime_ms).max(MINUTE_MS as f64),
            confirmed_ms: end,
        })
    }

    /// The exit from which on there is the greatest surplus over half of the period's rate.
    fn onset_ms(&self, kind: Exits, period: Range<u64>) -> Option<u64> {
        let threshold = self.rate(kind, period.clone()).per_ms() / 2.0;
        let surplus = |ms: &u64| {
            let rest = self.rate(kind, *ms..period.end);
            rest.exits - threshold * rest.process_ms
        };
        let exits = self.exits[kind as usize].0.iter().map(|(ms, _)| *ms);
        let exits = exits.filter(|ms| period.contains(ms));
        exits.max_by(|a, b| surplus(a).total_cmp(&surplus(b)))
    }
}

/// It keeps the rates from before it began, because a later baseline would take the loop for usual.
#[derive(Clone, Debug)]
pub struct CrashLoop {
    pub since_ms: u64,
    kind: Exits,
    /// The number of processes before it.
    size: f64,
    usual_per_ms: f64,
    /// How long the processes must run to show that it has ended.
    span_ms: f64,
    confirmed_ms: u64,
}

impl CrashLoop {
    /// Follows the loop up to the present.
    pub fn is_going_on(&mut self, lifetimes: &Lifetimes) -> bool {
        let settled_ms = lifetimes.now_ms.saturating_sub(FAILOVER_MS);
        for to_ms in (self.confirmed_ms..settled_ms).step_by(FAILOVER_MS as usize) {
            let span = lifetimes.rate(self.kind, self.confirmed_ms..to_ms);
            if span.process_ms < self.size * self.span_ms {
                continue;
            }
            if span.exits <= self.size + 2.0 * self.usual_per_ms * span.process_ms {
                return false;
            }
            self.confirmed_ms = to_ms;
        }
        lifetimes.may_loop()
    }
}

#[cfg(test)]
mod tests;
