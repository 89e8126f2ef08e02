//! Turns sums over units into samples that can be compared. Pure.
//!
//! A unit is a subject, or all subjects that share a bucketing value. It has a value `y` and a denominator `d`: that of a
//! ratio metric, or else its number of subjects. The metric is `Σy / Σd`, whose variance the delta method gives. For CUPED
//! it also has `x` and `w`, which are `y` and `d` before the exposure.

use pennon_raft_store::values::{CohortSums, MetricKind, PhaseSums};

use super::statistics::Sample;

/// `[y, d, x, w]`.
pub type Values = [f64; 4];

const ONE: usize = 0;
const Y: usize = 1;
const D: usize = 2;
const X: usize = 3;
const W: usize = 4;

/// The pairs of `[1, y, d, x, w]` whose products are summed, in the stored order, if so many of the values are used.
pub fn pairs(width: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..=width).flat_map(|row| (0..=row).map(move |column| (row, column)))
}

/// The sums of the products of [`pairs`].
#[derive(Clone, Debug, Default)]
pub struct Moments(Vec<f64>);

impl Moments {
    /// Those of one metric over some cohorts.
    pub(crate) fn of<'a>(cohorts: impl Iterator<Item = &'a CohortSums>, column: usize) -> Self {
        let mut total = Self::default();
        for cohort in cohorts {
            let [sum, squares] = cohort.sums[column];
            let plain = [cohort.subjects as f64, sum, squares];
            total.add(cohort.moments.get(column).map_or(&plain, |own| own));
        }
        total
    }

    fn add(&mut self, more: &[f64]) {
        self.0.resize(self.0.len().max(more.len()), 0.0);
        for (total, value) in self.0.iter_mut().zip(more) {
            *total += value;
        }
    }

    pub(crate) fn units(&self) -> u64 {
        self.sum(ONE, ONE) as u64
    }

    fn sum(&self, row: usize, column: usize) -> f64 {
        let (row, column) = (row.max(column), row.min(column));
        let sum = self.0.get(row * (row + 1) / 2 + column);
        sum.copied().unwrap_or_default()
    }

    /// Whether each unit is one subject with one value.
    fn is_plain(&self) -> bool {
        self.0.len() <= 3
    }

    /// The metric's value, unless its denominator is 0.
    pub(crate) fn mean(&self) -> Option<f64> {
        let denominator = self.sum(if self.is_plain() { ONE } else { D }, ONE);
        Some(self.sum(Y, ONE) / denominator).filter(|mean| mean.is_finite())
    }

    /// A unit's distance from `ratio`, in its effect on `Σ top / Σ bottom`, as weights of `[1, y, d, x, w]`.
    fn residual(&self, top: usize, bottom: usize, ratio: f64) -> [f64; 5] {
        let scale = self.sum(ONE, ONE) / self.sum(bottom, ONE);
        let mut weights = [0.0; 5];
        (weights[top], weights[bottom]) = (scale, -scale * ratio);
        weights
    }

    fn linearized(&self, top: usize, bottom: usize) -> [f64; 5] {
        self.residual(top, bottom, self.sum(top, ONE) / self.sum(bottom, ONE))
    }

    fn average(&self, weights: [f64; 5]) -> f64 {
        (Y..=W)
            .map(|at| weights[at] * self.sum(at, ONE))
            .sum::<f64>()
            / self.sum(ONE, ONE)
    }

    /// 0 if all that remains is a rounding error.
    fn covariance(&self, a: [f64; 5], b: [f64; 5]) -> f64 {
        let n = self.sum(ONE, ONE);
        let (mut deviations, mut size) = (0.0, 0.0);
        for (row, column) in (Y..=W).flat_map(|row| (Y..=W).map(move |column| (row, column))) {
            let (weight, products) = (a[row] * b[column], self.sum(row, column));
            deviations += weight * (products - self.sum(row, ONE) * self.sum(column, ONE) / n);
            size += (weight * products).abs();
        }
        match deviations.abs() > 1e-11 * size {
            true => deviations / (n - 1.0),
            false => 0.0,
        }
    }

    /// A sample with the metric's mean, after `covariate` was subtracted from each unit. Its variance is that around its own
    /// mean, or around `center` if that is larger. It is empty if the denominator is 0.
    fn sample(&self, kind: MetricKind, covariate: [f64; 5], center: Option<f64>) -> Sample {
        if self.is_plain() {
            return Sample {
                subjects: self.units(),
                sum: self.sum(Y, ONE),
                sum_squares: self.sum(Y, Y),
                is_proportion: kind == MetricKind::Conversion,
            };
        }
        let Some(mean) = self.mean() else {
            return Sample::default();
        };
        let variances = [mean].into_iter().chain(center).map(|ratio| {
            let own = self.residual(Y, D, ratio);
            let rest = std::array::from_fn(|at| own[at] - covariate[at]);
            self.covariance(rest, rest)
        });
        Sample::with(
            self.units(),
            mean - self.average(covariate),
            variances.fold(0.0, f64::max),
        )
    }

    /// The subjects and their conversions, if this is a conversion metric without a denominator.
    pub(crate) fn conversions(&self) -> Sample {
        let subjects = self.sum(if self.is_plain() { ONE } else { D }, ONE);
        Sample::proportion(subjects as u64, self.sum(Y, ONE) as u64)
    }
}

