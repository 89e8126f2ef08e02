//! The visits and outcomes between two looks of a guard. A step lasts a day.

use std::collections::BTreeMap;
use std::f64::consts::TAU;

use pennon_analysis::sums::DAY_MS;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{LOOKS_PER_STEP, Outcomes, Scenario};

/// At noon.
pub(super) const START_MS: u64 = 20_000 * DAY_MS + DAY_MS / 2;
pub(super) const LOOK_MS: u64 = DAY_MS / LOOKS_PER_STEP;
const VISITS_PER_LOOK: u64 = 32_000 / LOOKS_PER_STEP;
const RETURNING_SHARE: f64 = 0.375;

pub(super) struct Visit {
    /// Subjects are numbered in the order of their first visits.
    pub(super) subject: usize,
    pub(super) time_ms: u64,
    /// 0 for the control, and 1 for the variant.
    pub(super) arm: usize,
}

pub(super) struct Outcome {
    pub(super) subject: usize,
    pub(super) time_ms: u64,
    pub(super) value: f64,
}

/// What has reached the node since the last look.
pub(super) struct Look {
    pub(super) now_ms: u64,
    pub(super) visits: Vec<Visit>,
    pub(super) outcomes: Vec<Outcome>,
    pub(super) watermark_ms: Option<u64>,
}

pub(super) struct Traffic {
    scenario: Scenario,
    random: SmallRng,
    now_ms: u64,
    /// For each subject, the percentage from which it gets the variant.
    buckets: Vec<f64>,
    /// The outcomes that have not arrived, by the time of the first look after them.
    coming: BTreeMap<u64, Vec<Outcome>>,
}

impl Traffic {
    pub(super) fn new(scenario: Scenario, seed: u64) -> Self {
        Self {
            scenario,
            random: SmallRng::seed_from_u64(seed),
            now_ms: START_MS,
            buckets: Vec::new(),
            coming: BTreeMap::new(),
        }
    }

    pub(super) fn next_look(&mut self, percent: f64) -> Look {
        // No visit is so soon after a look that an outcome from before the look could count for it.
        let first_ms = self.now_ms + 10_000;
        let times =
            (0..VISITS_PER_LOOK).map(|n| first_ms + n * (LOOK_MS - 20_000) / VISITS_PER_LOOK);
        let visits = times.map(|time_ms| self.visit(time_ms, percent)).collect();
        self.now_ms += LOOK_MS;

        // The import runs after midnight, and has the day before.
        let midnight_ms = (self.now_ms - 1) / DAY_MS * DAY_MS;
        let watermark_ms = self.scenario.is_imported_nightly.then_some(midnight_ms);
        let later = self
            .coming
            .split_off(&(watermark_ms.unwrap_or(self.now_ms) + 1));
        let arrived = std::mem::replace(&mut self.coming, later);
        Look {
            now_ms: self.now_ms,
            visits,
            outcomes: arrived.into_values().flatten().collect(),
            watermark_ms,
        }
    }

    fn visit(&mut self, time_ms: u64, percent: f64) -> Visit {
        let known = self.buckets.len();
        let subject = if known > 0 && self.random.random_bool(RETURNING_SHARE) {
            self.random.random_range(0..known)
        } else {
            self.buckets.push(self.random.random_range(0.0..100.0));
            known
        };
        let has_variant = self.buckets[subject] < percent;
        let has_outcome = self.random.random_bool(0.1);
        match self.scenario.outcomes {
            Outcomes::Orders if has_outcome => self.order(subject, time_ms),
            Outcomes::Errors { .. } if has_outcome => self.plan(subject, time_ms, 1.0),
            // A third of the other 90%.
            Outcomes::Errors { steps_late } if has_variant && self.random.random_ratio(1, 3) => {
                self.plan(subject, time_ms + steps_late * DAY_MS, 1.0);
            }
            _ => {}
        }
        Visit {
            subject,
            time_ms,
            arm: has_variant.into(),
        }
    }

    /// One order or more, each for a log-normal amount.
    fn order(&mut self, subject: usize, visit_ms: u64) {
        loop {
            let [radius, angle]: [f64; 2] = self.random.random();
            let normal = (-2.0 * (1.0 - radius).ln()).sqrt() * (TAU * angle).cos();
            let delay_ms = self.random.random_range(0..4 * DAY_MS);
            self.plan(subject, visit_ms + delay_ms, 30.0 * normal.exp());
            if self.random.random_bool(0.7) {
                return;
            }
        }
    }

    fn plan(&mut self, subject: usize, time_ms: u64, value: f64) {
        let look_ms = time_ms.next_multiple_of(LOOK_MS);
        self.coming.entry(look_ms).or_default().push(Outcome {
            subject,
            time_ms,
            value,
        });
    }
}
