//! From events to a verdict, in situations whose true answer is known.

use pennon_client::api::{Estimate, ExperimentResults};
use pennon_raft_store::exposures::{Body, Context, Event};
use pennon_raft_store::values::{CohortSums, Metric, StoredValue};
use serde_json::{Value, json};

use super::*;
use crate::index::Index;
use crate::local::Phase;
use crate::query::{NEVER_MS, Query, Selection};
use crate::sums::DAY_MS;

pub(crate) const START_MS: u64 = 20_000 * DAY_MS;
const HOUR_MS: u64 = 3_600_000;
const VARIANTS: [&str; 2] = ["off", "on"];

/// An even split of `off` and `on`, with its events.
pub(crate) struct Trial {
    pub(crate) config: ExperimentConfig,
    pub(crate) phase: ExperimentPhase,
    pub(crate) query: Query,
    pub(crate) index: Index,
}

impl Trial {
    /// The first of `metrics` decides, and the others can be its denominator.
    pub(crate) fn new(metrics: Value) -> Self {
        let key = metrics.as_object().unwrap().keys().next().unwrap().clone();
        let variants = Vec::from(VARIANTS.map(String::from));
        let mut query = Query {
            environment: "e".into(),
            experiment: "x".into(),
            flag: "f".into(),
            versions: 0..u64::MAX,
            times: 1..=NEVER_MS,
            started_ms: START_MS,
            first_started_ms: START_MS,
            next_ms: NEVER_MS,
            first_version: 0,
            windows_end_ms: NEVER_MS,
            pauses: Vec::new(),
            control: "off".into(),
            is_per_unit: false,
            selection: None,
            erased: Default::default(),
            watermarks: Default::default(),
            now_ms: START_MS + 30 * DAY_MS,
            variants: variants.clone(),
            design: ExperimentDesign::default(),
            metrics: Vec::new(),
            denominators: Default::default(),
            cuped_ms: None,
            activation: None,
            is_for_guard: false,
            ignores_silences: false,
            outlasts_phase: false,
            skips_browsers: false,
            skips_earlier_subjects: false,
        };
        let find = |key: &str| Some(Metric::parse(&metrics[key].to_string()).unwrap());
        query.set_metrics(&[key], find).unwrap();
        Self {
            config: build!(ExperimentConfig {
                control: "off".into()
            }),
            phase: build!(ExperimentPhase {
                variants,
                weights: vec![1, 1]
            }),
            query,
            index: Index::default(),
        }
    }

    pub(crate) fn add(
        &mut self,
        subject: usize,
        after_ms: i64,
        context: &Context,
        body: Body<&str>,
    ) {
        let mut holder: Event = Event {
            id: "i".into(),
            environment: "e".into(),
            subject_key: "".into(),
            time_ms: 0,
            corrects: None,
            body: Body::Outcome {
                metric: "".into(),
                value: 0.0,
            },
        };
        holder.set_context(context);
        let event = Event {
            id: holder.id.as_str(),
            environment: "e",
            subject_key: &subject.to_string(),
            time_ms: START_MS.saturating_add_signed(after_ms),
            corrects: None,
            body,
        };
        self.index.add(0, &event);
    }

    /// Even subjects see `off`.
    pub(crate) fn expose_in(&mut self, subject: usize, after_ms: u64, context: &Context) {
        let body = Body::Exposure {
            flag: "f",
            variant: VARIANTS[subject % 2],
            version: 1,
            experiment: Some("x"),
            at: None,
        };
        self.add(subject, after_ms as i64, context, body);
    }

    pub(crate) fn expose(&mut self, subject: usize, after_ms: u64) {
        self.expose_in(subject, after_ms, &Context::default());
    }

    pub(crate) fn track(&mut self, subject: usize, after_ms: i64, metric: &str, value: f64) {
        self.add(
            subject,
            after_ms,
            &Context::default(),
            Body::Outcome { metric, value },
        );
    }

    pub(crate) fn report<'a>(&'a self, summed: &'a Summed) -> Report<'a> {
        Report {
            config: &self.config,
            phase: &self.phase,
            design: &self.query.design,
            summed,
            pauses: &[],
            is_exploratory: self.query.selection.is_some(),
            correction: Correction::LaterMetrics,
            has_partial_audience: false,
            now_ms: self.query.now_ms,
        }
    }

