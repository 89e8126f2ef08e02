//! Seeded tests whose outcomes arrive late or not at all. Someone looks twice a day, and acts on the first winner.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::tests::{START_MS, Trial};
use super::*;
use crate::sums::DAY_MS;

const HOUR_MS: u64 = DAY_MS / 24;

fn trial(window_days: u64) -> Trial {
    let mut trial =
        Trial::new(json!({"buy": {"kind": "conversion", "window_seconds": window_days * 86_400}}));
    trial.phase.number = 1;
    trial.phase.started_ms = START_MS;
    trial
}

/// Both variants convert at 25%, and `on` within the hour. A nightly job imports the orders, and stalls in every other run.
fn imported_nightly(seed: u64, has_watermark: bool) -> Vec<ExperimentResults> {
    let mut random = SmallRng::seed_from_u64(seed);
    let window_days = random.random_range(1..=3);
    let stall = if seed.is_multiple_of(2) {
        random.random_range(3..6)..13
    } else {
        0..0
    };
    let mut trial = trial(window_days);
    trial.query.windows_end_ms = START_MS + 10 * DAY_MS;
    trial.config.until_ms = Some(trial.query.windows_end_ms);
    trial.config.stop_early = true;
    let mut orders = Vec::new();
    for subject in 0..3_000 {
        let first_ms = random.random_range(0..10 * DAY_MS);
        trial.expose(subject, first_ms);
        let delay_ms = random.random_range(0..[window_days * DAY_MS, HOUR_MS][subject % 2]);
        orders.extend(
            random
                .random_bool(0.25)
                .then_some((subject, first_ms + delay_ms)),
        );
    }
    let mut looks = Vec::new();
    for day in 1..=13 {
        if !stall.contains(&day) {
            for (subject, ms) in orders.extract_if(.., |(_, ms)| *ms < day * DAY_MS) {
                trial.track(subject, ms as i64, "buy", 1.0);
            }
            trial
                .query
                .watermarks
                .extend(has_watermark.then(|| ("buy".into(), START_MS + day * DAY_MS)));
        }
        looks.extend([9, 23].map(|hour| trial.look(day * DAY_MS + hour * HOUR_MS)));
    }
    assert_eq!(looks.last().unwrap().fixed_interval, Some(true));
    looks
}

fn share(runs: u64, test: impl Fn(u64) -> bool) -> f64 {
    (0..runs).filter(|seed| test(*seed)).count() as f64 / runs as f64
}

fn false_winners(runs: u64, has_watermark: bool) -> f64 {
    share(runs, |seed| {
        imported_nightly(seed, has_watermark)
            .iter()
            .any(|one| one.verdict.winner.is_some())
    })
}

fn warns(results: &ExperimentResults, code: &str) -> bool {
    results
        .warning_codes
        .iter()
        .flatten()
        .any(|one| one == code)
}

/// Whether the headline warns at any of four looks a day, with 5,000 subjects a day. Half of the buyers take days.
fn has_alert(seed: u64, rates: [f64; 2], days: u64) -> bool {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut trial = trial(7);
    let mut orders = Vec::new();
    (0..4 * days).any(|step| {
        let until_ms = (step + 1) * 6 * HOUR_MS;
        for n in step * 1_250..(step + 1) * 1_250 {
            let subject = 2 * n as usize + usize::from(random.random_bool(0.5));
            let first_ms = n * DAY_MS / 5_000;
            trial.expose(subject, first_ms);
            if random.random_bool(rates[subject % 2]) {
                orders.push((
                    subject,
                    first_ms + random.random_range(0..[HOUR_MS, 7 * DAY_MS][n as usize % 2]),
                ));
            }
        }
        for (subject, ms) in orders.extract_if(.., |(_, ms)| *ms < until_ms) {
            trial.track(subject, ms as i64, "buy", 1.0);
        }
        let results = trial.look(until_ms);
        assert_eq!(results.warnings, [""; 0]);
        results.verdict.text.starts_with("Warning")
    })
}

#[test]
#[ignore = "slow"]
fn a_stalled_import_gives_no_false_winners_with_or_without_a_watermark() {
    let [with, without] = [true, false].map(|has_watermark| false_winners(30, has_watermark));
    assert!(with <= 0.1 && without <= 0.1, "{with} {without}");
}

#[test]
fn a_stalled_import_is_reported_with_and_without_a_watermark() {
    for (has_watermark, code) in [(true, "awaiting-outcomes"), (false, "stalled-outcomes")] {
        let looks = imported_nightly(0, has_watermark);
        let [.., stalled, repaired, _] = &looks[..] else {
            unreachable!()
        };
        assert!(warns(stalled, code) && !warns(repaired, code));
        assert_eq!(stalled.fixed_interval.is_none(), has_watermark);
    }
}

#[test]
fn a_stall_after_the_last_enrollment_is_reported_but_a_natural_end_is_not() {
    for (imported_days, is_reported) in [(4, true), (20, false)] {
        let mut trial = trial(7);
        for subject in 0..1_000 {
            let first_ms = subject as u64 * 3 * DAY_MS / 1_000;
            let time_ms = first_ms + subject as u64 % 97 * HOUR_MS;
            trial.expose(subject, first_ms);
            if time_ms < imported_days * DAY_MS {
                trial.track(subject, time_ms as i64, "buy", 1.0);
            }
        }
        assert_eq!(
            warns(&trial.look(30 * DAY_MS), "stalled-outcomes"),
            is_reported
        );
    }
}

