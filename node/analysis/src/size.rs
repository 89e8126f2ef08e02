//! Estimates, before a test starts, the subjects and the days that its target effect needs. Pure.

mod history;
#[cfg(test)]
mod tests;

use pennon_client::api::ExperimentSize;
use pennon_raft_store::values::{Metric, MetricDirection, MetricKind};

use crate::audience::Audience;
use crate::query::{AUTO_MAX_MS, WEEK_MS};
use crate::statistics::{CONVERSIONS_MIN, fixed_sample, planned_sample, sequential_sample};
use crate::sums::DAY_MS;

pub use self::history::History;

/// How a test ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Ending {
    Never,
    Automatic,
    After {
        length_ms: u64,
        may_stop_early: bool,
    },
}

/// A test that has not started.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub metric_key: String,
    pub metric: Metric,
    /// How long after its first exposure a subject matures.
    pub wait_ms: u64,
    /// Whether the windows stay open after the end.
    pub is_one_time: bool,
    pub has_activation: bool,
    pub target_effect: f64,
    /// Each variant's fraction of the subjects, the control first.
    pub shares: Vec<f64>,
    pub audience: Audience,
    pub ending: Ending,
    pub min_subjects: u64,
    /// The attribute that it buckets by, if that is not the subject key.
    pub unit: Option<String>,
}

/// The first metric without the change.
#[derive(Clone, Debug)]
pub struct Baseline {
    pub mean: f64,
    /// Of one unit's value.
    pub variance: f64,
    /// Where it is from, unless the user gave it.
    pub source: Option<String>,
}

impl Baseline {
    pub fn of_rate(rate: f64) -> Self {
        Self {
            mean: rate,
            variance: rate * (1.0 - rate),
            source: None,
        }
    }
}

/// How new units arrive at a traffic of 100%.
#[derive(Clone, Debug)]
pub struct Enrollment {
    /// The distinct units after each whole day. Returning users make that grow ever more slowly.
    totals: Vec<f64>,
    /// The new units of each day after those.
    later_per_day: f64,
    source: EnrollmentSource,
}

#[derive(Clone, Debug, PartialEq)]
enum EnrollmentSource {
    Given,
    /// Evaluation counts, which do not tell subjects apart.
    Reads,
    Events(String),
}

impl Enrollment {
    pub fn given(per_day: f64) -> Self {
        Self {
            totals: Vec::new(),
            later_per_day: per_day,
            source: EnrollmentSource::Given,
        }
    }

    pub fn of_reads(per_day: f64) -> Self {
        Self {
            source: EnrollmentSource::Reads,
            ..Self::given(per_day)
        }
    }

    fn days_until(&self, units: f64) -> f64 {
        let whole_days = self.totals.partition_point(|total| *total < units);
        let before = whole_days.checked_sub(1).map_or(0.0, |at| self.totals[at]);
        let next = self.totals.get(whole_days);
        let per_day = next.map_or(self.later_per_day, |total| total - before);
        whole_days as f64 + (units - before) / per_day
    }

    fn after_days(&self, days: usize) -> f64 {
        let known = days.min(self.totals.len());
        let before = known.checked_sub(1).map_or(0.0, |at| self.totals[at]);
        before + (days - known) as f64 * self.later_per_day
    }
}

impl Proposal {
    pub fn is_rate(&self) -> bool {
        self.metric.kind == MetricKind::Conversion && self.metric.denominator.is_none()
    }

    /// The matured units of all variants. `None` for a mean of 0, of which no share can be found.
    fn units_needed(&self, baseline: &Baseline) -> Option<f64> {
        let others = &self.shares[1..];
        let pair = [self.shares[0], others.iter().copied().reduce(f64::min)?];
        let pair_share = pair[0] + pair[1];
        // The variance grows with the mean. The test takes the larger of the pooled variance, in which the larger
        // variant weighs more, and the separate ones, in which the smaller variant does.
        let change = match self.metric.direction {
            MetricDirection::Increase => self.target_effect,
            MetricDirection::Decrease => -self.target_effect,
        };
        let growth = 1.0 + f64::max(change * pair[0], change * pair[1]) / pair_share;
        let mut variance = baseline.variance * growth;
        let mut per_variant = self.min_subjects as f64;
        if self.is_rate() && baseline.mean * growth < 1.0 {
            variance *= (1.0 - baseline.mean * growth) / (1.0 - baseline.mean);
            per_variant = per_variant.max(CONVERSIONS_MIN / baseline.mean.min(1.0 - baseline.mean));
        }
        // The interval also allows for the uncertain activation rates. That adds this much if few subjects activate.
        if self.has_activation {
            variance += baseline.mean.powi(2);
        }
        let difference = self.target_effect * baseline.mean;
        let fixed = fixed_sample(variance, difference, pair, others.len());
        let units = match self.ending {
            Ending::Never => sequential_sample(fixed, pair_share, others.len()),
            Ending::Automatic => planned_sample(fixed, true),
            Ending::After { may_stop_early, .. } => planned_sample(fixed, may_stop_early),
        };
        let least = per_variant / pair[0].min(pair[1]);
        units.is_finite().then(|| units.max(least).ceil())
    }

