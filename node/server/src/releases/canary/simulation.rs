//! Whole rollouts through the real judge, in fleets with deploys, lost hosts, failovers, partitions, autoscaling and jobs.
//!
//! `PENNON_SEED` is the first seed, and `PENNON_RUNS` their number. A single run prints its verdicts.

mod rollout;
mod services;
mod world;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::rollout::Rollout;
use self::services::Service;
use self::world::World;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
/// The fleet has a history before the rollout.
const START: u64 = 5 * HOUR;

/// What the variant does to the first service.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Variant {
    Healthy,
    CrashesOnEveryRead,
    Crashes { after_ms: u64 },
    Hangs { after_ms: u64 },
    HasWrongType,
    FailsRequests,
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    RecentDeploy,
    /// On average, for hours before the rollout and during it.
    HourlyDeploys,
    TripledTraffic,
    Outage,
    CrashingDeploy,
    Batch,
    FaultyHost,
}

#[derive(Clone, Debug)]
struct Scenario {
    services: Vec<Service>,
    has_cron: bool,
    disturbance: Option<Disturbance>,
    /// `None` for a canary in each service.
    count: Option<usize>,
    every_ms: u64,
    variant: Variant,
    /// The variant is healthy before this step.
    faulty_step: usize,
    /// It harms one of so many hosts.
    one_host_in: usize,
    /// Of each process. A request reads the flag several times.
    requests_per_minute: f64,
    reads_per_request: u64,
    has_metric: bool,
}

impl Scenario {
    /// One steady service, and steps of an hour.
    fn single(variant: Variant, rng: &mut StdRng) -> Self {
        Self {
            services: vec![Service::steady(rng)],
            has_cron: false,
            disturbance: None,
            count: Some(2),
            every_ms: HOUR,
            variant,
            faulty_step: 0,
            one_host_in: 1,
            requests_per_minute: 60.0,
            reads_per_request: 1 + rng.random_range(0..3) * 20,
            has_metric: rng.random_bool(0.5),
        }
    }

    fn often_deployed(variant: Variant, rng: &mut StdRng) -> Self {
        Self {
            disturbance: Some(Disturbance::HourlyDeploys),
            every_ms: 20 * MINUTE,
            ..Self::single(variant, rng)
        }
    }

    fn mixed(variant: Variant, rng: &mut StdRng) -> Self {
        let disturbances = [
            None,
            None,
            Some(Disturbance::RecentDeploy),
            Some(Disturbance::TripledTraffic),
        ];
        Self {
            services: (0..rng.random_range(2..=4))
                .map(|_| Service::any(rng))
                .collect(),
            has_cron: rng.random_bool(0.5),
            disturbance: *disturbances.choose(rng).unwrap(),
            count: *[None, None, Some(1), Some(2)].choose(rng).unwrap(),
            every_ms: *[MINUTE, 10 * MINUTE, 10 * MINUTE, 30 * MINUTE]
                .choose(rng)
                .unwrap(),
            requests_per_minute: 300.0,
            has_metric: false,
            ..Self::single(variant, rng)
        }
    }

    /// A request every 2 to 60 minutes.
    fn quiet(self, rng: &mut StdRng) -> Self {
        Self {
            requests_per_minute: 1.0 / rng.random_range(2.0..60.0),
            has_metric: false,
            ..self
        }
    }

