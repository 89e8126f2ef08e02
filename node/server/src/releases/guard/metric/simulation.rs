//! Seeded rollouts against the real decision. `--nocapture` prints the figures of the manual.

use std::f64::consts::TAU;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use statrs::distribution::{Binomial, DiscreteCDF};

use super::tests::CONVERSION;
use super::*;

const RUNS: usize = 1_000;
const STEPS: [f64; 5] = [1.0, 5.0, 25.0, 50.0, 100.0];
/// The outcomes that stand for a distribution.
const BATCHES: usize = 10_000;
/// A rollout that is still held after this many looks stays held.
const LOOKS_MAX: usize = 400;

/// The possible results of one look's subjects in one group, all equally likely.
struct Population(Vec<Sample>);

impl Population {
    fn converting(subjects: u64, rate: f64) -> Self {
        let binomial = Binomial::new(rate, subjects).unwrap();
        let (mut count, mut below) = (0, binomial.cdf(0));
        let quantile = |at: usize| {
            while below < (at as f64 + 0.5) / BATCHES as f64 {
                count += 1;
                below = binomial.cdf(count);
            }
            Sample::proportion(subjects, count)
        };
        Self((0..BATCHES).map(quantile).collect())
    }

    /// 5% of the subjects buy, for a log-normal amount: the top 1% of the orders are an eighth of the revenue.
    fn buying(subjects: u64) -> Self {
        let mut random = StdRng::seed_from_u64(46);
        let mut batches = Self::converting(subjects, 0.05).0;
        for batch in &mut batches {
            let orders = batch.sum as usize;
            *batch = Sample {
                subjects,
                ..Sample::default()
            };
            for _ in 0..orders {
                let [radius, angle]: [f64; 2] = random.random();
                let amount =
                    30.0 * (1.2 * (-2.0 * (1.0 - radius).ln()).sqrt() * (TAU * angle).cos()).exp();
                batch.sum += amount;
                batch.sum_squares += amount * amount;
            }
        }
        Self(batches)
    }

    fn times(&self, factor: f64) -> Self {
        let scaled = self.0.iter().map(|batch| Sample {
            sum: batch.sum * factor,
            sum_squares: batch.sum_squares * factor * factor,
            ..*batch
        });
        Self(scaled.collect())
    }

    fn add_to(&self, sample: &mut Sample, random: &mut StdRng) {
        *sample = self.0[random.random_range(0..BATCHES)].merged(*sample);
    }
}

/// How a rollout grows. In both ways, a look has the same traffic.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Growth {
    /// Up to 50%, the control group is as large as the variant's, and all steps are one phase.
    InLayer,
    /// All other subjects are the control group, and each step is a phase.
    InPlace,
}

#[derive(Debug, Default)]
struct Tally {
    rolled_back: usize,
    /// The subjects of the control group in each rollout that reached 100%.
    shipped: Vec<u64>,
}

/// Every step is due at every look, which gives chance the most attempts.
fn simulate(terms: Terms, steps: &[f64], growth: Growth, groups: [&Population; 2]) -> Tally {
    let (mut random, mut tally) = (StdRng::seed_from_u64(46), Tally::default());
    for _ in 0..RUNS {
        let (mut phases, mut step, mut at) = (vec![Arms::default()], Arms::default(), 0);
        for _ in 0..LOOKS_MAX {
            let mut new = Arms::default();
            let control_batches = match growth {
                Growth::InLayer => 1,
                Growth::InPlace => ((100.0 - steps[at]) / steps[at]).max(1.0) as usize,
            };
            for _ in 0..control_batches {
                groups[0].add_to(&mut new[0], &mut random);
            }
            for _ in 0..(steps[at] / (100.0 - steps[at])).max(1.0) as usize {
                groups[1].add_to(&mut new[1], &mut random);
            }
            for arms in [&mut step, phases.last_mut().unwrap()] {
                *arms = [0, 1].map(|arm| new[arm].merged(arms[arm]));
            }
            let observed = Observed {
                all: combined(&phases),
                step,
                is_mismatched: false,
            };
            let terms = Terms {
                percent: steps[at + 1],
                steps: steps.len(),
                ..terms
            };
            match terms.decide(&observed).verdict() {
                GuardVerdict::Harm => tally.rolled_back += 1,
                GuardVerdict::Safe if terms.percent == 100.0 => {
                    tally.shipped.push(observed.all[0].subjects)
                }
                GuardVerdict::Safe => {
                    (step, at) = (Arms::default(), at + 1);
                    phases.extend(
                        (steps[at] > 50.0 || growth == Growth::InPlace).then(Arms::default),
                    );
                    continue;
                }
                _ => continue,
            }
            break;
        }
    }
    tally
}

/// `worse` loses just more than the tolerance.
fn check(name: &str, terms: Terms, steps: &[f64], usual: &Population, worse: &Population) {
    let [in_layer, in_place] = [Growth::InLayer, Growth::InPlace].map(|growth| {
        let harmful = simulate(terms, steps, growth, [usual, worse]);
        let healthy = simulate(terms, steps, growth, [usual, usual]);
        check_error_rates(&format!("{name}, {growth:?}"), &harmful, healthy)
    });
    assert!(in_place <= in_layer + in_layer / 4, "{name}");
}

/// Returns the median of the subjects that a healthy variant needed.
fn check_error_rates(name: &str, harmful: &Tally, mut healthy: Tally) -> u64 {
    healthy.shipped.sort_unstable();
    let completed = healthy.shipped.len();
    println!(
        "{name}: worse shipped {}; healthy rolled back {}, completed {completed}, with {:?} subjects per group \
         (median, 90th percentile)",
        harmful.shipped.len(),
        healthy.rolled_back,
        [5, 9].map(|tenths| healthy.shipped.get(completed * tenths / 10)),
    );
    assert!(harmful.shipped.len() <= RUNS / 20, "{name}");
    assert!(healthy.rolled_back <= RUNS / 20, "{name}");
    assert!(completed >= RUNS - RUNS / 20, "{name}");
    healthy.shipped[completed / 2]
}

#[test]
fn conversion_at_50_percent() {
    let [usual, worse] = [0.5, 0.449].map(|rate| Population::converting(50, rate));
    check("50%", CONVERSION, &STEPS, &usual, &worse);
    check(
        "50%, through 75%",
        CONVERSION,
        &[5.0, 25.0, 50.0, 75.0, 100.0],
        &usual,
        &worse,
    );
}

#[test]
fn conversion_at_5_percent() {
    let [usual, worse] = [0.05, 0.0449].map(|rate| Population::converting(500, rate));
    check("5%", CONVERSION, &STEPS, &usual, &worse);
}

#[test]
#[ignore = "slow"]
fn heavy_tailed_revenue() {
    let terms = Terms {
        kind: MetricKind::Sum,
        ..CONVERSION
    };
    let usual = Population::buying(2_500);
    check("revenue", terms, &STEPS, &usual, &usual.times(0.899));
}

#[test]
fn a_rare_error() {
    let terms = Terms {
        direction: MetricDirection::Decrease,
        tolerance: Tolerance::Absolute(0.001),
        ..CONVERSION
    };
    let [usual, worse] = [0.001, 0.00201].map(|rate| Population::converting(500, rate));
    check("rare error", terms, &STEPS, &usual, &worse);
}
