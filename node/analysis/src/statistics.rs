//! The statistics of an experiment. Pure.
//!
//! Fixed intervals use Welch's t-test. Sequential ones are the asymptotic confidence sequences of Waudby-Smith et al.,
//! "Time-uniform central limit theory and asymptotic confidence sequences". Relative lift uses the delta method.
//!
//! ```
//! use pennon_analysis::statistics::{Difference, Sample};
//! let lift = Difference::relative(Sample::proportion(1_000, 100), Sample::proportion(1_000, 120)).unwrap();
//! assert!((lift.summary().estimate - 0.2).abs() < 1e-12);
//! assert!(Difference::absolute(Sample::proportion(0, 0), Sample::proportion(10, 5)).is_none());
//! ```

use std::cmp::Ordering;

use pennon_raft_store::values::{MetricDirection, MetricKind};

use pennon_client::api::Estimate;
use statrs::distribution::{ChiSquared, Continuous, ContinuousCDF, Normal, StudentsT};

/// The false positive rate.
pub const ALPHA: f64 = 0.05;
/// That of the last look, if the sequential interval could decide before it. Together they stay near [`ALPHA`].
const LAST_ALPHA: f64 = 0.0357;
/// The standard errors beyond a boundary that give a power of 80%.
const Z_80: f64 = 0.841_621_233_572_914_3;
/// The p-value below which the sample ratio is a mismatch.
pub const MISMATCH_P: f64 = 0.001;
/// The default number of subjects that each variant needs for a verdict.
pub const SUBJECTS_MIN: u64 = 150;
/// The normal approximation needs this many expected conversions, and non-conversions, in each variant.
pub(crate) const CONVERSIONS_MIN: f64 = 10.0;
/// The total sample size at which sequential intervals are tightest.
const TUNING: f64 = 5_000.0;

/// The values of one metric in one variant.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// The number of subjects.
    pub subjects: u64,
    /// The sum of their values.
    pub sum: f64,
    /// The sum of the squares.
    pub sum_squares: f64,
    /// Whether the metric is a conversion, whose variance is p(1 - p).
    pub is_proportion: bool,
}

impl Sample {
    /// A sample of a conversion metric.
    pub fn proportion(subjects: u64, conversions: u64) -> Self {
        Self {
            subjects,
            sum: conversions as f64,
            sum_squares: conversions as f64,
            is_proportion: true,
        }
    }

    fn n(self) -> f64 {
        self.subjects as f64
    }

    /// The mean, unless there are no subjects.
    pub fn mean(self) -> Option<f64> {
        (self.subjects > 0).then(|| self.sum / self.n())
    }

    /// A sample that has this mean, and this variance of one subject's value.
    pub fn with(subjects: u64, mean: f64, variance: f64) -> Self {
        let n = subjects as f64;
        Self {
            subjects,
            sum: n * mean,
            sum_squares: (n - 1.0) * variance + n * mean * mean,
            is_proportion: false,
        }
    }

    /// Both as one sample, of this one's kind.
    pub fn merged(self, other: Self) -> Self {
        Self {
            subjects: self.subjects + other.subjects,
            sum: self.sum + other.sum,
            sum_squares: self.sum_squares + other.sum_squares,
            ..self
        }
    }

    /// A sample of another size with the same distribution.
    pub fn resized(self, subjects: u64) -> Self {
        let scaled = |sum: f64| sum * subjects as f64 / self.n().max(1.0);
        Self {
            subjects,
            sum: scaled(self.sum),
            sum_squares: scaled(self.sum_squares),
            ..self
        }
    }

    /// The variance of one subject's value.
    pub fn variance(self) -> f64 {
        self.uncertainty() * self.n()
    }

    /// The variance of the mean.
    pub(crate) fn uncertainty(self) -> f64 {
        let deviations = self.sum_squares - self.sum * self.sum / self.n();
        // Equal values leave a rounding error instead of 0.
        if deviations <= 1e-11 * self.sum_squares {
            return 0.0;
        }
        deviations / (self.n() - f64::from(!self.is_proportion)) / self.n()
    }
}

/// An estimated difference between a variant and the control.
#[derive(Clone, Copy, Debug)]
pub struct Difference {
    estimate: f64,
    error: f64,
    distribution: StudentsT,
    subjects: f64,
}