    pub(crate) fn summed(&self) -> Summed {
        Phase::new(&self.index, &self.query).summed()
    }

    pub(crate) fn results(&self) -> ExperimentResults {
        self.report(&self.summed()).results()
    }

    /// The results at a time, without the exposures that are still to come.
    pub(crate) fn look(&mut self, after_ms: u64) -> ExperimentResults {
        self.query.now_ms = START_MS + after_ms;
        self.query.times = 1..=self.query.now_ms.min(self.query.windows_end_ms);
        self.report(&self.summed()).totals()
    }

    fn means(&self) -> Vec<Option<f64>> {
        let variants = self.results().variants;
        variants
            .iter()
            .map(|one| one.metrics[0].matured_mean)
            .collect()
    }
}

/// With `on`, the second metric is lower by 3.6 standard errors.
#[test]
fn later_metrics_are_corrected_for_their_number() {
    for (later_metrics, outcome) in [(1, "worse"), (19, "inconclusive")] {
        let mut trial = conversion();
        let keys = Vec::from_iter((0..later_metrics).map(|n| format!("later{n}")));
        let metric = trial.query.metrics[0].1.clone();
        trial
            .query
            .set_metrics(&keys, |_| Some(metric.clone()))
            .unwrap();
        for subject in 0..4_000 {
            trial.expose(subject, 0);
            if subject / 2 < [1_000, 886][subject % 2] {
                trial.track(subject, 0, "later0", 1.0);
            }
        }
        let results = trial.results();
        let comparison = &results.comparisons[1];
        assert_eq!(comparison.outcome, outcome);
        assert_eq!(comparison.interval.unwrap()[1] < 0.0, outcome == "worse");
        assert_eq!(results.verdict.text.contains("worse"), outcome == "worse");
    }
}

fn conversion() -> Trial {
    Trial::new(json!({"buy": {"kind": "conversion"}}))
}

/// 800 subjects a day for six days. The control converts 20% after four days, and the variant 12.5% after an hour.
fn faster_but_worse(day: u64) -> Trial {
    let mut trial =
        Trial::new(json!({"buy": {"kind": "conversion", "window_seconds": 7 * 86_400}}));
    trial.query.now_ms = START_MS + day * DAY_MS;
    for subject in 0..4_800 {
        let at_ms = subject as u64 / 800 * DAY_MS;
        trial.expose(subject, at_ms);
        let (every, delay_ms) = [(5, 4 * DAY_MS + 1), (8, HOUR_MS)][subject % 2];
        if subject / 2 % every == 0 && at_ms + delay_ms <= day * DAY_MS {
            trial.track(subject, (at_ms + delay_ms) as i64, "buy", 1.0);
        }
    }
    trial
}

#[test]
fn open_windows_give_no_winner() {
    let results = faster_but_worse(6).results();
    assert_eq!(
        results.verdict.text,
        "Not enough data for buy: each variant needs 150 subjects whose window has closed, and one has 0."
    );
    assert!(results.variants[1].metrics[0].mean > results.variants[0].metrics[0].mean);
}

#[test]
fn the_verdict_uses_the_subjects_whose_window_has_closed() {
    let trial = faster_but_worse(11);
    assert_eq!(trial.means(), [Some(0.2), Some(0.125)]);
    let results = trial.results();
    assert_eq!(results.variants[0].metrics[0].matured, Some(2_000));
    assert_eq!(results.verdict.winner.as_deref(), Some("off"));
}

#[test]
fn a_window_that_is_open_when_the_difference_ends_never_matures() {
    let mut trial = faster_but_worse(13);
    trial.query.times = 1..=START_MS + 5 * DAY_MS;
    assert_eq!(trial.means(), [Some(0.2), Some(0.125)]);
    trial.query.windows_end_ms = START_MS + 5 * DAY_MS;
    assert_eq!(trial.means(), [None, None]);
}

#[test]
fn outcomes_count_from_five_seconds_before_the_exposure() {
    let mut trial = conversion();
    for (subject, after_ms) in [(0, -900), (2, -5_000), (1, -5_001)] {
        trial.expose(subject, 0);
        trial.track(subject, after_ms, "buy", 1.0);
    }
    assert_eq!(trial.means(), [Some(1.0), Some(0.0)]);
}