#[test]
fn a_long_past_gap_is_reported_with_and_without_a_watermark() {
    for (gap_days, has_watermark, is_reported) in [
        (8..12, false, true),
        (8..12, true, true),
        (11..15, true, true),
        (8..10, false, false),
        (0..0, true, false),
    ] {
        let mut trial = trial(5);
        for subject in 0..3_000 {
            let first_ms = subject as u64 * 15 * DAY_MS / 3_000;
            let time_ms = first_ms + [4 * DAY_MS, 2 * HOUR_MS][subject % 2];
            trial.expose(subject, first_ms);
            let day = time_ms / DAY_MS;
            if subject / 2 % 5 < 2 && day < 15 && !gap_days.contains(&day) {
                trial.track(subject, time_ms as i64, "buy", 1.0);
            }
        }
        let watermark = has_watermark.then(|| ("buy".into(), START_MS + 15 * DAY_MS));
        trial.query.watermarks.extend(watermark);
        let results = trial.look(15 * DAY_MS);
        let warns = warns(&results, "stalled-outcomes");
        assert_eq!(warns, is_reported, "{gap_days:?} {has_watermark}");
    }
}

/// The means of variants that both convert at 40%, where `off` takes four to seven days.
fn means_with_late_orders(enrolls_days: u64, arrives: impl Fn(usize, u64) -> bool) -> Vec<f64> {
    let mut trial = trial(7);
    for subject in 0..12_000 {
        let first_ms = subject as u64 * enrolls_days * DAY_MS / 12_000;
        let hours = subject as u64 / 10;
        let time_ms = first_ms + [96 + hours % 72, hours % 24][subject % 2] * HOUR_MS;
        trial.expose(subject, first_ms);
        if subject / 2 % 5 < 2 && time_ms < 20 * DAY_MS && arrives(subject, time_ms) {
            trial.track(subject, time_ms as i64, "buy", 1.0);
        }
    }
    let variants = trial.look(20 * DAY_MS).variants.into_iter();
    Vec::from_iter(variants.map(|one| one.metrics[0].matured_mean.unwrap()))
}

#[test]
fn late_orders_lower_no_mean_after_the_last_enrollment_or_beside_a_few_prompt_ones() {
    let after_campaign = means_with_late_orders(13, |_, time_ms| time_ms < 420 * HOUR_MS);
    let with_trickle = means_with_late_orders(20, |subject, time_ms| {
        time_ms < 16 * DAY_MS || subject / 10 % 20 == 0
    });
    for mean in after_campaign.into_iter().chain(with_trickle) {
        assert!((mean - 0.4).abs() < 0.002, "{mean}");
    }
}

#[test]
fn subjects_whose_window_overlaps_a_gap_do_not_count() {
    let mut trial = trial(5);
    for subject in 0..12_000 {
        let first_ms = subject as u64 * 20 * DAY_MS / 12_000;
        let time_ms = first_ms + [4 * DAY_MS, 2 * HOUR_MS][subject % 2];
        trial.expose(subject, first_ms);
        // Among the subjects whose window has closed, the gap hides far more orders with `off`.
        let day = time_ms / DAY_MS;
        if subject / 2 % 5 < 2 && day < 20 && !(13..18).contains(&day) {
            trial.track(subject, time_ms as i64, "buy", 1.0);
        }
    }
    let results = trial.look(20 * DAY_MS);
    for variant in &results.variants {
        let mean = variant.metrics[0].matured_mean.unwrap();
        assert!((mean - 0.4).abs() < 0.001, "{mean}");
    }
}

#[test]
fn the_search_for_harm_does_not_wait_for_a_watermark() {
    let mut trial = trial(1);
    (0..10).for_each(|subject| trial.expose(subject, HOUR_MS));
    trial.query.watermarks.insert("buy".into(), START_MS);
    assert_eq!(trial.results().variants[0].metrics[0].matured, Some(0));
    trial.query = trial.query.so_far();
    assert_eq!(trial.results().variants[0].metrics[0].matured, Some(5));
}

#[test]
fn dates_without_a_time_are_reported_but_the_habits_of_regular_users_are_not() {
    for (days, is_reported) in [(0..1, true), (-1..3, false)] {
        let mut trial = trial(7);
        for subject in 0..200 {
            let day = subject as u64 / 50;
            trial.expose(subject, day * DAY_MS + 12 * HOUR_MS);
            days.clone().for_each(|more| {
                trial.track(subject, (day as i64 + more) * DAY_MS as i64, "buy", 1.0)
            });
        }
        assert_eq!(
            warns(&trial.look(30 * DAY_MS), "early-outcomes"),
            is_reported
        );
    }
}

#[test]
fn a_dead_checkout_shows_on_its_first_day() {
    assert_eq!(share(20, |seed| has_alert(seed, [0.05, 0.0], 1)), 1.0);
    assert!(share(20, |seed| has_alert(seed, [0.05; 2], 1)) <= 0.05);
}

#[test]
fn a_wrong_sample_ratio_shows_before_any_window_has_closed() {
    let mut trial = trial(7);
    (0..1_280)
        .filter(|n| n % 2 == 0 || *n < 320)
        .for_each(|subject| trial.expose(subject, 0));
    let verdict = trial.look(DAY_MS).verdict;
    assert_eq!(verdict.outcome, "not_enough_data");
    assert!(verdict.text.contains("sample ratio mismatch"));
}

#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn late_outcomes_and_early_warnings_keep_their_error_rates() {
    let [with, without] = [true, false].map(|has_watermark| false_winners(2_000, has_watermark));
    let found = share(2_000, |seed| has_alert(seed, [0.05, 0.0], 1));
    let false_alerts = share(500, |seed| has_alert(seed, [0.05; 2], 28));
    println!(
        "false winners {with}, or {without} without a watermark; harm found {found}; false alerts {false_alerts}"
    );
    assert!(with <= 0.05 && without <= 0.06 && found >= 0.99 && false_alerts <= 0.05);
}