impl Difference {
    /// The difference of the means. `None` if a side has fewer than two subjects, or neither varies.
    pub fn absolute(control: Sample, variant: Sample) -> Option<Self> {
        let (a, b) = (control.uncertainty(), variant.uncertainty());
        let freedom = (a + b).powi(2) / (a * a / (control.n() - 1.0) + b * b / (variant.n() - 1.0));
        Self {
            estimate: variant.mean()? - control.mean()?,
            error: (a + b).sqrt(),
            distribution: StudentsT::new(0.0, 1.0, freedom).ok()?,
            subjects: control.n() + variant.n(),
        }
        .if_defined()
    }

    /// The difference as a fraction of the control's mean. Also `None` if that mean is 0.
    pub fn relative(control: Sample, variant: Sample) -> Option<Self> {
        Self::relative_to(control, variant, [control.mean()?, variant.mean()?])
    }

    /// The same for samples that CUPED has adjusted. `a` and `b` are their means before that.
    pub(crate) fn relative_to(control: Sample, variant: Sample, [a, b]: [f64; 2]) -> Option<Self> {
        let absolute = Self::absolute(control, variant)?;
        let variance =
            variant.uncertainty() / a.powi(2) + control.uncertainty() * b.powi(2) / a.powi(4);
        Self {
            estimate: absolute.estimate / a.abs(),
            error: variance.sqrt(),
            ..absolute
        }
        .if_defined()
    }

    fn if_defined(self) -> Option<Self> {
        (self.estimate.is_finite() && self.error.is_normal()).then_some(self)
    }

    /// The two-sided critical value, by Newton's method. It starts at that of the normal distribution, which is smaller,
    /// and the tail is convex. So no step overshoots, at any number of degrees of freedom.
    fn critical_t(self) -> f64 {
        const STEPS_MAX: usize = 20;
        let mut critical = two_sided_errors(ALPHA);
        for _ in 0..STEPS_MAX {
            let excess = self.distribution.sf(critical) - ALPHA / 2.0;
            let step = excess / self.distribution.pdf(critical);
            critical += step;
            if step < 1e-7 {
                break;
            }
        }
        critical
    }

    /// The intervals and p-values, without a correction for multiple comparisons.
    pub fn summary(self) -> Estimate {
        let around = |errors: f64| {
            [
                self.estimate - errors * self.error,
                self.estimate + errors * self.error,
            ]
        };
        build!(Estimate {
            estimate: self.estimate,
            ci: around(self.critical_t()),
            p: 2.0 * self.distribution.sf((self.estimate / self.error).abs()),
            sequential_ci: around(sequential_errors(self.subjects, TUNING)),
            sequential_p: sequential_p(self.subjects, self.estimate / self.error)
        })
    }
}

/// The sample size times the variance of the mixing distribution. `tuning` is as [`TUNING`].
fn mixture(subjects: f64, tuning: f64) -> f64 {
    let log = -2.0 * ALPHA.ln();
    subjects * (log + log.ln_1p()) / tuning
}

fn sequential_p(subjects: f64, z: f64) -> f64 {
    let k = mixture(subjects, TUNING);
    ((k + 1.0).sqrt() * (-z * z * k / (2.0 * (k + 1.0))).exp()).min(1.0)
}

/// Half the width of a sequential interval, in standard errors.
pub fn sequential_errors(subjects: f64, tuning: f64) -> f64 {
    errors_at(mixture(subjects, tuning), ALPHA)
}

fn errors_at(k: f64, alpha: f64) -> f64 {
    (2.0 * (k + 1.0) / k * ((k + 1.0).sqrt() / alpha).ln()).sqrt()
}

/// Which look at the data a test is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Look {
    /// One of any number.
    Sequential,
    Only,
    /// The last one, after sequential ones.
    Last,
}

fn two_sided_errors(alpha: f64) -> f64 {
    Normal::standard().inverse_cdf(1.0 - alpha / 2.0)
}

/// The units of all variants with which one look finds a difference with a probability of 80%. `shares` are those of
/// the two variants that are compared.
pub(crate) fn fixed_sample(
    variance: f64,
    difference: f64,
    shares: [f64; 2],
    comparisons: usize,
) -> f64 {
    let errors = two_sided_errors(ALPHA / comparisons as f64) + Z_80;
    (errors / difference).powi(2) * variance * (1.0 / shares[0] + 1.0 / shares[1])
}