#[test]
fn a_slow_clock_is_reported() {
    let mut trial = conversion();
    for subject in 0..20 {
        trial.expose(subject, 0);
        trial.track(subject, -30_000, "buy", 1.0);
    }
    assert!(trial.results().warnings[0].starts_with("20 outcomes of buy are ignored"));
}

#[test]
fn every_outcome_is_accounted_for() {
    let mut trial = Trial::new(json!({"buy": {"kind": "count", "window_seconds": 60}}));
    trial.expose(0, 0);
    for (subject, after_ms) in [
        (0, 0),
        (0, 60_000),
        (0, -9_000),
        (7, -9_000),
        (0, 60_001),
        (7, 0),
    ] {
        trial.track(subject, after_ms, "buy", 1.0);
    }
    assert_eq!(
        json!(trial.results().outcomes),
        json!([{"metric": "buy", "used": 2, "too_early": 2, "too_late": 1, "excluded": 0, "unmatched": 1}])
    );
}

#[test]
fn a_delay_opens_the_window_later() {
    let mut trial = Trial::new(json!({
        "week-2": {"kind": "count", "event": "visit", "delay_seconds": 7 * 86_400, "window_seconds": 7 * 86_400}
    }));
    trial.expose(0, 0);
    trial.expose(1, 17 * DAY_MS);
    for day in 0..30 {
        trial.track(0, day * DAY_MS as i64 + 1, "visit", 1.0);
    }
    assert_eq!(trial.means(), [Some(7.0), None]);
}

#[test]
fn a_floor_limits_a_refund() {
    let mut trial = Trial::new(json!({"revenue": {"kind": "sum", "floor": 0, "cap": 500}}));
    for (subject, value) in [(0, -250_000.0), (1, 250_000.0)] {
        trial.expose(subject, 0);
        trial.track(subject, 1, "revenue", value);
    }
    assert_eq!(trial.means(), [Some(0.0), Some(500.0)]);
}

#[test]
fn a_ratio_sees_failures_that_a_conversion_hides() {
    let mut trial = Trial::new(json!({
        "error-rate": {"kind": "count", "event": "error", "denominator": "request", "direction": "decrease"},
        "request": {"kind": "count"}
    }));
    for subject in 0..400 {
        trial.expose(subject, 0);
        let requests = 4 + 4 * (subject / 2 % 3);
        for request in 0..requests {
            trial.track(subject, 1, "request", 1.0);
            if request % [4, 2][subject % 2] == 0 {
                trial.track(subject, 1, "error", 1.0);
            }
        }
    }
    assert_eq!(trial.means(), [Some(0.25), Some(0.5)]);
    assert_eq!(trial.results().verdict.winner.as_deref(), Some("off"));
}

/// 400 organizations, whose subjects all convert or all do not. A few large ones convert by chance in the variant.
fn organizations(sends_units: bool) -> Trial {
    let mut trial = conversion();
    trial.query.design.unit = Some("org".into());
    let mut next = 0;
    for org in 0..400 {
        let context = build!(Context {
            unit: sends_units.then(|| org.to_string())
        });
        let converts = org / 2 % 4 == 0;
        for _ in 0..if org < 4 { 1_000 } else { 5 } {
            next += 2;
            trial.expose_in(next + org % 2, 0, &context);
            if converts && org > 0 {
                trial.track(next + org % 2, 1, "buy", 1.0);
            }
        }
    }
    trial
}

#[test]
fn the_unit_of_analysis_is_the_unit_of_assignment() {
    let mut trial = organizations(true);
    let results = trial.results();
    assert_eq!(
        (results.variants[0].subjects, results.variants[0].units),
        (2_990, Some(200))
    );
    assert_eq!(results.verdict.outcome, "inconclusive");
    trial.query.design.unit = None;
    assert_eq!(trial.results().verdict.outcome, "winner");
}

#[test]
fn exposures_without_their_unit_give_no_winner() {
    let results = organizations(false).results();
    assert_eq!(results.verdict.outcome, "invalid");
    assert!(
        results
            .verdict
            .text
            .contains("5980 of 5980 subjects do not say which org")
    );
    assert_eq!(results.comparisons[0].outcome, "not_enough_data");
}

