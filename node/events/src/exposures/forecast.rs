//! Says when retention will evict an experiment's events, and which setting keeps them.

use std::time::Duration;

use pennon_raft_store::exposures::{Budget, Headroom, PERIODS};
use pennon_raft_store::machine::Machine;

use super::retention::{DAY, put_command};

/// Advice leaves room for this much growth.
const MARGIN: f64 = 1.25;

pub struct Forecast {
    pub budget: Budget,
    pub headroom: Headroom,
    /// The latest events, and the time in which they arrived.
    pub arrivals: (u64, Duration),
    /// How long the experiment still needs its events.
    pub needed: Duration,
    pub guards: Vec<GuardLoad>,
}

/// The exposures of a rollout's guard that the latest arrivals do not predict.
#[derive(Clone, Copy)]
pub struct GuardLoad {
    pub per_second: f64,
    pub lasts: Duration,
}

impl Forecast {
    /// Events per second. A burst, such as an import, counts as a whole day's unless it has filled a period.
    fn rate(&self) -> f64 {
        let (events, span) = self.arrivals;
        let span_min = if events > self.budget.events / PERIODS {
            DAY / 24
        } else {
            DAY
        };
        events as f64 / span.max(span_min).as_secs_f64()
    }

    /// Adds a guard that has stored so many exposures, at this rate. The latest arrivals average them over a longer time.
    pub fn add_running_guard(&mut self, stored: u64, load: GuardLoad) {
        let share = stored as f64 / self.arrivals.0.max(stored).max(1) as f64;
        self.guards.push(GuardLoad {
            per_second: (load.per_second - share * self.rate()).max(0.0),
            ..load
        });
    }

    /// The events that arrive within a time.
    fn coming(&self, within: Duration) -> f64 {
        let guards = self.guards.iter();
        let of_guards = guards.map(|one| one.per_second * one.lasts.min(within).as_secs_f64());
        self.rate() * within.as_secs_f64() + of_guards.sum::<f64>()
    }

    /// The limit that keeps the events for long enough, if the current one does not.
    pub fn events_needed(&self) -> Option<u64> {
        let coming = self.coming(self.needed);
        if coming <= self.headroom.events as f64 {
            return None;
        }
        // A higher limit enlarges only the periods that have not ended.
        let lacking = (MARGIN * coming) as u64 - self.headroom.events;
        let events = self.budget.events + lacking * PERIODS / self.headroom.periods.max(1);
        let rounded = events.next_multiple_of(10_u64.pow(events.ilog10().saturating_sub(1)));
        Some(rounded.clamp(10_000, 1_000_000_000))
    }

    /// The same for the age.
    fn days_needed(&self) -> Option<u32> {
        let lacking = self.needed.checked_sub(self.headroom.time)?;
        let seconds =
            self.budget.age.as_secs() + lacking.as_secs() * PERIODS / self.headroom.periods.max(1);
        Some((seconds.div_ceil(DAY.as_secs()) + 1).min(3_650) as u32)
    }

    /// `what` names the events that would be evicted.
    pub fn warning(&self, view: &Machine, environment: &str, what: &str) -> Option<String> {
        let (events, days) = (self.events_needed(), self.days_needed());
        if events.is_none() && days.is_none() {
            return None;
        }
        let times = (1..).map(Duration::from_hours);
        let retained = times.take_while(|time| {
            *time <= self.headroom.time && self.coming(*time) <= self.headroom.events as f64
        });
        let left = match retained.count() {
            ..2 => "within two hours".into(),
            hours @ ..48 => format!("in about {hours} hours"),
            hours => format!("in about {} days", hours / 24),
        };
        let raise = put_command(view, environment, |value| {
            value.events = events.or(value.events);
            value.days = days.or(value.days);
        });
        Some(format!(
            "{environment} evicts {what} {left}, \
             and it can then have no winner; add a ClickHouse sink, or raise the limit with: {raise}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the default budget, half of which is used.
    fn forecast(events_per_day: u64, days: u32) -> Forecast {
        Forecast {
            budget: Budget {
                events: 5_000_000,
                age: 90 * DAY,
            },
            headroom: build!(Headroom {
                periods: 4,
                events: 2_500_000,
                time: 50 * DAY
            }),
            arrivals: (2 * events_per_day, 2 * DAY),
            needed: days * DAY,
            guards: Vec::new(),
        }
    }

    #[test]
    fn the_advised_limit_fits_into_the_periods_that_are_left() {
        assert_eq!(forecast(100_000, 24).events_needed(), None);
        assert_eq!(forecast(200_000, 20).events_needed(), Some(10_000_000));
        assert_eq!(forecast(10, 49).days_needed(), None);
        assert_eq!(forecast(10, 60).days_needed(), Some(111));
    }

    #[test]
    fn one_import_is_not_taken_for_a_rate() {
        let arrivals = (50_000, Duration::from_secs(5));
        assert_eq!(
            Forecast {
                arrivals,
                ..forecast(0, 28)
            }
            .events_needed(),
            None
        );
    }
}