/// The same for a test with an end. If it may also decide early, its last look is stricter.
pub(crate) fn planned_sample(fixed_sample: f64, may_stop_early: bool) -> f64 {
    /// This much more data gives the last look the power of an only one.
    const SAMPLE_FACTOR: f64 = 1.1;
    match may_stop_early {
        true => SAMPLE_FACTOR * fixed_sample,
        false => fixed_sample,
    }
}

/// The same for a test without an end. `pair_share` is the share of the two variants that are compared.
pub(crate) fn sequential_sample(fixed_sample: f64, pair_share: f64, comparisons: usize) -> f64 {
    let alpha = ALPHA / comparisons as f64;
    let units_per_error = fixed_sample / (two_sided_errors(alpha) + Z_80).powi(2);
    // The boundary changes slowly with the size, so a few rounds settle it.
    let mut units = fixed_sample;
    for _ in 0..10 {
        let errors = errors_at(mixture(units * pair_share, TUNING), alpha);
        units = units_per_error * (errors + Z_80).powi(2);
    }
    units
}

/// The test that decides between a variant and the control.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Test {
    estimate: f64,
    error: f64,
    /// Of both sides.
    pub(crate) subjects: f64,
    alpha: f64,
    look: Look,
    /// A bias that the estimate can have in either direction.
    bias: f64,
}

/// Decides whether a variant's mean is above or below the control's; `Equal` means that the data does not tell.
/// It uses the sequential absolute difference, with a Bonferroni correction for `comparisons`.
///
/// # Errors
/// What is lacking for a decision.
pub fn decide(
    control: Sample,
    variant: Sample,
    comparisons: usize,
    subjects_min: u64,
) -> Result<Ordering, String> {
    Test::new(control, variant, comparisons, subjects_min).map(Test::order)
}

/// Whether the sequential test finds a variant worse than the control, as one of so many tests.
pub fn is_harmed(
    [control, variant]: [Sample; 2],
    kind: MetricKind,
    direction: MetricDirection,
    tests: usize,
    subjects_min: u64,
) -> bool {
    /// The subjects of each group from which a conversion can prove harm.
    const CONVERSION_SUBJECTS_MIN: u64 = 50;
    let worse = match direction {
        MetricDirection::Increase => Ordering::Less,
        MetricDirection::Decrease => Ordering::Greater,
    };
    // A careful minimum must not keep a broken variant live. The test has its own check for few conversions.
    let subjects_min = subjects_min.min(match kind {
        MetricKind::Conversion => CONVERSION_SUBJECTS_MIN,
        _ => SUBJECTS_MIN,
    });
    decide(control, variant, tests, subjects_min) == Ok(worse)
}

/// Whether a sequential test at [`MISMATCH_P`] finds a difference between two means that should be equal.
pub(crate) fn is_mismatch(control: Sample, variant: Sample, comparisons: usize) -> bool {
    /// The fewest units with which an experiment can have a verdict.
    const UNITS_MIN: u64 = 30;
    let alpha = MISMATCH_P / comparisons as f64;
    Test::new(control, variant, comparisons, UNITS_MIN)
        .is_ok_and(|test| Test { alpha, ..test }.order().is_ne())
}

/// Checks that conversions are frequent enough for the normal approximation.
pub(crate) fn check_conversions(control: Sample, variant: Sample) -> Result<(), String> {
    let pooled = control.merged(variant);
    let rarer = pooled.sum.min(pooled.n() - pooled.sum) / pooled.n();
    match rarer * control.n().min(variant.n()) < CONVERSIONS_MIN {
        true => Err(format!(
            "each variant needs about {CONVERSIONS_MIN} subjects that convert and {CONVERSIONS_MIN} that do not"
        )),
        false => Ok(()),
    }
}

impl Test {
    /// See [`decide`].
    pub(crate) fn new(
        control: Sample,
        variant: Sample,
        comparisons: usize,
        subjects_min: u64,
    ) -> Result<Self, String> {
        let fewest = control.subjects.min(variant.subjects);
        if fewest < subjects_min {
            return Err(format!(
                "each variant needs {subjects_min} subjects, and one has {fewest}"
            ));
        }
        let pooled = control.merged(variant);
        if fewest < 2 || !pooled.variance().is_normal() {
            return Err("the values do not vary".into());
        }
        if control.is_proportion {
            check_conversions(control, variant)?;
        }
        // With rare events, a variant that has had few of them underestimates its variance and would look certain.
        // So the difference must also hold with the pooled variance, which exists even if neither group varies.
        let own = control.uncertainty() + variant.uncertainty();
        let shared = pooled.variance() * (1.0 / control.n() + 1.0 / variant.n());
        Ok(Self {
            estimate: variant.sum / variant.n() - control.sum / control.n(),
            error: own.max(shared).sqrt(),
            subjects: pooled.n(),
            alpha: ALPHA / comparisons as f64,
            look: Look::Sequential,
            bias: 0.0,
        })
    }

