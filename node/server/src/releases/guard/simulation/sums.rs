//! Adds up a guard's samples as outcomes arrive, which is fast enough for thousands of rollouts.

use pennon_analysis::query::GRACE_MS;
use pennon_analysis::statistics::{MISMATCH_P, SUBJECTS_MIN, Sample, sample_ratio_p};
use pennon_raft_store::values::{MetricKind, RolloutGuard};

use super::traffic::{Look, Outcome, Visit};
use super::{Guard, STEPS, Scenario};
use crate::releases::guard::GuardVerdict;
use crate::releases::guard::metric::{Arms, Observed, Terms, combined};

/// The subjects who came between two looks.
struct Cohort {
    step: usize,
    until_ms: u64,
    /// Those who came for the first time in the rollout, and in this step.
    arms: [Arms; 2],
}

/// A subject in one sample.
#[derive(Clone, Copy)]
struct Member {
    cohort: usize,
    arm: usize,
    since_ms: u64,
    value: f64,
}

const OF_ROLLOUT: usize = 0;
const OF_STEP: usize = 1;

pub(super) struct Sums {
    scenario: Scenario,
    step: usize,
    cohorts: Vec<Cohort>,
    /// Each subject in the rollout, and in the latest step at which it came.
    subjects: Vec<[Member; 2]>,
}

impl Sums {
    pub(super) fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            step: 0,
            cohorts: Vec::new(),
            subjects: Vec::new(),
        }
    }

    fn empty(&self) -> Arms {
        let sample = Sample {
            is_proportion: self.scenario.kind == MetricKind::Conversion,
            ..Sample::default()
        };
        [sample; 2]
    }

    fn enroll(&mut self, visit: &Visit) {
        let member = Member {
            cohort: self.cohorts.len() - 1,
            arm: visit.arm,
            since_ms: visit.time_ms,
            value: 0.0,
        };
        match self.subjects.get_mut(visit.subject) {
            Some([_, latest]) if self.cohorts[latest.cohort].step == self.step => return,
            Some([_, latest]) => *latest = member,
            None => {
                self.subjects.push([member; 2]);
                self.cohorts[member.cohort].arms[OF_ROLLOUT][visit.arm].subjects += 1;
            }
        }
        self.cohorts[member.cohort].arms[OF_STEP][visit.arm].subjects += 1;
    }

    fn add(&mut self, outcome: &Outcome) {
        for (scope, member) in self.subjects[outcome.subject].iter_mut().enumerate() {
            if outcome.time_ms + GRACE_MS < member.since_ms {
                continue;
            }
            let before = member.value;
            member.value = match self.scenario.kind {
                MetricKind::Conversion => 1.0,
                MetricKind::Sum => before + outcome.value,
                _ => before + 1.0,
            };
            let sample = &mut self.cohorts[member.cohort].arms[scope][member.arm];
            sample.sum += member.value - before;
            sample.sum_squares += member.value.powi(2) - before.powi(2);
        }
    }

    /// The subjects who came by a time.
    fn observe(&self, until_ms: u64) -> Observed {
        let arms = |scope: usize, step: usize| {
            let cohorts = self.cohorts.iter();
            let cohorts = cohorts.filter(|one| one.step == step && one.until_ms <= until_ms);
            cohorts.fold(self.empty(), |all, one| {
                [0, 1].map(|arm| all[arm].merged(one.arms[scope][arm]))
            })
        };
        let phases = Vec::from_iter((0..=self.step).map(|step| arms(OF_ROLLOUT, step)));
        let step = arms(OF_STEP, self.step);
        let share = STEPS[self.step] / 100.0;
        let is_mismatched = [phases[self.step], step].iter().any(|[control, variant]| {
            let groups = [(control.subjects, 1.0 - share), (variant.subjects, share)];
            sample_ratio_p(&groups).is_some_and(|p| p < MISMATCH_P)
        });
        Observed {
            all: combined(&phases),
            step,
            is_mismatched,
        }
    }
}

impl Guard for Sums {
    fn read(&mut self, look: &Look) -> GuardVerdict {
        self.cohorts.push(Cohort {
            step: self.step,
            until_ms: look.now_ms,
            arms: [self.empty(); 2],
        });
        look.visits.iter().for_each(|visit| self.enroll(visit));
        look.outcomes.iter().for_each(|outcome| self.add(outcome));
        let terms = Terms {
            kind: self.scenario.kind,
            direction: self.scenario.direction(),
            tolerance: RolloutGuard::default().tolerance(),
            percent: STEPS[self.step + 1],
            subjects_min: SUBJECTS_MIN,
            noun: "subjects",
            metrics: 1,
            steps: STEPS.len(),
        };
        let latest = self.observe(look.now_ms);
        let arrived = look.watermark_ms.map(|ms| self.observe(ms));
        let (finding, _) = terms.decide_on_arrived(&latest, arrived.as_ref());
        finding.verdict()
    }

    fn take_step(&mut self, _: u64) {
        self.step += 1;
    }
}