#[test]
fn a_breakdown_uses_the_first_exposure_and_corrects_for_its_groups() {
    let mut trial = conversion();
    trial.query.design.breakdowns = vec!["country".into()];
    let from = |country: &str| {
        build!(Context {
            attributes: [("country".into(), country.into())].into()
        })
    };
    for subject in 0..2_400 {
        trial.expose_in(subject, 9, &from("later"));
        match subject / 800 {
            0 => trial.expose_in(subject, 0, &from("DE")),
            1 => trial.expose_in(subject, 0, &from("US")),
            _ => trial.expose(subject, 0),
        }
        if subject / 2 % 4 == 0 || subject < 800 && subject % 4 == 3 {
            trial.track(subject, 10, "buy", 1.0);
        }
    }
    let groups = trial.results().breakdowns.unwrap().remove(0).groups;
    let found = groups
        .iter()
        .map(|one| (one.value.as_deref(), &*one.comparisons[0].outcome));
    assert_eq!(
        Vec::from_iter(found),
        [
            (None, "inconclusive"),
            (Some("DE"), "better"),
            (Some("US"), "inconclusive")
        ]
    );
    let us = &groups[2].comparisons[0];
    assert!(us.interval.unwrap()[1] > 1.05 * us.absolute.as_ref().unwrap().sequential_ci[1]);
}

#[test]
fn cuped_finds_an_effect_that_the_variance_hides() {
    let mut trial = Trial::new(json!({"spend": {"kind": "sum"}}));
    for subject in 0..400 {
        let habit = (subject / 2 % 100) as f64;
        trial.expose(subject, 0);
        trial.track(subject, -2 * DAY_MS as i64, "spend", habit);
        trial.track(
            subject,
            -16 * DAY_MS as i64,
            "spend",
            1e6 * (subject % 7) as f64,
        );
        trial.track(
            subject,
            1,
            "spend",
            habit + (subject % 2 + subject % 3) as f64,
        );
    }
    assert_eq!(trial.results().verdict.outcome, "inconclusive");
    trial.query.cuped_ms = Some(14 * DAY_MS);
    // A misdated exposure does not move the look-back.
    let body = Body::Exposure {
        flag: "f",
        variant: "on",
        version: 1,
        experiment: Some("x"),
        at: None,
    };
    trial.add(999, -400 * DAY_MS as i64, &Context::default(), body);
    let results = trial.results();
    assert_eq!(results.verdict.winner.as_deref(), Some("on"));
    assert!(results.comparisons[0].variance_reduction > Some(0.99));
}

#[test]
fn cuped_does_not_use_the_day_before_the_first_exposure() {
    let mut trial = Trial::new(json!({"spend": {"kind": "sum"}}));
    trial.query.cuped_ms = Some(14 * DAY_MS);
    for subject in 0..400 {
        let value = (10 + subject / 2 % 5 + 2 * (subject % 2)) as f64;
        trial.expose(subject, 0);
        // A daily total, dated at the midnight before.
        trial.track(subject, -10 * HOUR_MS as i64, "spend", value);
        trial.track(subject, 1, "spend", value);
    }
    let results = trial.results();
    assert_eq!(results.verdict.winner.as_deref(), Some("on"));
    assert_eq!(trial.summed().sums.findings, []);
}

#[test]
fn an_unbalanced_covariate_is_dropped() {
    let mut trial = Trial::new(json!({"spend": {"kind": "sum"}}));
    trial.config.cuped_seconds = Some(14 * 86_400);
    trial.query.cuped_ms = Some(14 * DAY_MS);
    for subject in 0..400 {
        let value = (10 + subject / 2 % 5 + 2 * (subject % 2)) as f64;
        trial.expose(subject, 0);
        trial.track(subject, -2 * DAY_MS as i64, "spend", value);
        trial.track(subject, 1, "spend", value);
    }
    let results = trial.results();
    assert_eq!(
        (
            results.verdict.winner.as_deref(),
            results.comparisons[0].variance_reduction
        ),
        (Some("on"), None)
    );
    assert_eq!(json!(results.warning_codes), json!(["weak-cuped"]));
}

