//! The predicted size against simulated tests.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::*;
use crate::report::tests::{START_MS, Trial};
use crate::statistics::{Look, SUBJECTS_MIN, Sample, Test};

fn proposal(kind: MetricKind, target_effect: f64, ending: Ending) -> Proposal {
    Proposal {
        metric_key: "buy".into(),
        metric: build!(Metric { kind }),
        wait_ms: 0,
        is_one_time: false,
        has_activation: false,
        target_effect,
        shares: vec![0.5; 2],
        audience: Audience::EVERYONE,
        ending,
        min_subjects: SUBJECTS_MIN,
        unit: None,
    }
}

fn fixed(days: u64, may_stop_early: bool) -> Ending {
    Ending::After {
        length_ms: days * DAY_MS,
        may_stop_early,
    }
}

/// The share of simulated tests with so many units that find the target effect. Someone looks 20 times.
fn power(proposal: &Proposal, rate: f64, units: f64) -> f64 {
    const TESTS: usize = 1_000;
    const LOOKS: usize = 20;
    let mut random = SmallRng::seed_from_u64(134);
    let is_sum = proposal.metric.kind == MetricKind::Sum;
    let rates = [rate, rate * (1.0 + proposal.target_effect)];
    let mut finds = || {
        let mut samples = [Sample {
            is_proportion: !is_sum,
            ..Sample::default()
        }; 2];
        (1..=LOOKS).any(|number| {
            for (at, sample) in samples.iter_mut().enumerate() {
                let size = units * proposal.shares[at] * number as f64 / LOOKS as f64;
                while (sample.subjects as f64) < size {
                    sample.subjects += 1;
                    if random.random_bool(rates[at]) {
                        let value = if is_sum {
                            random.random_range(0.0..100.0)
                        } else {
                            1.0
                        };
                        sample.sum += value;
                        sample.sum_squares += value * value;
                    }
                }
            }
            let look = match (proposal.ending, number == LOOKS) {
                (
                    Ending::After {
                        may_stop_early: false,
                        ..
                    },
                    false,
                ) => return false,
                (
                    Ending::After {
                        may_stop_early: false,
                        ..
                    },
                    true,
                ) => Look::Only,
                (Ending::Never, _) | (_, false) => Look::Sequential,
                (_, true) => Look::Last,
            };
            let test = Test::new(samples[0], samples[1], 1, SUBJECTS_MIN);
            test.is_ok_and(|test| test.at(look).order().is_gt())
        })
    };
    (0..TESTS).filter(|_| finds()).count() as f64 / TESTS as f64
}

/// The simulated size is the one with a power of 80%.
#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn the_predicted_size_is_within_a_fifth_of_the_simulated_one() {
    for ending in [fixed(14, false), fixed(14, true), Ending::Never] {
        for (kind, rate, effect, shares) in [
            (MetricKind::Conversion, 0.2, 0.1, [0.5, 0.5]),
            (MetricKind::Conversion, 0.03, 0.5, [0.8, 0.2]),
            (MetricKind::Sum, 0.1, 0.2, [0.5, 0.5]),
        ] {
            let mut proposal = proposal(kind, effect, ending);
            proposal.shares = shares.into();
            let mut baseline = Baseline::of_rate(rate);
            if kind == MetricKind::Sum {
                baseline.mean = 50.0 * rate;
                baseline.variance = rate * 1e4 / 3.0 - baseline.mean.powi(2);
            }
            let units = proposal.units_needed(&baseline).unwrap();
            let [fewer, predicted, more] =
                [1.2, 1.0, 0.8].map(|factor| power(&proposal, rate, units / factor));
            println!(
                "{ending:?} {kind:?} {rate}: {units} units have the power {predicted} ({fewer} to {more})"
            );
            assert!(fewer < 0.8 && more > 0.8);
        }
    }
}

#[test]
fn the_days_follow_from_the_traffic_and_the_window() {
    let mut proposal = proposal(MetricKind::Conversion, 0.05, fixed(21, false));
    proposal.wait_ms = 7 * DAY_MS;
    for (traffic, days, ends_too_soon) in [(1.0, 17.2, None), (0.5, 27.5, Some(true))] {
        proposal.audience.traffic = traffic;
        let size = proposal.size(
            Some(&Baseline::of_rate(0.2)),
            Some(&Enrollment::given(5_000.0)),
        );
        // The textbook size for 20% against 21% is 25,583 in each group.
        assert!(size.units_needed.unwrap().abs_diff(51_166) < 50, "{size:?}");
        assert!((size.days.unwrap() - days).abs() < 0.1, "{size:?}");
        assert_eq!(size.ends_too_soon, ends_too_soon);
    }
}

/// An earlier test of 20 days, in which 500 subjects a day enrolled and a fifth of them bought.
fn earlier_test(has_exposures: bool) -> Trial {
    let mut trial = Trial::new(json!({"buy": {"kind": "conversion", "window_seconds": 3_600}}));
    for subject in 0..=10_000 {
        let after_ms = subject as u64 * DAY_MS / 500;
        if has_exposures {
            trial.expose(subject, after_ms);
        }
        if subject % 5 == 0 {
            trial.track(subject, after_ms as i64, "buy", 1.0);
        }
    }
    trial.query.now_ms = START_MS + 20 * DAY_MS;
    trial
}

fn estimate(trial: &Trial, traffic: &[(&str, f64)], reads: Option<f64>) -> ExperimentSize {
    let mut proposal = proposal(MetricKind::Conversion, 0.1, Ending::Automatic);
    proposal.metric = trial.query.metrics[0].1.clone();
    let traffic = BTreeMap::from_iter(traffic.iter().map(|(key, share)| (key.to_string(), *share)));
    let history = History {
        index: &trial.index,
        query: &trial.query,
        traffic: &traffic,
    };
    history.size(&proposal, None, None, reads.map(Enrollment::of_reads))
}

#[test]
fn an_earlier_test_gives_the_baseline_and_the_daily_subjects_of_all_traffic() {
    let size = estimate(&earlier_test(true), &[("x", 0.25)], Some(1e6));
    assert!((size.baseline.unwrap() - 0.2).abs() < 0.001, "{size:?}");
    assert!(
        (size.daily_subjects.unwrap() - 2_000.0).abs() < 1.0,
        "{size:?}"
    );
}

#[test]
fn outcomes_and_reads_stand_in_for_exposures() {
    let size = estimate(&earlier_test(false), &[], Some(500.0));
    assert!((size.baseline.unwrap() - 0.2).abs() < 0.001, "{size:?}");
    assert!(size.text.contains("at least 29 days"), "{}", size.text);
}

#[test]
fn without_a_source_nothing_is_estimated() {
    for reads in [None, Some(50.0)] {
        let size = estimate(&earlier_test(false), &[], reads);
        assert_eq!(size.units_needed, None);
        assert!(size.text.contains("give a baseline"), "{}", size.text);
    }
}