    /// The same with a possible bias, whose size is itself estimated with this variance.
    pub(crate) fn allowing_for(self, bias: f64, variance: f64) -> Self {
        Self {
            bias: bias.abs(),
            error: (self.error.powi(2) + variance).sqrt(),
            ..self
        }
    }

    pub(crate) fn at(self, look: Look) -> Self {
        Self { look, ..self }
    }

    fn errors(self, subjects: f64) -> f64 {
        match self.look {
            Look::Sequential => errors_at(mixture(subjects, TUNING), self.alpha),
            Look::Only => two_sided_errors(self.alpha),
            Look::Last => two_sided_errors(self.alpha * LAST_ALPHA / ALPHA),
        }
    }

    /// The interval of the difference.
    pub(crate) fn interval(self) -> [f64; 2] {
        let half = self.errors(self.subjects) * self.error + self.bias;
        [self.estimate - half, self.estimate + half]
    }

    /// The interval as a share of the control's mean, whose variance is `uncertainty`. `None` if it has no bounds.
    ///
    /// Fieller's method allows for the error of that mean. It excludes zero when [`Test::interval`] does.
    pub(crate) fn relative_interval(self, mean: f64, uncertainty: f64) -> Option<[f64; 2]> {
        let [low, high] = self.interval();
        let noise = self.errors(self.subjects).powi(2) * uncertainty;
        let a = mean.powi(2) - noise;
        let b = self.estimate * mean.abs() + noise * mean.signum();
        let root = (b * b - a * low * high).sqrt();
        (a > 0.0 && root.is_finite()).then(|| [(b - root) / a, (b + root) / a])
    }

    /// Where the interval lies beside zero.
    pub(crate) fn order(self) -> Ordering {
        match self.interval() {
            [low, _] if low > 0.0 => Ordering::Greater,
            [_, high] if high < 0.0 => Ordering::Less,
            _ => Ordering::Equal,
        }
    }

    /// The difference that one look at so many subjects finds with a probability of 80%.
    pub(crate) fn detectable(self, subjects: f64) -> f64 {
        (self.errors(subjects) + Z_80) * self.error * (self.subjects / subjects).sqrt()
    }
}