/// A window of ten hours, a pause from hour 9 to hour 11, and one subject for each outcome.
fn paused(metrics: Value, hours: &[u64]) -> Trial {
    let mut trial = Trial::new(metrics);
    trial
        .query
        .pauses
        .push(START_MS + 9 * HOUR_MS..START_MS + 11 * HOUR_MS);
    for (at, hour) in hours.iter().enumerate() {
        trial.expose(2 * at, 0);
        trial.track(2 * at, (hour * HOUR_MS) as i64, "buy", 4.0);
    }
    trial
}

#[test]
fn a_pause_extends_an_open_window_by_its_length() {
    let mut trial = paused(
        json!({"buy": {"kind": "count", "window_seconds": 36_000}}),
        &[12, 13],
    );
    trial.query.now_ms = START_MS + 12 * HOUR_MS;
    assert_eq!(trial.means()[0], Some(0.5));
    trial.query.now_ms -= 1;
    assert_eq!(trial.means()[0], None);
}

#[test]
fn only_the_conversions_of_an_experiment_count_during_a_pause() {
    for (kind, is_for_guard, mean) in [
        ("conversion", false, 1.0),
        ("conversion", true, 0.0),
        ("count", false, 0.0),
        ("sum", false, 0.0),
    ] {
        let mut trial = paused(
            json!({"buy": {"kind": kind, "window_seconds": 36_000}}),
            &[10],
        );
        trial.query.is_for_guard = is_for_guard;
        assert_eq!(trial.means()[0], Some(mean), "{kind}");
    }
}

#[test]
fn both_sides_of_a_ratio_skip_a_pause() {
    let metrics = json!({"basket": {"kind": "sum", "event": "buy", "denominator": "buy"}, "buy": {"kind": "conversion"}});
    assert_eq!(paused(metrics, &[1, 10]).means()[0], Some(4.0));
}

#[test]
fn long_pauses_rule_out_no_effect() {
    let trial = without_effect(0.2);
    let summed = trial.summed();
    for (days, has_bound) in [(3, true), (4, false)] {
        let pauses = &[build!(Pause {
            since_ms: START_MS,
            until_ms: Some(START_MS + days * DAY_MS)
        })];
        let results = Report {
            pauses,
            ..trial.report(&summed)
        }
        .results();
        assert_eq!(results.paused_share, Some(days as f64 / 30.0));
        assert_eq!(results.verdict.text.contains("effect above"), has_bound);
    }
}

#[test]
fn part_of_the_data_gives_no_winner() {
    let trial = faster_but_worse(13);
    let summed = Summed {
        is_partial: true,
        ..trial.summed()
    };
    assert_eq!(
        trial.report(&summed).results().verdict.outcome,
        "not_enough_data"
    );
}

#[test]
fn a_key_with_two_devices_counts_on_the_one_that_it_used() {
    for (named, after_ms, expected) in [
        (Some("phone"), 30, [1.0, 0.0]),
        (Some("laptop"), 30, [0.0, 1.0]),
        (Some("unexposed"), 30, [0.0, 1.0]),
        (None, 5, [1.0, 0.0]),
        (None, 30, [0.0, 1.0]),
        (None, 50, [1.0, 0.0]),
    ] {
        let mut trial = conversion();
        trial.query.design.unit = Some("device".into());
        for (at_ms, device, variant) in [
            (10, "phone", "off"),
            (20, "laptop", "on"),
            (40, "phone", "off"),
        ] {
            let unit = Some(device.into());
            let body = Body::Exposure {
                flag: "f",
                variant,
                version: 1,
                experiment: Some("x"),
                at: None,
            };
            trial.add(0, at_ms, &build!(Context { unit }), body);
        }
        let attributes = named
            .map(|name| ("device".into(), name.into()))
            .into_iter()
            .collect();
        trial.add(
            0,
            after_ms,
            &build!(Context { attributes }),
            Body::Outcome {
                metric: "buy",
                value: 1.0,
            },
        );
        for is_per_unit in [false, true] {
            trial.query.is_per_unit = is_per_unit;
            assert_eq!(trial.means(), expected.map(Some), "{named:?} {after_ms}");
        }
    }
}

#[test]
fn the_planned_sample_is_a_tenth_above_that_of_a_fixed_test() {
    let mut trial = without_effect(0.1);
    trial.phase.started_ms = START_MS;
    trial.config.auto_end = true;
    trial.config.stop_early = true;
    // 1.1 · 4 · 0.16 · (1.96 + 0.84)² / (0.02 / 1.05)², at 400 a day.
    let plan = trial.results().plan.unwrap();
    assert_eq!(plan.units_needed, Some(15_230));
    assert_eq!(plan.due_at, Some(time(START_MS + 42 * DAY_MS)));
}

