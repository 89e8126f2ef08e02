//! Seeded tests of equal variants in an ordinary shop. Someone reads the headline every evening, and after the end.

use pennon_raft_store::exposures::{Body, Context};
use pennon_raft_store::values::{Metric, StoredValue};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::tests::{START_MS, Trial};
use super::*;
use crate::sums::DAY_MS;

const HOUR_MS: u64 = DAY_MS / 24;
const TEST_DAYS: u64 = 10;
const DEVICES: usize = 1_500;
const LATER_METRICS: [&str; 9] = ["m1", "m2", "m3", "m4", "m5", "m6", "m7", "m8", "m9"];

/// Whether any headline has called a variant better or worse.
#[derive(Clone, Copy, Default)]
struct Claims {
    on_first_metric: bool,
    on_later_metrics: bool,
}

impl Claims {
    fn note(&mut self, results: &ExperimentResults) {
        for sentence in results.verdict.text.split(". ") {
            if sentence.contains(" better ") || sentence.contains(" worse ") {
                self.on_first_metric |= sentence.contains("buy");
                self.on_later_metrics |= LATER_METRICS.iter().any(|key| sentence.contains(key));
            }
        }
    }
}

/// The shares of tests with a claim about the first metric, and about any later one.
fn rates(tests: u64, run: impl Fn(u64) -> Claims) -> [f64; 2] {
    let all = Vec::from_iter((0..tests).map(run));
    let first = all.iter().filter(|one| one.on_first_metric).count();
    let later = all.iter().filter(|one| one.on_later_metrics).count();
    [first, later].map(|count| count as f64 / tests as f64)
}