/// The control and a variant.
pub struct Pair<'a> {
    arms: [&'a Moments; 2],
    kind: MetricKind,
    pooled: Moments,
    /// What CUPED subtracts; `None` if nothing varied before the exposure.
    covariate: Option<[f64; 5]>,
}

impl<'a> Pair<'a> {
    /// Both get the same covariate and coefficient, estimated from them together. Randomization then gives the adjustment the
    /// same expectation on both sides, so it adds no bias.
    pub fn new(arms: [&'a Moments; 2], kind: MetricKind) -> Self {
        let mut pooled = arms[0].clone();
        pooled.add(&arms[1].0);
        let (after, before) = (pooled.linearized(Y, D), pooled.linearized(X, W));
        let theta = pooled.covariance(after, before) / pooled.covariance(before, before);
        let covariate = before.map(|weight| theta * weight);
        Self {
            arms,
            kind,
            pooled,
            covariate: Some(covariate).filter(|all| all.iter().all(|weight| weight.is_finite())),
        }
    }

    /// The same without CUPED, unless `applies`.
    #[must_use]
    pub fn with_cuped(mut self, applies: bool) -> Self {
        self.covariate = self.covariate.filter(|_| applies);
        self
    }

    /// Each side's metric before the experiment, if CUPED applies.
    pub(crate) fn covariates(&self) -> Option<[Sample; 2]> {
        self.covariate
            .map(|_| self.samples_of(self.pooled.linearized(X, W)))
    }

    /// For a metric without a denominator.
    pub(crate) fn subjects_per_unit(&self) -> [Sample; 2] {
        self.samples_of(std::array::from_fn(|at| f64::from(at == D)))
    }

    fn samples_of(&self, weights: [f64; 5]) -> [Sample; 2] {
        self.arms.map(|arm| {
            Sample::with(
                arm.units(),
                arm.average(weights),
                arm.covariance(weights, weights),
            )
        })
    }

    pub(crate) fn unadjusted(&self) -> [Sample; 2] {
        self.arms.map(|arm| arm.sample(self.kind, [0.0; 5], None))
    }

    /// After CUPED, if it applies.
    pub(crate) fn adjusted(&self) -> Option<[Sample; 2]> {
        let covariate = self.covariate?;
        Some(self.arms.map(|arm| arm.sample(self.kind, covariate, None)))
    }

    /// What decisions use. A very large unit pulls its variant's mean to its own, and so hides its distance from it. Its
    /// distance from the mean of both variants shows how much depends on that one unit.
    pub fn cautious(&self) -> [Sample; 2] {
        let covariate = self.covariate.unwrap_or_default();
        self.arms
            .map(|arm| arm.sample(self.kind, covariate, self.pooled.mean()))
    }
}

/// The moments of one metric in the variant with this index.
pub fn of_variant(sums: &PhaseSums, variant: Option<usize>, column: usize) -> Moments {
    let cohorts = sums.cohorts.iter();
    Moments::of(cohorts.filter(|one| Some(one.variant) == variant), column)
}