#[test]
fn harm_decides_before_the_end_only_if_the_test_may_stop_early() {
    let mut trial = faster_but_worse(13);
    trial.phase.number = 1;
    trial.config.until_ms = Some(START_MS + 28 * DAY_MS);
    assert_eq!(trial.results().verdict.winner, None);
    assert!(trial.results().plan.unwrap().detectable_at_end.is_some());
    trial.config.stop_early = true;
    assert_eq!(trial.results().verdict.winner.as_deref(), Some("off"));
}

/// Every subject reports 0 or 1. The control has 30% ones, and the variant 10%.
fn zeros_and_ones(metric: Value) -> ExperimentResults {
    let mut trial = Trial::new(json!({"ok": metric}));
    for subject in 0..2_000 {
        trial.expose(subject, 0);
        trial.track(
            subject,
            1,
            "ok",
            f64::from(subject / 2 % 10 < [3, 1][subject % 2]),
        );
    }
    trial.results()
}

#[test]
fn zeros_give_no_winner_until_their_meaning_is_known() {
    assert_eq!(
        zeros_and_ones(json!({"kind": "conversion"}))
            .verdict
            .outcome,
        "invalid"
    );
    let above = zeros_and_ones(json!({"kind": "conversion", "above": 0}));
    assert_eq!(
        (
            above.verdict.winner.as_deref(),
            above.variants[1].metrics[0].mean
        ),
        (Some("off"), Some(0.1))
    );
    let confirmed = zeros_and_ones(json!({"kind": "conversion", "any_event": true}));
    assert_eq!(
        (
            confirmed.warnings.len(),
            confirmed.variants[1].metrics[0].mean
        ),
        (0, Some(1.0))
    );
}

#[test]
fn a_variant_that_adds_subjects_to_units_is_compared_per_unit() {
    let mut trial = conversion();
    trial.query.design.unit = Some("device".into());
    for device in 0..1_200 {
        let context = build!(Context {
            unit: Some(device.to_string())
        });
        trial.expose_in(device, 0, &context);
        if device / 2 % 10 < [4, 9][device % 2] {
            trial.expose_in(10_000 + device, 5, &context);
        }
        if device / 2 % 10 < 4 {
            trial.track(10_000 + device, 9, "buy", 1.0);
        }
    }
    assert_eq!(trial.results().verdict.outcome, "invalid");
    trial.query.is_per_unit = true;
    assert_eq!(trial.means(), [Some(0.4), Some(0.4)]);
    assert_eq!(trial.results().verdict.outcome, "inconclusive");
}

#[test]
fn a_selection_uses_first_exposures_and_leaves_out_keys() {
    let mut trial = conversion();
    for (subject, after_ms) in [(0, 0), (0, 10), (2, 10), (4, 10), (6, 20)] {
        trial.expose(subject, after_ms);
    }
    trial.query.selection = Some(Selection {
        first_ms: START_MS + 10..START_MS + 20,
        excluded_keys: ["4".into()].into(),
    });
    assert_eq!(trial.results().variants[0].subjects, 1);
}

#[test]
fn a_fixed_length_test_decides_once_and_needs_fewer_subjects() {
    let mut trial = conversion();
    for subject in 0..4_000 {
        trial.expose(subject, 0);
        if subject / 2 % 1_000 < [200, 232][subject % 2] {
            trial.track(subject, 1, "buy", 1.0);
        }
    }
    trial.phase.number = 1;
    let mut outcome = |until_days: u64, stop_days: Option<u64>| {
        trial.config.until_ms = Some(START_MS + until_days * DAY_MS);
        trial.phase.ended_ms = stop_days.map(|days| START_MS + days * DAY_MS);
        trial.results().verdict.outcome
    };
    assert_eq!(outcome(31, None), "not_enough_data");
    assert_eq!(outcome(29, None), "winner");
    assert_eq!(outcome(29, Some(28)), "inconclusive");

    trial.config.until_ms = Some(START_MS + 29 * DAY_MS);
    trial.phase.ended_ms = None;
    let interval = trial.results().comparisons[0].interval;
    trial.query.selection = Some(Selection {
        first_ms: 0..u64::MAX,
        excluded_keys: [].into(),
    });
    let selected = trial.results();
    assert_eq!(selected.fixed_interval, Some(true));
    assert_eq!(selected.comparisons[0].interval, interval);
}