/// A test of ten days with ten metrics, which may also decide early.
fn trial(window_days: u64) -> Trial {
    let buy = json!({"kind": "conversion", "window_seconds": window_days * 86_400});
    let mut trial = Trial::new(json!({"buy": buy}));
    let later = Metric::parse(r#"{"kind": "conversion"}"#).unwrap();
    let keys = LATER_METRICS.map(String::from);
    let find = |_: &str| Some(later.clone());
    trial.query.set_metrics(&keys, find).unwrap();
    trial.phase.number = 1;
    trial.phase.started_ms = START_MS;
    trial.query.windows_end_ms = START_MS + TEST_DAYS * DAY_MS;
    trial.config.until_ms = Some(trial.query.windows_end_ms);
    trial.config.stop_early = true;
    trial
}

struct Outcome {
    key: usize,
    device: usize,
    event: &'static str,
    after_ms: u64,
}

impl Outcome {
    fn record(&self, trial: &mut Trial) {
        let context = Context {
            attributes: [("device".into(), self.device.to_string())].into(),
            ..Context::default()
        };
        let body = Body::Outcome {
            metric: self.event,
            value: 1.0,
        };
        trial.add(self.key, self.after_ms as i64, &context, body);
    }
}

/// Enrolls a device, which may return, and returns its outcomes. Both variants sell to 25%, but `on` sells sooner, and
/// more of its buyers sign in first.
fn visit(trial: &mut Trial, random: &mut SmallRng, device: usize, window_ms: u64) -> Vec<Outcome> {
    let variant = device % 2;
    let first_ms = random.random_range(0..TEST_DAYS * DAY_MS);
    let context = Context {
        unit: Some(device.to_string()),
        attributes: [("country".into(), random.random_range(0..5).to_string())].into(),
    };
    trial.expose_in(device, first_ms, &context);
    while random.random_bool(0.4) {
        let later_ms = first_ms + random.random_range(0..5 * DAY_MS);
        trial.expose_in(device, later_ms, &context);
    }
    let mut outcomes = Vec::new();
    if random.random_bool(0.25) {
        let has_signed_in = random.random_bool([0.1, 0.4][variant]);
        outcomes.push(Outcome {
            key: device + if has_signed_in { 1_000_000 } else { 0 },
            device,
            event: "buy",
            after_ms: first_ms + random.random_range(0..[window_ms, HOUR_MS][variant]),
        });
    }
    for event in LATER_METRICS {
        if random.random_bool(0.2) {
            outcomes.push(Outcome {
                key: device,
                device,
                event,
                after_ms: first_ms + 1_000,
            });
        }
    }
    outcomes
}

/// A nightly job imports the orders without a watermark. In every other test, it stalls until after the end.
fn landing_page(seed: u64) -> Claims {
    let mut random = SmallRng::seed_from_u64(seed);
    let window_days = random.random_range(1..=3);
    let mut trial = trial(window_days);
    trial.query.design.unit = Some("device".into());
    trial.query.design.breakdowns = vec!["country".into()];
    trial.query.is_per_unit = true;
    let mut outcomes = Vec::new();
    for number in 0..DEVICES {
        let device = 2 * number + usize::from(random.random_bool(0.5));
        outcomes.extend(visit(&mut trial, &mut random, device, window_days * DAY_MS));
    }
    let stall = match seed.is_multiple_of(2) {
        true => random.random_range(4..8)..TEST_DAYS + 1,
        false => 0..0,
    };
    let mut claims = Claims::default();
    for day in 1..=TEST_DAYS + 1 {
        let now_ms = day * DAY_MS + 20 * HOUR_MS;
        let has_arrived = |one: &mut Outcome| match one.event {
            "buy" => one.after_ms < day * DAY_MS && !stall.contains(&day),
            _ => one.after_ms < now_ms,
        };
        for outcome in outcomes.extract_if(.., has_arrived) {
            outcome.record(&mut trial);
        }
        claims.note(&trial.look(now_ms));
    }
    claims
}

/// 30% reach the checkout, and 30% of those buy. `on` brings 2 to 10% more or fewer subjects there, who buy as they
/// would have anyway: at `marginal_rate`. It makes `lift` more of the others buy.
fn checkout(seed: u64, marginal_rate: f64, lift: f64) -> Claims {
    const SUBJECTS: usize = 20_000;
    let mut random = SmallRng::seed_from_u64(seed);
    let mut trial = trial(1);
    trial.query.metrics.truncate(1);
    trial.query.activation = Some("checkout".into());
    trial.config.activation.clone_from(&trial.query.activation);
    let marginal_share = 0.3 * random.random_range(0.02..=0.1);
    let attracting_variant = usize::from(random.random_bool(0.5));
    for number in 0..SUBJECTS {
        let variant = usize::from(random.random_bool(0.5));
        let subject = 2 * number + variant;
        let first_ms = random.random_range(0..TEST_DAYS * DAY_MS);
        trial.expose(subject, first_ms);
        let (activates, rate) = match random.random::<f64>() {
            ..0.3 => (true, 0.3 * (1.0 + lift * variant as f64)),
            draw if draw < 0.3 + marginal_share => (variant == attracting_variant, marginal_rate),
            _ => (false, 0.05),
        };
        if activates {
            trial.track(subject, first_ms as i64 + 60_000, "checkout", 1.0);
        }
        if random.random_bool(rate) {
            trial.track(subject, first_ms as i64 + 120_000, "buy", 1.0);
        }
    }
    let mut claims = Claims::default();
    for day in (2..=TEST_DAYS).step_by(2) {
        claims.note(&trial.look(day * DAY_MS));
    }
    claims
}

#[test]
fn an_effect_that_all_exposed_subjects_show_wins_despite_uncertain_activation_rates() {
    let mut trial = Trial::new(json!({"buy": {"kind": "conversion"}}));
    trial.config.activation = Some("open".into());
    trial.query.activation = Some("open".into());
    for subject in 0..8_000 {
        trial.expose(subject, 0);
        if subject / 2 < [960, 1_010][subject % 2] {
            trial.track(subject, 1_000, "open", 1.0);
            if subject / 2 % 10 < [4, 5][subject % 2] {
                trial.track(subject, 2_000, "buy", 1.0);
            }
        }
    }
    assert_eq!(trial.look(DAY_MS).verdict.winner.as_deref(), Some("on"));
}

#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn variants_that_change_only_the_activation_rarely_get_a_headline() {
    let found = [0.0, 0.3, 0.6].map(|rate| rates(2_000, |seed| checkout(seed, rate, 0.0))[0]);
    let [power, _] = rates(200, |seed| checkout(seed, 0.3, 0.25));
    println!("only the activation changes: {found:?}; a lift of 25% is found in {power}");
    assert!(found.iter().all(|rate| *rate <= 0.06) && power > 0.5);
}

#[test]
#[ignore = "takes minutes; scripts/check --full runs it"]
fn equal_variants_rarely_get_a_headline() {
    let [first, later] = rates(2_000, landing_page);
    println!("equal variants: {first} on the first metric, {later} on later ones");
    assert!(first <= 0.06 && later <= 0.06);
}