    fn end_ms(&self) -> u64 {
        START + (12 * self.every_ms).max(HOUR)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Passed,
    RolledBack,
    NeedsPerson,
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// The percentage of runs with each outcome. `holds` must be true of every run.
fn outcomes(
    name: &str,
    scenario: impl Fn(&mut StdRng) -> Scenario,
    holds: fn(&Scenario, &Rollout) -> bool,
) -> impl Fn(Outcome) -> f64 {
    let first = setting("PENNON_SEED", 0);
    let runs = setting("PENNON_RUNS", 50);
    let mut counts = BTreeMap::new();
    let mut wrong = Vec::new();
    for seed in first..first + runs {
        let mut rng = StdRng::seed_from_u64(seed);
        let scenario = scenario(&mut rng);
        let (outcome, rollout) = World::new(rng, scenario.clone()).run();
        if runs == 1 {
            println!("{scenario:?}");
            rollout.log.iter().for_each(|line| println!("{line:?}"));
        }
        wrong.extend((!holds(&scenario, &rollout)).then_some(seed));
        *counts.entry(outcome).or_insert(0) += 1;
    }
    println!("{name}: {counts:?}");
    assert!(
        wrong.is_empty(),
        "{name}: a faulty variant went too far with the seeds {wrong:?}"
    );
    move |outcome| 100.0 * f64::from(counts.get(&outcome).copied().unwrap_or(0)) / runs as f64
}

fn anything(_: &Scenario, _: &Rollout) -> bool {
    true
}

fn stops_at_once(scenario: &Scenario, rollout: &Rollout) -> bool {
    rollout.step <= scenario.faulty_step
}

/// Only a number of hosts can leave the first service without a canary, and the rollout is then not called safe.
fn stops_if_tested(scenario: &Scenario, rollout: &Rollout) -> bool {
    let is_tested = rollout
        .canary
        .tested
        .iter()
        .flatten()
        .any(|name| name == "s0");
    rollout.step == 0 || scenario.count.is_some() && !is_tested && !rollout.was_called_safe
}

/// At once in half of the runs, and otherwise after up to 50 minutes.
fn onset_ms(rng: &mut StdRng) -> u64 {
    50 + rng
        .random_range(0..100 * MINUTE)
        .saturating_sub(50 * MINUTE)
}

#[test]
#[ignore = "slow"]
fn a_healthy_variant_usually_passes_unaided_and_is_rarely_rolled_back() {
    for (name, fleet) in [
        (
            "healthy, one service",
            Scenario::single as fn(_, &mut _) -> _,
        ),
        ("healthy", Scenario::mixed),
    ] {
        let percent = outcomes(name, |rng| fleet(Variant::Healthy, rng), anything);
        assert!(percent(Outcome::RolledBack) <= 2.0);
        assert!(percent(Outcome::Passed) >= 90.0);
    }
}

#[test]
#[ignore = "slow"]
fn low_traffic_is_not_taken_for_a_hang() {
    for (name, fleet) in [
        (
            "low traffic, one service",
            Scenario::single as fn(_, &mut _) -> _,
        ),
        ("low traffic", Scenario::mixed),
    ] {
        let percent = outcomes(
            name,
            |rng| fleet(Variant::Healthy, rng).quiet(rng),
            anything,
        );
        assert!(percent(Outcome::RolledBack) <= 2.0);
    }
}

#[test]
fn a_variant_that_crashes_on_every_read_never_reaches_everyone() {
    let percent = outcomes(
        "crashes on every read",
        |rng| Scenario::mixed(Variant::CrashesOnEveryRead, rng),
        |scenario, rollout| stops_if_tested(scenario, rollout) && !rollout.has_reached_everyone(),
    );
    assert!(percent(Outcome::RolledBack) >= 80.0);
}

#[test]
#[ignore = "slow"]
fn a_hang_or_a_wrong_type_never_passes_the_canary_of_its_service() {
    for (name, variant) in [
        ("hangs", Variant::Hangs { after_ms: 50 }),
        ("wrong type", Variant::HasWrongType),
    ] {
        let percent = outcomes(name, |rng| Scenario::mixed(variant, rng), stops_if_tested);
        assert!(percent(Outcome::RolledBack) >= 50.0);
    }
}

#[test]
fn a_variant_that_crashes_late_never_passes() {
    let scenario = |rng: &mut _| {
        Scenario::single(
            Variant::Crashes {
                after_ms: onset_ms(rng),
            },
            rng,
        )
    };
    assert!(outcomes("crashes, one service", scenario, stops_at_once)(Outcome::RolledBack) >= 80.0);
}

#[test]
fn frequent_deploys_rarely_hide_a_late_crash() {
    let variant = Variant::Crashes {
        after_ms: 15 * MINUTE,
    };
    let scenario = |rng: &mut _| Scenario::often_deployed(variant, rng);
    let percent = outcomes("crashes, hourly deploys", scenario, anything);
    // By chance, deploys can be as regular as recycling, and the crash can come at the same age.
    assert!(percent(Outcome::Passed) <= 2.0);
}

#[test]
#[ignore = "slow"]
fn frequent_deploys_rarely_roll_back_a_healthy_variant() {
    let scenario = |rng: &mut _| Scenario::often_deployed(Variant::Healthy, rng);
    let percent = outcomes("healthy, hourly deploys", scenario, anything);
    // Three deploys that overlap look like a crash loop.
    assert!(percent(Outcome::RolledBack) <= 8.0);
    assert!(percent(Outcome::Passed) >= 80.0);
}

#[test]
fn a_variant_that_hangs_late_never_passes() {
    let scenario = |rng: &mut _| {
        Scenario::single(
            Variant::Hangs {
                after_ms: onset_ms(rng),
            },
            rng,
        )
    };
    assert!(outcomes("hangs, one service", scenario, stops_at_once)(Outcome::RolledBack) >= 80.0);
}

#[test]
#[ignore = "slow"]
fn a_variant_that_hangs_never_passes_at_low_traffic() {
    let scenario = |rng: &mut _| Scenario::single(Variant::Hangs { after_ms: 1 }, rng).quiet(rng);
    assert_eq!(
        outcomes("hangs, low traffic", scenario, stops_at_once)(Outcome::Passed),
        0.0
    );
}

#[test]
fn a_variant_that_fails_every_request_never_passes_a_metric_guard() {
    let scenario = |rng: &mut _| Scenario {
        has_metric: true,
        ..Scenario::single(Variant::FailsRequests, rng)
    };
    assert!(outcomes("fails every request", scenario, stops_at_once)(Outcome::RolledBack) >= 95.0);
}

#[test]
fn a_crash_loop_after_the_canary_is_rolled_back() {
    let scenario = |rng: &mut _| Scenario {
        faulty_step: 1,
        ..Scenario::single(
            Variant::Crashes {
                after_ms: onset_ms(rng) / 10,
            },
            rng,
        )
    };
    assert!(outcomes("crashes from 5% on", scenario, stops_at_once)(Outcome::RolledBack) >= 90.0);
}

#[test]
fn a_crash_loop_on_a_third_of_the_hosts_is_rolled_back() {
    let scenario = |rng: &mut _| Scenario {
        faulty_step: 1,
        one_host_in: 3,
        ..Scenario::single(Variant::CrashesOnEveryRead, rng)
    };
    assert!(outcomes("crashes on a third", scenario, anything)(Outcome::RolledBack) >= 80.0);
}

#[test]
#[ignore = "run scripts/check canaries"]
fn trouble_that_is_not_the_variants_does_not_always_roll_back() {
    for disturbance in [
        Disturbance::Outage,
        Disturbance::CrashingDeploy,
        Disturbance::Batch,
        Disturbance::FaultyHost,
    ] {
        let scenario = |rng: &mut _| Scenario {
            disturbance: Some(disturbance),
            ..Scenario::mixed(Variant::Healthy, rng)
        };
        assert!(
            outcomes(&format!("{disturbance:?}"), scenario, anything)(Outcome::RolledBack) <= 85.0
        );
    }
}