#[test]
fn the_lift_of_a_fixed_length_test_allows_for_the_error_of_the_control() {
    let mut trial = conversion();
    for subject in 0..4_000 {
        trial.expose(subject, 0);
        if subject / 2 % 1_000 < [100, 200][subject % 2] {
            trial.track(subject, 1, "buy", 1.0);
        }
    }
    trial.phase.number = 1;
    trial.config.until_ms = Some(START_MS + 29 * DAY_MS);
    let results = trial.results();
    // The interval of the risk ratio by Katz's logarithm is +71% to +134%. A known control would give +78% to +122%.
    let [low, high] = results.comparisons[0].relative_interval.unwrap();
    assert!((low - 0.71).abs() < 0.01 && (high - 1.35).abs() < 0.02);
    assert!(results.verdict.text.contains("(+100.00%)"));
}

/// 400 subjects a day for 30 days, of which 20% convert in both variants.
fn without_effect(target: f64) -> Trial {
    let mut trial = conversion();
    trial.config.target_effect = Some(target);
    for subject in 0..12_000 {
        let at_ms = subject as u64 / 400 * DAY_MS;
        trial.expose(subject, at_ms);
        if subject / 2 % 5 == 0 {
            trial.track(subject, at_ms as i64, "buy", 1.0);
        }
    }
    trial
}

fn no_effect(target: f64) -> ExperimentResults {
    without_effect(target).results()
}

#[test]
fn an_interval_within_the_target_effect_ends_the_question() {
    let verdict = no_effect(0.2).verdict;
    assert!(
        verdict.text.starts_with("No effect above 12% on buy"),
        "{}",
        verdict.text
    );
    assert!(no_effect(0.05).verdict.text.starts_with("No winner"));
}

#[test]
fn the_plan_gives_the_days_to_a_target_effect() {
    // The standard error is √(2 · 0.16 / 6,000), or 3.65% of the mean. The boundary is at 3.06 of them, and 80% power adds 0.84.
    let plan = no_effect(0.05).plan.unwrap();
    assert!((plan.detectable_effect - 0.1425).abs() < 1e-3, "{plan:?}");
    let needed = plan.units_needed.unwrap();
    assert!((105_000..115_000).contains(&needed), "{plan:?}");
    assert!((plan.days_left.unwrap() - (needed - 12_000) as f64 / 400.0).abs() < 1e-6);
}

#[test]
fn the_interval_that_is_shown_decides() {
    // The relative interval of the delta method excludes zero here, and the test does not.
    let mut trial = conversion();
    for subject in 0..1_680 {
        trial.expose(subject, 0);
        if subject / 2 % [20, 40][subject % 2] == 0 {
            trial.track(subject, 1, "buy", 1.0);
        }
    }
    let comparison = trial.results().comparisons.remove(0);
    assert_eq!(comparison.outcome, "inconclusive");
    assert!(comparison.relative.unwrap().ci[1] < 0.0);
    assert!(
        comparison
            .relative_interval
            .is_some_and(|[low, high]| low < 0.0 && high > 0.0)
    );
}

/// The NSW study (LaLonde 1986): per arm its size, and the sums of y, y², x, xy and x², for the earnings y of 1978 and x of 1975.
const NSW: [[f64; 6]; 2] = [
    [
        260.0,
        1184248.29276,
        13182781867.016874,
        329396.34064,
        1886286744.9093363,
        2911096058.3431816,
    ],
    [
        185.0,
        1174591.5531,
        18846517608.708443,
        283430.23305,
        2147040952.2594995,
        2341128808.713568,
    ],
];

