//! Seeded tests with an automatic end, returning users and a window of seven days. Someone looks every day, and acts on the
//! first winner. The sums, the end and the verdict are the product's.

use pennon_raft_store::exposures::{Body, Event};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::tests::{START_MS, Trial};
use super::*;
use crate::sums::DAY_MS;

const RUNS: u64 = 2_000;
const TARGET: f64 = 0.25;
const VARIANTS: [&str; 3] = ["off", "on", "other"];

/// What `on` does. A third variant equals the control.
#[derive(Clone, Copy, Debug)]
enum Effect {
    Lift(f64),
    /// The same users convert, within one day instead of seven.
    Sooner,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    variants: usize,
    effect: Effect,
    has_pauses: bool,
}

struct Ending {
    winner: Option<String>,
    /// Whether it was decided before the limit of eight weeks.
    has_sample: bool,
    /// Whether every interval up to the planned end had the true lift.
    covers: bool,
}

impl Scenario {
    fn lift(self) -> f64 {
        match self.effect {
            Effect::Lift(lift) => lift,
            Effect::Sooner => 0.0,
        }
    }

    fn trial(self, random: &mut SmallRng) -> Trial {
        let mut trial =
            Trial::new(json!({"buy": {"kind": "conversion", "window_seconds": 7 * 86_400}}));
        trial.config.auto_end = true;
        trial.config.stop_early = true;
        trial.config.target_effect = Some(TARGET);
        trial.phase.started_ms = START_MS;
        trial.phase.variants = VARIANTS[..self.variants]
            .iter()
            .map(ToString::to_string)
            .collect();
        trial.phase.weights = vec![1; self.variants];
        trial.query.variants.clone_from(&trial.phase.variants);
        for first_day in [1, 11].into_iter().filter(|_| self.has_pauses) {
            let since_ms = START_MS + first_day * DAY_MS + random.random_range(0..8 * DAY_MS);
            trial
                .query
                .pauses
                .push(since_ms..since_ms + random.random_range(DAY_MS / 4..2 * DAY_MS));
        }
        // The audience varies, so that samples are reached in different weeks, and some never.
        for user in 0..random.random_range(1_000..2_000) * (self.variants - 1) {
            self.add_user(&mut trial, &user.to_string(), random);
        }
        trial
    }

    /// Regular users come early and convert more often. Each returns once more.
    fn add_user(self, trial: &mut Trial, key: &str, random: &mut SmallRng) {
        let (gap_days, rate) = if random.random_bool(0.3) {
            (2.0, 0.45)
        } else {
            (20.0, 0.3)
        };
        let mut visit_ms = START_MS;
        let visits = std::iter::repeat_with(|| {
            visit_ms += (-random.random::<f64>().ln() * gap_days * DAY_MS as f64) as u64;
            visit_ms
        });
        let served = visits.filter(|ms| !trial.query.pauses.iter().any(|pause| pause.contains(ms)));
        let visits = Vec::from_iter(served.take(2));
        let variant = VARIANTS[random.random_range(0..self.variants)];
        let mut add = |time_ms, body| {
            let event = Event {
                id: "",
                environment: "e",
                subject_key: key,
                time_ms,
                corrects: None,
                body,
            };
            trial.index.add(0, &event);
        };
        for time_ms in &visits {
            add(
                *time_ms,
                Body::Exposure {
                    flag: "f",
                    variant,
                    version: 1,
                    experiment: Some("x"),
                    at: None,
                },
            );
        }
        let (rate, days) = match (variant, self.effect) {
            ("on", Effect::Lift(lift)) => (rate * (1.0 + lift), 7),
            ("on", Effect::Sooner) => (rate, 1),
            _ => (rate, 7),
        };
        if random.random_bool(rate) {
            add(
                visits[0] + random.random_range(0..days * DAY_MS),
                Body::Outcome {
                    metric: "buy",
                    value: 1.0,
                },
            );
        }
    }

    fn play(self, seed: u64) -> Ending {
        let mut trial = self.trial(&mut SmallRng::seed_from_u64(seed));
        let mut ending = Ending {
            winner: None,
            has_sample: false,
            covers: true,
        };
        // No window closes in the first week.
        for day in 7..=56 {
            let now_ms = START_MS + day * DAY_MS;
            trial.query.now_ms = now_ms;
            trial.query.times = 1..=now_ms;
            let summed = trial.summed();
            let ends = query::possible_ends_ms(&trial.config, &trial.phase).contains(&now_ms)
                && trial.report(&summed).ends_now();
            trial.config.auto_ends_ms.extend(ends.then_some(now_ms));
            let results = trial.report(&summed).totals();
            ending.winner = ending.winner.or(results.verdict.winner);
            let interval = results.comparisons[0].relative_interval;
            ending.covers &= interval.is_none_or(|[low, high]| (low..=high).contains(&self.lift()));
            if ends {
                ending.has_sample = day < 56;
                return ending;
            }
        }
        panic!("the test did not end after eight weeks");
    }

    fn check(self, runs: u64) {
        let endings = Vec::from_iter((0..runs).map(|seed| self.play(seed)));
        let share = |test: fn(&Ending) -> bool| {
            endings.iter().filter(|one| test(one)).count() as f64 / runs as f64
        };
        let reached = share(|one| one.has_sample);
        let power = share(|one| one.has_sample && one.winner.as_deref() == Some("on")) / reached;
        let winners = share(|one| one.winner.is_some());
        let coverage = share(|one| one.covers);
        println!(
            "{self:?}: reached {reached:.3}, on wins {power:.3}, any winner {winners:.3}, coverage {coverage:.3}"
        );
        assert!(reached > 0.5);
        assert!(if self.lift() == 0.0 {
            winners <= 0.06
        } else {
            power >= 0.75
        });
        assert!(self.has_pauses || coverage >= 0.93);
    }
}

#[test]
#[ignore = "slow"]
fn a_planned_test_finds_its_target_and_is_not_fooled_by_earlier_conversions() {
    for effect in [Effect::Lift(TARGET), Effect::Sooner] {
        Scenario {
            variants: 2,
            effect,
            has_pauses: true,
        }
        .check(RUNS / 10);
    }
}

#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn every_scenario_keeps_its_error_rates() {
    for variants in [2, 3] {
        for has_pauses in [false, true] {
            let large = [0.5, 1.0].into_iter().filter(|_| !has_pauses);
            for effect in [0.0, TARGET]
                .into_iter()
                .chain(large)
                .map(Effect::Lift)
                .chain([Effect::Sooner])
            {
                Scenario {
                    variants,
                    effect,
                    has_pauses,
                }
                .check(RUNS);
            }
        }
    }
}
