//! Starting and ending experiments, and their results.

api_types! {
    /// Adds an experiment to a flag's policy, or gives metrics to one that the policy already has.
    #[serde(deny_unknown_fields)]
    struct ExperimentStart {
        /// The flag.
        flag: String,
        /// The variant that the others are compared with.
        control: String,
        /// Metric keys. The first one decides the verdict.
        metrics: Vec<String>,
        /// Default: an even split of all variants.
        weights?: Vec<Weight>,
        /// The percentage of subjects that take part. Default: 100.
        traffic?: f64,
        /// Experiments in one layer never share a subject.
        layer?: String,
        /// A segment to keep out.
        holdout?: String,
        /// The bucketing salt. Default: one that is derived from the experiment's key.
        salt?: String,
        /// The number of subjects that each variant needs for a verdict. Default: 150.
        min_subjects?: u64,
        /// The hypothesis.
        description?: String,
    }

    /// The relative weight of a variant.
    struct Weight {
        /// The variant.
        variant: String,
        /// Its weight.
        weight: u32 [range(max = pennon_evaluator::WEIGHT_SUM_MAX)],
    }

    /// Ends an experiment and serves one variant to its audience.
    #[serde(deny_unknown_fields)]
    struct ExperimentShip {
        /// The variant.
        variant: String,
    }

    /// The results of one phase of an experiment.
    struct ExperimentResults {
        /// The experiment.
        experiment: String,
        /// Its description.
        description?: String,
        /// The flag.
        flag: String,
        /// The control variant.
        control: String,
        /// `ended` means that the rule was removed without stopping the experiment.
        state: String [extend("enum" = ["running", "ended", "stopped", "shipped"])],
        /// The phase, from 1.
        phase: u32,
        /// Where the sums come from. `final` sums were stored when the experiment stopped.
        backend: String [extend("enum" = ["local", "clickhouse", "final"])],
        /// The conclusion from the first metric.
        verdict: Verdict,
        /// Whether events may be missing; `warnings` says why.
        incomplete: bool,
        /// Reasons for caution.
        warnings: Vec<String>,
        /// The control first.
        variants: Vec<VariantResult>,
        /// Subjects that are excluded because they saw several variants.
        multiple_variants: u64,
        /// The test for a sample ratio mismatch.
        srm: SampleRatio,
        /// One per metric and variant other than the control.
        comparisons: Vec<Comparison>,
        /// Cumulative results by day of first exposure.
        daily: Vec<DailyResult>,
    }

    /// What an experiment shows so far. It stays valid however often it is read.
    struct Verdict {
        /// The conclusion.
        outcome: String [extend("enum" = ["winner", "inconclusive", "not_enough_data", "invalid"])],
        /// The best variant, which may be the control.
        winner?: String,
        /// The conclusion in plain words.
        text: String,
    }

    /// The subjects of one variant.
    struct VariantResult {
        /// The variant.
        variant: String,
        /// The exact number of distinct subjects.
        subjects: u64,
        /// The share that the weights assign.
        expected_share: f64,
        /// One per metric.
        metrics: Vec<MetricResult>,
    }

    /// One metric in one variant.
    struct MetricResult {
        /// The metric.
        metric: String,
        /// How it combines the events of a subject.
        kind: String,
        /// The sum of the subjects' values.
        sum: f64,
        /// The sum of their squares.
        sum_squares: f64,
        /// Null without subjects.
        mean: Option<f64>,
    }

    /// A chi-square test of the subjects per variant against the weights.
    struct SampleRatio {
        /// Null without subjects.
        p: Option<f64>,
        /// Whether p is below 0.001.
        mismatch: bool,
    }

    /// A variant against the control.
    struct Comparison {
        /// The metric.
        metric: String,
        /// The variant.
        variant: String,
        /// From the sequential absolute difference, corrected for the number of variants.
        outcome: String [extend("enum" = ["better", "worse", "inconclusive", "not_enough_data"])],
        /// What is lacking, if there is not enough data.
        detail?: String,
        /// The difference as a fraction of the control's mean. Null if it is undefined.
        relative: Option<Estimate>,
        /// The difference of the means. Null if its variance is undefined or zero.
        absolute: Option<Estimate>,
    }

    /// An estimate with two-sided 95% intervals, not corrected for multiple comparisons.
    struct Estimate {
        /// The estimate.
        estimate: f64,
        /// Valid for one look at a sample size that was fixed in advance.
        ci: [f64; 2],
        /// From Welch's t-test.
        p: f64,
        /// Valid at any number of looks.
        sequential_ci: [f64; 2],
        /// Valid at any number of looks.
        sequential_p: f64,
    }

    /// The results for the subjects first exposed up to a day, with all their outcomes so far.
    struct DailyResult {
        /// The day in UTC, as YYYY-MM-DD.
        date: String,
        /// The control first.
        variants: Vec<VariantResult>,
        /// One per metric and variant other than the control.
        comparisons: Vec<Comparison>,
    }
}