/// `expected` is from gbstats 0.8.0: the absolute and the relative estimate, each with the lower fixed bound, its p-value,
/// the upper sequential bound and its p-value.
fn assert_matches_gbstats(moments: impl Fn([f64; 6]) -> Vec<f64>, expected: [[f64; 5]; 2]) {
    let trial = Trial::new(json!({"earnings": {"kind": "sum"}}));
    let mut summed = trial.summed();
    summed.sums.cohorts = Vec::from_iter(NSW.iter().enumerate().map(|(variant, arm)| {
        build!(CohortSums {
            variant,
            subjects: arm[0] as u64,
            sums: vec![[arm[1], arm[2]]],
            moments: vec![moments(*arm)]
        })
    }));
    let comparison = trial.report(&summed).results().comparisons.remove(0);
    for (found, expected) in [comparison.absolute, comparison.relative]
        .into_iter()
        .zip(expected)
    {
        let Estimate {
            estimate,
            ci,
            p,
            sequential_ci,
            sequential_p,
            ..
        } = found.unwrap();
        for (found, expected) in [estimate, ci[0], p, sequential_ci[1], sequential_p]
            .into_iter()
            .zip(expected)
        {
            assert!((found / expected - 1.0).abs() < 1e-9, "{found} {expected}");
        }
    }
}

#[test]
fn cuped_matches_gbstats() {
    assert_matches_gbstats(
        |[n, y, yy, x, xy, xx]| vec![n, y, yy, n, y, n, x, xy, x, xx, n, y, n, x, n],
        [
            [
                1747.1340078323392,
                430.8020355426431,
                0.009451949156562556,
                4403.257337848632,
                0.3183550818320899,
            ],
            [
                0.38358074469140685,
                0.06151600901376242,
                0.019738203390893716,
                1.033449984531353,
                0.41912642161593344,
            ],
        ],
    );
}

#[test]
fn a_ratio_matches_gbstats() {
    assert_matches_gbstats(
        Vec::from,
        [
            [
                0.5489921352175742,
                -1.275337808324264,
                0.55442835273203,
                4.23322748414788,
                1.0,
            ],
            [
                0.15270108598540086,
                -0.38708271112392656,
                0.5783993707378199,
                1.2427947683974065,
                1.0,
            ],
        ],
    );
}

#[test]
fn a_later_phase_doubts_the_subject_keys_only_if_none_matches() {
    for (phase, buyers, is_doubted) in [(1, 0..20, true), (2, 0..20, false), (2, 1..20, true)] {
        let mut trial = conversion();
        trial.phase.number = phase;
        trial.expose(0, 0);
        for subject in buyers {
            trial.track(subject, 1, "buy", 1.0);
        }
        let warnings = trial.results().warnings.join(" ");
        assert_eq!(warnings.contains("subject keys"), is_doubted, "{warnings}");
    }
}

/// 500 subjects in each variant. Each metric has the percentages that convert in `off` and `on`.
fn verdict_of(rates: &[(&str, [usize; 2])]) -> String {
    let mut trial = conversion();
    trial.query.metrics.clear();
    let keys = Vec::from_iter(rates.iter().map(|(key, _)| (*key).to_owned()));
    let find = |_: &str| Metric::parse(r#"{"kind": "conversion"}"#).ok();
    trial.query.set_metrics(&keys, find).unwrap();
    for subject in 0..1_000 {
        trial.expose(subject, 0);
        for (key, percents) in rates {
            if subject / 2 % 100 < percents[subject % 2] {
                trial.track(subject, 1, key, 1.0);
            }
        }
    }
    trial.results().verdict.text
}

#[test]
fn every_verdict_names_proven_harm_once() {
    for (first, begins) in [
        ([30, 30], "No winner"),
        ([30, 60], "Variant on is better"),
        ([60, 30], "Keep off"),
        ([0, 0], "Not enough data"),
    ] {
        let text = verdict_of(&[("buy", first), ("stay", [50, 20]), ("rate", [50, 20])]);
        assert!(text.starts_with(begins), "{text}");
        assert!(
            text.ends_with(". Variant on is worse than off on stay, rate."),
            "{text}"
        );
    }
}

#[test]
fn a_winner_names_a_metric_without_outcomes() {
    let silent = ("stay", [0, 0]);
    let text = verdict_of(&[("buy", [30, 60]), silent]);
    assert!(text.ends_with("No outcomes count for stay."), "{text}");
    assert!(!verdict_of(&[("buy", [30, 30]), silent]).contains("stay"));
}

#[test]
fn a_phase_without_its_control_says_so() {
    let mut trial = conversion();
    trial.config.control = "dropped".into();
    let text = trial.results().verdict.text;
    assert!(text.contains("the control dropped is not served"), "{text}");
}
