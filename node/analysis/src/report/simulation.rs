//! Seeded A/A tests, each looked at 100 times: at most 5% may ever have a winner.

use pennon_raft_store::values::CohortSums;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::table::Table;
use super::tests::{START_MS, Trial};
use crate::moments::{Values, pairs};
use crate::sums::DAY_MS;

const TESTS: usize = 2_000;
const LOOKS: u64 = 100;
/// The units that each variant gains between two looks.
const UNITS: usize = 8;

/// How many of the tests ever have a winner. `unit` draws one for a look and a variant, or says that it has not matured.
fn winners(
    trial: &Trial,
    tests: usize,
    mut unit: impl FnMut(&mut SmallRng, u64, usize) -> Option<Values>,
) -> usize {
    let pairs = Vec::from_iter(pairs(trial.query.columns()[0].width));
    let (mut random, mut summed) = (SmallRng::seed_from_u64(48), trial.summed());
    let mut decided = 0;
    let found = (0..tests).filter(|_| {
        summed.sums.cohorts = Vec::from([0, 1].map(|variant| {
            build!(CohortSums {
                variant,
                sums: vec![[0.0; 2]],
                moments: vec![vec![0.0; pairs.len()]]
            })
        }));
        (0..LOOKS).any(|look| {
            for cohort in &mut summed.sums.cohorts {
                for [y, d, x, w] in
                    (0..UNITS).filter_map(|_| unit(&mut random, look, cohort.variant))
                {
                    let all = [1.0, y, d, x, w];
                    for (sum, (row, column)) in cohort.moments[0].iter_mut().zip(&pairs) {
                        *sum += all[*row] * all[*column];
                    }
                }
            }
            let table = Table::new(trial.report(&summed), summed.sums.cohorts.iter());
            let test = table.test(&table.arms[1], 0);
            decided += usize::from(test.is_ok());
            test.is_ok_and(|test| test.order().is_ne())
        })
    });
    let found = found.count();
    assert!(decided >= tests, "most looks must have enough data");
    found
}

fn assert_rare(found: usize) {
    assert!(found <= TESTS / 20, "{found} of {TESTS} have a winner");
}

/// A Pareto variable from 1 on, with a finite variance.
fn skewed(random: &mut SmallRng) -> f64 {
    (1.0 - random.random::<f64>()).powf(-0.4)
}

/// The size of an organization and its conversions, at a rate of its own. Sizes have no finite variance, so one can dominate.
fn organization(random: &mut SmallRng) -> Values {
    let size = (3.0 * skewed(random).powi(2)).floor();
    [
        (size * random.random::<f64>().powi(2)).round(),
        size,
        0.0,
        0.0,
    ]
}

#[test]
#[ignore = "slow"]
fn clustered_subjects() {
    let mut trial = Trial::new(json!({"buy": {"kind": "conversion"}}));
    trial.query.design.unit = Some("org".into());
    assert_rare(winners(&trial, TESTS, |random, _, _| {
        Some(organization(random))
    }));
}

#[test]
#[ignore = "slow"]
fn a_ratio() {
    let trial = Trial::new(
        json!({"errors": {"kind": "count", "denominator": "requests"}, "requests": {"kind": "count"}}),
    );
    assert_rare(winners(&trial, TESTS, |random, _, _| {
        let requests = (10.0 * skewed(random)).floor() - 10.0;
        let rate = if random.random_bool(0.1) {
            random.random()
        } else {
            0.01
        };
        Some([(requests * rate).round(), requests, 0.0, 0.0])
    }));
}

#[test]
#[ignore = "slow"]
fn cuped() {
    let mut trial = Trial::new(json!({"spend": {"kind": "sum"}}));
    trial.query.cuped_ms = Some(14 * DAY_MS);
    assert_rare(winners(&trial, TESTS, |random, _, _| {
        let habit = skewed(random);
        let earlier = if random.random_bool(0.7) { habit } else { 0.0 };
        Some([habit * (0.5 + random.random::<f64>()), 1.0, earlier, 1.0])
    }));
}

/// Both variants convert 30%: the control within seven days, and the variant within one. There is a look each day.
#[test]
fn delayed_conversions() {
    let mut trial =
        Trial::new(json!({"buy": {"kind": "conversion", "window_seconds": 7 * 86_400}}));
    // The age in days from which the query uses a subject.
    let age = |trial: &Trial| {
        let matured_ms = trial.query.columns()[0].matured_ms();
        trial.query.now_ms.saturating_sub(matured_ms) as f64 / DAY_MS as f64
    };
    let converted_by = |age: f64| {
        move |random: &mut SmallRng, look: u64, variant: usize| {
            let days = random.random::<f64>() * [7.0, 1.0][variant];
            let has_converted = random.random_bool(0.3) && days <= age.max(1.0);
            (look as f64 >= age).then_some([f64::from(has_converted), 1.0, 0.0, 0.0])
        }
    };
    trial.query.now_ms = START_MS + LOOKS * DAY_MS;
    assert_rare(winners(&trial, TESTS, converted_by(age(&trial))));
    // Judged after one day instead, the faster variant wins.
    assert_eq!(winners(&trial, 20, converted_by(0.0)), 20);
}
