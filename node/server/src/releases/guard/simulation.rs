//! Whole guarded rollouts in ordinary traffic: outcomes come late, users return, and imports run once a night.
//!
//! `PENNON_SEED` is the first seed of the long test, and `PENNON_RUNS` their number.

mod samples;
mod sums;
mod traffic;

use pennon_raft_store::values::{MetricDirection, MetricKind};

use self::samples::RealSamples;
use self::sums::Sums;
use self::traffic::{Look, Traffic};
use super::GuardVerdict;

const STEPS: [f64; 5] = [5.0, 10.0, 25.0, 50.0, 100.0];
const LOOKS_PER_STEP: u64 = 4;
/// A rollout that has not ended after so many looks counts as held.
const LOOKS_MAX: u64 = 20 * LOOKS_PER_STEP;

#[derive(Clone, Copy, Debug)]
enum Outcomes {
    /// A tenth of the visits lead to orders, up to four steps later, whatever the variant.
    Orders,
    /// A tenth of the visits fail at once. With the variant, it is 40% after so many steps.
    Errors { steps_late: u64 },
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    outcomes: Outcomes,
    kind: MetricKind,
    is_imported_nightly: bool,
}

impl Scenario {
    fn all() -> Vec<Self> {
        use MetricKind::{Conversion, Count, Sum};
        let healthy = [Conversion, Count, Sum].map(|kind| (Outcomes::Orders, kind));
        let harmful = [(1, Conversion), (2, Conversion), (1, Count), (2, Count)]
            .map(|(steps_late, kind)| (Outcomes::Errors { steps_late }, kind));
        let both = |(outcomes, kind)| {
            [false, true].map(|is_imported_nightly| Self {
                outcomes,
                kind,
                is_imported_nightly,
            })
        };
        healthy.into_iter().chain(harmful).flat_map(both).collect()
    }

    fn direction(self) -> MetricDirection {
        match self.outcomes {
            Outcomes::Orders => MetricDirection::Increase,
            Outcomes::Errors { .. } => MetricDirection::Decrease,
        }
    }
}

/// The real decision, with its samples from one source or the other.
trait Guard {
    fn read(&mut self, look: &Look) -> GuardVerdict;
    fn take_step(&mut self, now_ms: u64);
}

/// With the number of looks until then.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    RolledBack(u64),
    Shipped(u64),
    Held,
}

fn run(scenario: Scenario, seed: u64, mut guard: impl Guard) -> Ending {
    let mut traffic = Traffic::new(scenario, seed);
    let mut step = 0;
    let mut due = LOOKS_PER_STEP;
    for number in 1..=LOOKS_MAX {
        let look = traffic.next_look(STEPS[step]);
        match guard.read(&look) {
            GuardVerdict::Harm => return Ending::RolledBack(number),
            GuardVerdict::Safe if number >= due => step += 1,
            _ => continue,
        }
        if STEPS[step] == 100.0 {
            return Ending::Shipped(number);
        }
        guard.take_step(look.now_ms);
        due = number + LOOKS_PER_STEP;
    }
    Ending::Held
}

/// Runs it through the node's planner, queries and sums. The plain sums must give the same ending at the same look.
fn run_on_both(scenario: Scenario, seed: u64) -> Ending {
    let ending = run(scenario, seed, RealSamples::new(scenario));
    let expected = run(scenario, seed, Sums::new(scenario));
    assert_eq!(ending, expected, "{scenario:?}, seed {seed}");
    ending
}

fn late_errors(is_imported_nightly: bool) -> Scenario {
    Scenario {
        outcomes: Outcomes::Errors { steps_late: 2 },
        kind: MetricKind::Conversion,
        is_imported_nightly,
    }
}

#[test]
fn errors_that_come_two_steps_late_are_rolled_back() {
    let ending = run_on_both(late_errors(false), 0);
    assert!(matches!(ending, Ending::RolledBack(_)), "{ending:?}");
}

#[test]
fn errors_that_are_imported_nightly_are_rolled_back() {
    let ending = run_on_both(late_errors(true), 0);
    assert!(matches!(ending, Ending::RolledBack(_)), "{ending:?}");
}

#[test]
fn a_healthy_variant_is_shipped_with_each_kind_of_metric() {
    let all = Scenario::all().into_iter();
    for scenario in all.filter(|one| matches!(one.outcomes, Outcomes::Orders)) {
        let ending = run(scenario, 0, Sums::new(scenario));
        assert!(matches!(ending, Ending::Shipped(_)), "{scenario:?}");
    }
}

#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn ordinary_rollouts_keep_their_error_rates() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = setting("PENNON_SEED", 0);
    let runs = setting("PENNON_RUNS", 2_000);
    let mut wrong = Vec::new();
    for scenario in Scenario::all() {
        let endings = Vec::from_iter((first..first + runs).map(|seed| match seed % 40 {
            0 => run_on_both(scenario, seed),
            _ => run(scenario, seed, Sums::new(scenario)),
        }));
        let rolled_back = endings
            .iter()
            .filter(|one| matches!(one, Ending::RolledBack(_)));
        let percent = 100.0 * rolled_back.count() as f64 / runs as f64;
        let held = endings.iter().filter(|one| **one == Ending::Held).count();
        println!("{scenario:?}: {percent}% rolled back, {held} held");
        let is_right = match scenario.outcomes {
            Outcomes::Orders => percent <= 2.0,
            Outcomes::Errors { .. } => percent >= 98.0,
        };
        wrong.extend((!is_right).then_some(scenario));
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}