    /// The days until the last of the needed units has matured.
    fn days_needed(&self, units: f64, enrollment: &Enrollment) -> Option<f64> {
        let enrolling = enrollment.days_until(units / self.audience.traffic);
        let days = enrolling + in_days(self.wait_ms);
        days.is_finite().then_some(days)
    }

    /// The days until the last window of the test closes, at the latest.
    fn days_available(&self) -> Option<f64> {
        let length_ms = match self.ending {
            Ending::Never => return None,
            Ending::Automatic => AUTO_MAX_MS,
            Ending::After { length_ms, .. } => length_ms,
        };
        let open_ms = if self.is_one_time { self.wait_ms } else { 0 };
        Some(in_days(length_ms + open_ms))
    }

    fn noun(&self) -> String {
        let activated = if self.has_activation {
            "activated "
        } else {
            ""
        };
        match &self.unit {
            Some(unit) => format!("{activated}values of {unit}"),
            None => format!("{activated}subjects"),
        }
    }

    pub fn size(
        &self,
        baseline: Option<&Baseline>,
        enrollment: Option<&Enrollment>,
    ) -> ExperimentSize {
        let effect = (1e4 * self.target_effect).round() / 100.0;
        let goal = format!("to find an effect of {effect}% on {}", self.metric_key);
        let units = baseline.and_then(|baseline| self.units_needed(baseline));
        let Some((baseline, units)) = baseline.zip(units) else {
            let lacking = match enrollment {
                Some(_) => "a baseline",
                None => "a baseline and the daily subjects",
            };
            return build!(ExperimentSize {
                text: format!(
                    "stored events do not tell how long it takes {goal}; give {lacking} for an estimate"
                )
            });
        };
        let mut size = build!(ExperimentSize {
            text: format!(
                "{goal}, the test needs about {} {}",
                rounded(units),
                self.noun()
            ),
            units_needed: Some(units as u64),
            baseline: Some(baseline.mean)
        });
        let assumed = self.describe_baseline(baseline);
        let days = enrollment.and_then(|enrollment| self.days_needed(units, enrollment));
        let Some((enrollment, days)) = enrollment.zip(days) else {
            size.text +=
                &format!(", at {assumed}; give the daily subjects to see how long that takes");
            return size;
        };
        let daily = units / self.audience.traffic / (days - in_days(self.wait_ms));
        size.days = Some(days);
        size.daily_subjects = Some(daily);
        size.text += &format!(
            ", which takes {}; this assumes {assumed}, and {}",
            self.describe_length(days, enrollment),
            self.describe_enrollment(daily, enrollment)
        );
        if let Some(available) = self.days_available().filter(|available| *available < days) {
            size.ends_too_soon = Some(true);
            let end = match self.ending {
                Ending::Automatic => "a later time as its end",
                _ => "a later end",
            };
            size.text += &format!(
                "; it ends after {} at the latest, so choose more traffic, a larger target effect or {end}",
                day_count(available.round())
            );
        }
        size
    }

    fn describe_length(&self, days: f64, enrollment: &Enrollment) -> String {
        let bound = match enrollment.source {
            EnrollmentSource::Reads => "at least",
            _ => "about",
        };
        let percent = (1e4 * self.audience.traffic).round() / 100.0;
        let mut text = format!("{bound} {} at {percent}% of the traffic", day_count(days));
        if self.wait_ms >= DAY_MS {
            text += &format!(
                " ({} of them for the last window)",
                in_days(self.wait_ms).ceil()
            );
        }
        if self.ending == Ending::Automatic && days <= in_days(AUTO_MAX_MS) {
            let open_days = if self.is_one_time {
                in_days(self.wait_ms)
            } else {
                0.0
            };
            let week = ((days - open_days) / in_days(WEEK_MS)).ceil();
            text += &format!(", so it would end after week {week}");
        }
        text
    }

    fn describe_baseline(&self, baseline: &Baseline) -> String {
        let mean = match self.is_rate() {
            true => format!("{}%", rounded(100.0 * baseline.mean)),
            false => rounded(baseline.mean),
        };
        match &baseline.source {
            Some(source) => format!("a baseline of {mean} ({source})"),
            None => format!("a baseline of {mean}"),
        }
    }

    fn describe_enrollment(&self, daily: f64, enrollment: &Enrollment) -> String {
        let mut text = format!("{} new {} a day", rounded(daily), self.noun());
        match &enrollment.source {
            EnrollmentSource::Given => return text,
            EnrollmentSource::Reads => text += " (if each read of the flag is a new one)",
            EnrollmentSource::Events(source) => text += &format!(" ({source})"),
        }
        if self.audience.is_narrowed {
            text += ", all of which reach the experiment's rule";
        }
        text
    }
}

fn in_days(ms: u64) -> f64 {
    ms as f64 / DAY_MS as f64
}

fn day_count(days: f64) -> String {
    match days.ceil() {
        ..=1.0 => "1 day".into(),
        days => format!("{days} days"),
    }
}

/// Three significant digits, because an estimate has no more.
fn rounded(number: f64) -> String {
    let digits = format!("{number:.2e}");
    digits.parse().unwrap_or(number).to_string()
}
