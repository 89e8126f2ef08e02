//! The variants and comparisons of some cohorts.

use std::cmp::Ordering;

use pennon_client::api::{Comparison, MetricResult, SampleRatio, VariantResult};
use pennon_raft_store::values::{CohortSums, FindingKind, Metric, MetricDirection, MetricKind};
use serde_json::json;

use super::{Report, activation};
use crate::moments::{Moments, Pair};
use crate::query::ratio_wait_ms;
use crate::statistics::{
    Difference, Look, MISMATCH_P, SUBJECTS_MIN, Sample, Test, check_conversions, sample_ratio_p,
};

/// The totals of one variant.
pub(super) struct Arm {
    pub(super) result: VariantResult,
    /// By metric.
    pub(super) moments: Vec<Moments>,
}

pub(super) struct Table<'a> {
    report: Report<'a>,
    /// The control first.
    pub(super) arms: Vec<Arm>,
    /// With an activation event, the same variants with all exposed subjects.
    exposed: Option<Box<Table<'a>>>,
    /// If this is a slice of a breakdown, the number of slices that a reader picks from.
    slices: Option<usize>,
    /// Whether it is one of a series of looks, even at a fixed-length test.
    is_sequential: bool,
}

impl Arm {
    fn new(report: Report<'_>, name: &str, cohorts: &[&CohortSums]) -> Self {
        let (phase, sums) = (report.phase, report.sums());
        let at = phase.variants.iter().position(|one| one == name);
        let cohorts = || {
            cohorts
                .iter()
                .copied()
                .filter(|one| Some(one.variant) == at)
        };
        let subjects: u64 = cohorts().map(|one| one.subjects).sum();
        let moments =
            Vec::from_iter((0..sums.metrics.len()).map(|column| Moments::of(cohorts(), column)));
        let metrics = sums.definitions.iter().enumerate().map(|(column, metric)| {
            let [sum, sum_squares] =
                [0, 1].map(|at| cohorts().fold(0.0, |sum, one| sum + one.sums[column][at]));
            build!(MetricResult {
                metric: sums.metrics[column].clone(),
                kind: json!(metric.kind).as_str().unwrap_or_default().into(),
                sum,
                sum_squares,
                mean: (subjects > 0).then(|| sum / subjects as f64),
                denominator: metric.denominator.clone(),
                matured: Some(moments[column].units()),
                matured_mean: moments[column].mean()
            })
        });
        let total: u64 = phase.weights.iter().sum();
        let units = || cohorts().map(|one| one.units.unwrap_or(one.subjects)).sum();
        let result = build!(VariantResult {
            variant: name.into(),
            subjects,
            units: report.design.unit.as_ref().map(|_| units()),
            expected_share: at.map_or(0, |at| phase.weights[at]) as f64 / total.max(1) as f64,
            metrics: metrics.collect()
        });
        Self { result, moments }
    }

    pub(super) fn units(&self) -> u64 {
        self.result.units.unwrap_or(self.result.subjects)
    }
}

