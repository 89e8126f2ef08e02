//! Does what the watcher and the planner do with the verdicts of the real judge and metric guard.

use pennon_analysis::statistics::{SUBJECTS_MIN, Sample};
use pennon_raft_store::values::{Canary, CanaryAction, MetricDirection, MetricKind, Tolerance};
use rand::RngExt;
use rand::rngs::StdRng;

use super::super::fleet::Fleet;
use super::super::judge::{CanaryVerdict, Situation};
use super::{MINUTE, Outcome, START, Scenario, Variant};
use crate::releases::guard::metric::{Arms, Finding, Observed, Terms};

/// The canary comes first.
const PERCENTS: [f64; 4] = [0.0, 5.0, 25.0, 100.0];
const ERROR_RATE: f64 = 0.02;

#[derive(Default)]
pub(super) struct Rollout {
    pub(super) step: usize,
    pub(super) canary: Canary,
    /// Whether a step ended with the verdict "safe".
    pub(super) was_called_safe: bool,
    /// Each new verdict with its second, to explain a failed run.
    pub(super) log: Vec<(u64, CanaryVerdict)>,
    due_ms: u64,
    percentages_ms: u64,
    /// The errors of the control and the variant at this step.
    errors: Arms,
    judged_ms: u64,
}

impl Rollout {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut rollout = Self {
            due_ms: START + scenario.every_ms,
            judged_ms: START,
            ..Self::default()
        };
        rollout.canary.begin_step(true, START);
        rollout
    }

    /// The share of a host's requests that get the variant.
    pub(super) fn share_on(&self, host: &String) -> f64 {
        if self.canary.is_serving && self.canary.hosts.contains(host) {
            return 1.0;
        }
        PERCENTS.get(self.step).unwrap_or(&100.0) / 100.0
    }

    pub(super) fn has_reached_everyone(&self) -> bool {
        self.step + 1 >= PERCENTS.len()
    }

    /// Adds the subjects since the last round, one for every ten requests, and has the real metric guard judge them.
    fn judge_metric(
        &mut self,
        scenario: &Scenario,
        now_ms: u64,
        exposed: usize,
        rng: &mut StdRng,
    ) -> Finding {
        let minutes =
            (now_ms - std::mem::replace(&mut self.judged_ms, now_ms)) as f64 / MINUTE as f64;
        let Some(&percent) = PERCENTS.get(self.step + 1).filter(|_| scenario.has_metric) else {
            return Finding::Safe;
        };
        let share = if self.step == 0 {
            0.5
        } else {
            PERCENTS[self.step] / 100.0
        };
        let subjects =
            (minutes * scenario.requests_per_minute / 10.0 * exposed as f64 * share).round() as u64;
        let variant_rate = if scenario.variant == Variant::FailsRequests {
            1.0
        } else {
            ERROR_RATE
        };
        for (arm, rate) in self.errors.iter_mut().zip([ERROR_RATE, variant_rate]) {
            let sum = arm.sum + (0..subjects).filter(|_| rng.random_bool(rate)).count() as f64;
            *arm = Sample {
                subjects: arm.subjects + subjects,
                sum,
                sum_squares: sum,
                is_proportion: true,
            };
        }
        let terms = Terms {
            kind: MetricKind::Conversion,
            direction: MetricDirection::Decrease,
            tolerance: Tolerance::Absolute(0.05),
            percent,
            subjects_min: SUBJECTS_MIN,
            noun: "subjects",
            metrics: 1,
            steps: PERCENTS.len(),
        };
        match self.step {
            0 if terms.is_step_harmed(self.errors) => Finding::Harm,
            0 => Finding::Safe,
            _ => terms.decide(&Observed {
                all: self.errors,
                step: self.errors,
                is_mismatched: false,
            }),
        }
    }

    /// `exposed` is the number of processes with the variant.
    pub(super) fn judge(
        &mut self,
        scenario: &Scenario,
        fleet: &Fleet,
        exposed: usize,
        rng: &mut StdRng,
    ) -> Option<Outcome> {
        let now_ms = fleet.now_ms;
        let metric = self.judge_metric(scenario, now_ms, exposed, rng);
        if matches!(metric, Finding::Harm | Finding::HarmAtThisStep) {
            return Some(Outcome::RolledBack);
        }
        let situation = Situation {
            canary: &self.canary,
            count: scenario.count,
            due_ms: self.due_ms,
            is_canary_step: self.step == 0,
            percentages_ms: self.percentages_ms,
            fleet,
            rivals: &[],
        };
        let verdict = situation.judge();
        if self.log.last().is_none_or(|(_, last)| *last != verdict) {
            self.log.push(((now_ms - START) / 1_000, verdict.clone()));
        }
        match &verdict {
            CanaryVerdict::Harm(_) => return Some(Outcome::RolledBack),
            CanaryVerdict::Act(CanaryAction::Suspend(_)) => return Some(Outcome::NeedsPerson),
            CanaryVerdict::Act(action) => {
                if let CanaryAction::Proceed(_) = action {
                    self.due_ms =
                        self.canary
                            .due_after_wait(self.due_ms, scenario.every_ms, now_ms);
                }
                let count = scenario
                    .count
                    .map_or(Canary::SERVICES_MAX, |count| count as u32);
                self.canary
                    .take(action, count, now_ms)
                    .expect("at most 2N hosts are exposed");
            }
            CanaryVerdict::Quiet(_) | CanaryVerdict::Untested(_)
                if now_ms >= self.due_ms && metric == Finding::Safe =>
            {
                self.was_called_safe |= matches!(verdict, CanaryVerdict::Quiet(_));
                if self.step == 0 {
                    self.percentages_ms = now_ms;
                }
                self.step += 1;
                self.canary.begin_step(false, now_ms);
                self.due_ms = now_ms + scenario.every_ms;
                self.errors = Arms::default();
            }
            _ => {}
        }
        (self.step == PERCENTS.len()).then_some(Outcome::Passed)
    }
}