/// The p-value of a chi-square test of each variant's subjects against its expected share. `None` without subjects.
pub fn sample_ratio_p(variants: &[(u64, f64)]) -> Option<f64> {
    let total: f64 = variants.iter().map(|(subjects, _)| *subjects as f64).sum();
    let terms = variants
        .iter()
        .map(|(subjects, share)| (*subjects as f64 - total * share).powi(2) / (total * share));
    let statistic = Some(terms.sum::<f64>()).filter(|sum| sum.is_finite())?;
    Some(
        ChiSquared::new(variants.len() as f64 - 1.0)
            .ok()?
            .sf(statistic),
    )
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use statrs::distribution::{Binomial, DiscreteCDF};

    use super::*;

    fn assert_close(difference: Option<Difference>, expected: [f64; 5]) {
        let found = difference.unwrap().summary();
        for (found, expected) in [
            found.estimate,
            found.ci[0],
            found.p,
            found.sequential_ci[1],
            found.sequential_p,
        ]
        .into_iter()
        .zip(expected)
        {
            assert!((found - expected).abs() < 1e-9, "{found} {expected}");
        }
    }

    /// Cookie Cats (Tactile Entertainment) and the NSW study (LaLonde 1986), as gbstats 0.8.0 computes them.
    #[test]
    fn published_experiments_match_gbstats() {
        let (a, b) = (
            Sample::proportion(44_700, 8_502),
            Sample::proportion(45_489, 8_279),
        );
        assert_close(
            Difference::relative(a, b),
            [
                -0.043119034896460164,
                -0.06924492805215379,
                0.0012175794283324493,
                0.0011683648335990143,
                0.06651383650585464,
            ],
        );
        assert_eq!(decide(a, b, 1, SUBJECTS_MIN), Ok(Ordering::Equal));
        assert!(
            (sample_ratio_p(&[(44_700, 0.5), (45_489, 0.5)]).unwrap() - 0.008607987810836262).abs()
                < 1e-9
        );
        let (a, b) = (
            sample(260, 1184248.29276, 13182781867.016876),
            sample(185, 1174591.5531000001, 18846517608.708443),
        );
        assert_close(
            Difference::absolute(a, b),
            [
                1794.342404270271,
                474.0104698178568,
                0.007892977714517357,
                4458.544291033196,
                0.2973354078460868,
            ],
        );
    }

    fn sample(subjects: u64, sum: f64, sum_squares: f64) -> Sample {
        Sample {
            subjects,
            sum,
            sum_squares,
            is_proportion: false,
        }
    }

    #[test]
    fn the_critical_value_holds_at_any_degrees_of_freedom() {
        for (freedom, expected) in [
            (1.0, 12.706_204_736),
            (10.0, 2.228_138_852),
            (1e6, 1.959_966_357),
        ] {
            let difference = Difference {
                estimate: 0.0,
                error: 1.0,
                distribution: StudentsT::new(0.0, 1.0, freedom).unwrap(),
                subjects: freedom,
            };
            let found = difference.critical_t();
            assert!((found - expected).abs() < 1e-6, "{freedom}: {found}");
        }
    }

    #[test]
    fn degenerate_samples_give_no_estimate() {
        for (a, b) in [
            (sample(0, 0.0, 0.0), sample(500, 90.0, 400.0)),
            (sample(1, 3.0, 9.0), sample(500, 90.0, 400.0)),
            (Sample::proportion(1, 1), Sample::proportion(500, 90)),
            (Sample::proportion(500, 0), Sample::proportion(500, 0)),
            (
                sample(300, 300.0 * 0.1, 300.0 * (0.1 * 0.1)),
                sample(700, 700.0 * 0.1, 700.0 * (0.1 * 0.1)),
            ),
        ] {
            assert!(
                Difference::absolute(a, b).is_none() && decide(a, b, 1, SUBJECTS_MIN).is_err(),
                "{a:?}"
            );
        }
        assert!(
            Difference::relative(Sample::proportion(500, 0), Sample::proportion(500, 90)).is_none()
        );
        assert_eq!(sample_ratio_p(&[(0, 0.5), (0, 0.5)]), None);
    }

    /// How many of 2,000 experiments declare a difference at any of 100 looks. An arm is its subjects per look and its rate.
    fn decided(arms: &[(u64, f64)], is_proportion: bool) -> usize {
        let mut random = StdRng::seed_from_u64(32);
        let cumulative: Vec<Vec<f64>> = arms
            .iter()
            .map(|&(n, rate)| {
                (0..n)
                    .map(|k| Binomial::new(rate, n).unwrap().cdf(k))
                    .collect()
            })
            .collect();
        (0..2_000)
            .filter(|_| {
                let mut samples = vec![
                    Sample {
                        is_proportion,
                        ..Sample::default()
                    };
                    arms.len()
                ];
                (0..100).any(|_| {
                    for (sample, cumulative) in samples.iter_mut().zip(&cumulative) {
                        let draw: f64 = random.random();
                        sample.subjects += cumulative.len() as u64;
                        sample.sum += cumulative.partition_point(|p| *p < draw) as f64;
                        sample.sum_squares = sample.sum;
                    }
                    samples[1..].iter().any(|arm| {
                        decide(samples[0], *arm, arms.len() - 1, SUBJECTS_MIN)
                            .is_ok_and(Ordering::is_ne)
                    })
                })
            })
            .count()
    }

    #[test]
    fn repeated_looks_find_real_effects_and_at_most_five_percent_false_ones() {
        let designs: [&[_]; 4] = [
            &[(450, 0.19); 2],
            &[(100, 0.01); 2],
            &[(100, 0.01); 5],
            &[(190, 0.01), (10, 0.01)],
        ];
        for is_proportion in [true, false] {
            let found = designs.map(|arms| decided(arms, is_proportion));
            assert!(
                found.iter().all(|winners| *winners <= 100),
                "{is_proportion}: {found:?}"
            );
        }
        assert!(decided(&[(450, 0.19), (450, 0.21)], true) > 1_900);
    }
}