impl<'a> Table<'a> {
    pub(super) fn new<'c>(
        report: Report<'a>,
        cohorts: impl Iterator<Item = &'c CohortSums>,
    ) -> Self {
        let mut table = Self::plain(report, cohorts);
        if report.config.activation.is_some() {
            table.exposed = Some(Box::new(Self::plain(report, report.sums().exposed.iter())));
        }
        table
    }

    fn plain<'c>(report: Report<'a>, cohorts: impl Iterator<Item = &'c CohortSums>) -> Self {
        let cohorts = Vec::from_iter(cohorts);
        let control = &report.config.control;
        let others = report.phase.variants.iter().filter(|name| *name != control);
        let names = [control].into_iter().chain(others);
        Self {
            report,
            arms: Vec::from_iter(names.map(|name| Arm::new(report, name, &cohorts))),
            exposed: None,
            slices: None,
            is_sequential: false,
        }
    }

    pub(super) fn of_slice<'c>(
        report: Report<'a>,
        cohorts: impl Iterator<Item = &'c CohortSums>,
        slices: usize,
    ) -> Self {
        Self {
            slices: Some(slices),
            ..Self::new(report, cohorts)
        }
    }

    pub(super) fn sequential(self) -> Self {
        Self {
            is_sequential: true,
            ..self
        }
    }

    pub(super) fn exposed(&self) -> Option<&Self> {
        self.exposed.as_deref()
    }

    pub(super) fn sample_ratio(&self) -> SampleRatio {
        if self.slices.is_none()
            && let Some(of_all) = self.exposed().map(Self::sample_ratio)
            && of_all.mismatch
        {
            return of_all;
        }
        let arms = self.arms.iter();
        let shares = Vec::from_iter(arms.map(|arm| (arm.units(), arm.result.expected_share)));
        // Without their units, the subjects are not independent.
        let p = sample_ratio_p(&shares).filter(|_| self.report.flaw().is_none());
        let level = MISMATCH_P / self.slices.unwrap_or(1) as f64;
        build!(SampleRatio {
            p,
            mismatch: p.is_some_and(|p| p < level)
        })
    }

    /// The headline disowns a total with a wrong sample ratio. A slice has no headline, so it is not judged at all.
    fn is_mismatched_slice(&self) -> bool {
        self.slices.is_some() && self.sample_ratio().mismatch
    }

    pub(super) fn variants(&self) -> Vec<VariantResult> {
        self.arms.iter().map(|arm| arm.result.clone()).collect()
    }

    pub(super) fn comparisons(&self) -> Vec<Comparison> {
        let columns = 0..self.report.sums().metrics.len();
        columns
            .flat_map(|column| {
                self.arms[1..]
                    .iter()
                    .map(move |arm| self.compare(arm, column))
            })
            .collect()
    }

    /// The position of a variant, which is the same in all tables of a report.
    fn position(&self, arm: &Arm) -> usize {
        let arms = self.arms.iter();
        arms.take_while(|one| one.result.variant != arm.result.variant)
            .count()
    }

    /// All exposed subjects are randomized, so a difference among them cannot come from who activates.
    fn is_proven_among_all(&self, arm: &Arm, column: usize, order: Ordering) -> bool {
        let Some(exposed) = self.exposed() else {
            return false;
        };
        if self.slices.is_some() || order.is_eq() {
            return false;
        }
        let test = exposed.test(&exposed.arms[self.position(arm)], column);
        test.is_ok_and(|test| test.order() == order)
    }

    /// Whether a variant's estimated difference is on the given side of zero.
    fn has_sign(&self, position: usize, column: usize, sign: Ordering) -> bool {
        let [control, variant] = self.pair(&self.arms[position], column).cautious();
        variant
            .mean()
            .zip(control.mean())
            .is_some_and(|(own, base)| own.total_cmp(&base) == sign)
    }

    fn metric(&self, column: usize) -> &Metric {
        &self.report.sums().definitions[column]
    }

    /// How long after its first exposure a subject matures.
    pub(super) fn wait_ms(&self, column: usize) -> u64 {
        ratio_wait_ms(self.metric(column), |key| {
            self.report.sums().denominators.get(key).cloned()
        })
    }

    fn pair<'s>(&'s self, arm: &'s Arm, column: usize) -> Pair<'s> {
        let moments = [&self.arms[0], arm].map(|arm| &arm.moments[column]);
        let sums = self.report.sums();
        let is_balanced =
            !sums.has_finding(&sums.metrics[column], FindingKind::UnbalancedCovariate);
        Pair::new(moments, self.metric(column).kind).with_cuped(is_balanced)
    }

    /// The test of a variant against the control, or what it lacks.
    pub(super) fn test(&self, arm: &Arm, column: usize) -> Result<Test, String> {
        if let Some(why) = self.report.obstacle(column) {
            return Err(why.into());
        }
        if self.is_mismatched_slice() {
            return Err("its subjects per variant do not match the weights".into());
        }
        let (metric, both) = (self.metric(column), [&self.arms[0], arm]);
        let needed = self.report.config.min_subjects.unwrap_or(SUBJECTS_MIN);
        let moments = both.map(|arm| &arm.moments[column]);
        let fewest = moments[0].units().min(moments[1].units());
        if fewest < needed {
            let units = match &self.report.design.unit {
                Some(unit) => format!("values of {unit}"),
                None => "subjects".into(),
            };
            let closed = match both
                .iter()
                .any(|arm| arm.moments[column].units() < arm.units())
            {
                true => " whose window has closed",
                false => "",
            };
            return Err(format!(
                "each variant needs {needed} {units}{closed}, and one has {fewest}"
            ));
        }
        match &metric.denominator {
            Some(key) if moments.iter().any(|one| one.mean().is_none()) => {
                return Err(format!("its denominator {key} is 0 in a variant"));
            }
            _ => {}
        }
        let [control, variant] = self.pair(arm, column).cautious();
        let variants = self.arms.len() - 1;
        let tests = variants * self.slices.unwrap_or(1) * self.report.family_size(column);
        let look = match self.is_sequential {
            true => Look::Sequential,
            false => self.report.look(column),
        };
        let mut test = Test::new(control, variant, tests, needed)?.at(look);
        if let Some(exposed) = self.exposed()
            && !self.is_proven_among_all(arm, column, test.order())
        {
            let units = both.map(|arm| exposed.arms[self.position(arm)].units());
            test = activation::allowing_for_rates(test, [control, variant], units);
        }
        if metric.kind == MetricKind::Conversion && metric.denominator.is_none() {
            check_conversions(moments[0].conversions(), moments[1].conversions())?;
        }
        Ok(test)
    }

    /// The size of the control's mean, unless that is 0.
    pub(super) fn base(&self, column: usize) -> Option<f64> {
        let mean = self.arms[0].moments[column].mean()?;
        Some(mean.abs()).filter(|mean| mean.is_normal())
    }

    fn compare(&self, arm: &Arm, column: usize) -> Comparison {
        let test = self.test(arm, column);
        let prefers_more = self.metric(column).direction == MetricDirection::Increase;
        let order = test.as_ref().map(|test| test.order());
        let is_contradicted = order.is_ok_and(|order| {
            let exposed = self
                .exposed()
                .filter(|_| order.is_ne() && self.slices.is_none());
            exposed.is_some_and(|all| !all.has_sign(self.position(arm), column, order))
        });
        let outcome = match order {
            Err(_) => "not_enough_data",
            Ok(_) if is_contradicted => "inconclusive",
            Ok(Ordering::Equal) => "inconclusive",
            Ok(order) if order.is_gt() == prefers_more => "better",
            Ok(_) => "worse",
        };
        let interval = test.as_ref().ok().map(|test| test.interval());
        let mean = self.arms[0].moments[column].mean();
        let relative_interval = test.as_ref().ok().and_then(|test| {
            let [control, _] = self.pair(arm, column).cautious();
            test.relative_interval(mean.filter(|mean| mean.is_normal())?, control.uncertainty())
        });
        let mut comparison = build!(Comparison {
            metric: self.report.sums().metrics[column].clone(),
            variant: arm.result.variant.clone(),
            outcome: outcome.into(),
            detail: test.err(),
            interval,
            relative_interval
        });
        if is_contradicted {
            comparison.detail = Some(activation::CONTRADICTED.into());
        }
        if self.report.flaw().is_some() || self.report.is_evicted() || self.is_mismatched_slice() {
            return comparison;
        }
        let pair = self.pair(arm, column);
        let (plain, adjusted) = (pair.unadjusted(), pair.adjusted());
        let [control, variant] = adjusted.unwrap_or(plain);
        let means = plain[0].mean().zip(plain[1].mean());
        comparison.absolute = Difference::absolute(control, variant).map(Difference::summary);
        comparison.relative = means
            .and_then(|(a, b)| Difference::relative_to(control, variant, [a, b]))
            .map(Difference::summary);
        let variance = |[a, b]: [Sample; 2]| a.uncertainty() + b.uncertainty();
        comparison.variance_reduction = adjusted
            .map(|adjusted| 1.0 - variance(adjusted) / variance(plain))
            .filter(|reduction| reduction.is_finite());
        comparison
    }
}
