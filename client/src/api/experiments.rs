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
        /// The attribute to hash, such as an organization. It is also the unit of analysis. Default: the subject key.
        bucket_by?: String,
        /// Up to three attributes that exposures carry, and that results are broken down by.
        breakdowns?: Vec<String>,
        /// Turns on CUPED: the time before a subject's first exposure whose outcomes reduce the variance.
        cuped_seconds?: u32,
        /// The smallest lift that matters, as a fraction of the control's mean.
        target_effect?: f64,
        /// Clauses, as in a rule or a draft. Only the subjects that match all of them take part.
        when?: Vec<serde_json::Value>,
        /// Whether the variant acts once, as an email does, so that windows stay open after a stop.
        one_time?: bool,
        /// Whether metrics are means per value of `bucket_by`, rather than per subject.
        per_unit?: bool,
        /// When the test ends: a time in RFC 3339, or `auto` for the first whole week with the sample that `target_effect` needs.
        until?: String,
        /// Whether the sequential interval can decide before `until`. Always true with `auto`.
        stop_early?: bool,
        /// How long the results wait for late events after the end or a stop. Default: two days.
        late_seconds?: u32,
        /// The name of an outcome. Only the subjects that have one after their exposure count, from that time on.
        activation?: String,
        /// For the estimate of the size: the control's mean of the first metric. Default: from stored events.
        baseline?: f64,
        /// The standard deviation of a subject's value, which a `baseline` needs unless it is a conversion rate.
        baseline_deviation?: f64,
        /// For the same estimate: the new subjects a day that could take part, at a traffic of 100%. Default: from stored events or counts.
        daily_subjects?: f64,
    }

    /// What a test needs to find its target effect with a probability of 80%.
    struct ExperimentSize {
        /// The estimate and its sources in plain words, or what it lacks.
        text: String,
        /// The matured units of all variants. Absent without a baseline.
        units_needed?: u64,
        /// The days until their windows have closed. Absent without a baseline or daily subjects.
        days?: f64,
        /// Present if the test would end before that.
        ends_too_soon?: bool,
        /// The control's mean that it assumes.
        baseline?: f64,
        /// The new subjects a day that it assumes, at a traffic of 100%.
        daily_subjects?: f64,
    }

    /// Changes a running experiment. Other settings stay.
    #[serde(deny_unknown_fields)]
    struct ExperimentEdit {
        /// The percentage of subjects that take part. Raising it keeps the phase.
        traffic?: f64,
        /// As at the start.
        one_time?: bool,
        /// As at the start.
        per_unit?: bool,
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
        /// Where the sums come from. `final` sums were stored after the experiment stopped or its test ended.
        backend: String [extend("enum" = ["local", "clickhouse", "final"])],
        /// The conclusion from the first metric.
        verdict: Verdict,
        /// Whether events may be missing; `warnings` says why.
        incomplete: bool,
        /// Reasons for caution.
        warnings: Vec<String>,
        /// The code of each warning, in the same order. Absent if there is none.
        warning_codes?: Vec<String>,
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
        /// The attribute that the experiment buckets by, if that is not the subject key. Its values are the units of analysis.
        unit?: String,
        /// Present if the subjects of each unit count as one.
        per_unit?: bool,
        /// Present while no subject reaches the experiment.
        paused?: bool,
        /// The fraction of the phase's time that was paused, if any was.
        paused_share?: f64,
        /// Present if the subjects were selected by the request, so that this is not the experiment's verdict.
        exploratory?: bool,
        /// Until an automatic end is chosen: the latest time of the last look.
        decides_by?: String,
        /// The time of the last look, if the test has an end.
        decides_at?: String,
        /// Present from then on: `interval` is for that look, and not sequential.
        fixed_interval?: bool,
        /// When the results of a stopped or decided experiment become final, in RFC 3339. Absent once they are.
        final_at?: String,
        /// What the first metric can show now, and what the target effect needs.
        plan?: ExperimentPlan,
        /// One per metric, including denominators.
        outcomes?: Vec<OutcomeCounts>,
        /// One per declared attribute.
        breakdowns?: Vec<Breakdown>,
        /// Present if only activated subjects count. All other fields are then about those.
        activation?: Activation,
        /// Oldest first.
        earlier_phases?: Vec<PhaseVerdict>,
        /// With `max_age`: the time since the computation of these results began. Absent before the first results.
        age_seconds?: f64,
        /// Present while the node computes newer results. Without `age_seconds`, this response has no data.
        computing?: ResultsProgress,
    }

    /// Who has activated, and the results among all exposed subjects.
    struct Activation {
        /// The name of the outcome that activates a subject.
        event: String,
        /// The control first.
        rates: Vec<ActivationRate>,
        /// All exposed subjects, each from its first exposure on.
        variants: Vec<VariantResult>,
        /// Their comparisons. A variant is better or worse only if its difference here has the same sign.
        comparisons: Vec<Comparison>,
    }

    /// The share of a variant's exposed subjects that have activated.
    struct ActivationRate {
        /// The variant.
        variant: String,
        /// All its subjects.
        exposed: u64,
        /// Those with the activation event.
        activated: u64,
        /// Null without subjects.
        rate: Option<f64>,
    }

    /// The conclusion of one phase.
    struct PhaseVerdict {
        /// The phase, from 1.
        phase: u32,
        /// Its verdict.
        verdict: Verdict,
    }

    /// A computation of results that has not finished.
    struct ResultsProgress {
        /// How long it has been running.
        seconds: u64,
        /// How long the previous one took.
        expected_seconds?: u64,
    }

    /// Effects are fractions of the control's mean, and are found with a probability of 80%.
    struct ExperimentPlan {
        /// The smallest effect that the matured units can show.
        detectable_effect: f64,
        /// The smallest effect that matters.
        target_effect?: f64,
        /// The matured units of all variants that the target effect needs.
        units_needed?: u64,
        /// The days until there are that many, at the rate of the last week. Absent if none are arriving.
        days_left?: f64,
        /// When the last look of a test with an end is expected, in RFC 3339.
        due_at?: String,
        /// The smallest effect that this look can show, at the rate of the last week.
        detectable_at_end?: f64,
    }

    /// What became of the outcomes that a metric reads.
    struct OutcomeCounts {
        /// The metric.
        metric: String,
        /// Within a subject's window.
        used: u64,
        /// Before it, or before the phase.
        too_early: u64,
        /// After the window or the phase.
        too_late: u64,
        /// Of subjects that are excluded.
        excluded: u64,
        /// Of no subject of the phase, or of one that has not activated.
        unmatched: u64,
        /// With a filter: within a window, but with attributes that it rejects.
        filtered_out?: u64,
        /// With a filter: within a window, but without an attribute that it reads.
        without_attribute?: u64,
        /// The watermark of its outcomes, if they have one. Only the windows that closed by then count.
        complete_until?: String,
    }

    /// The results by the value that an attribute had at the first exposure.
    struct Breakdown {
        /// The attribute.
        attribute: String,
        /// The 20 most frequent values.
        groups: Vec<BreakdownGroup>,
        /// The subjects with other values.
        omitted_subjects: u64,
    }

    /// The results of the subjects with one value.
    struct BreakdownGroup {
        /// Null for exposures without the attribute.
        value: Option<String>,
        /// The control first.
        variants: Vec<VariantResult>,
        /// Its own test of the sample ratio. With a mismatch, its variants are not compared.
        srm?: SampleRatio,
        /// Also corrected for the number of groups in all breakdowns.
        comparisons: Vec<Comparison>,
    }

    /// What an experiment shows so far. It stays valid however often it is read.
    struct Verdict {
        /// `text` for a screen, if that differs: a boolean's variants read true and false.
        screen_text?: String,
        /// The conclusion.
        outcome: String [extend("enum" = ["winner", "inconclusive", "not_enough_data", "invalid"])],
        /// The best variant, which may be the control.
        winner?: String,
        /// The conclusion in plain words.
        text: String,
        /// Without a winner: the data rules out a larger effect, as a fraction of the control's mean, for every variant.
        no_effect_above?: f64,
        /// Present if the phase is over, and late events can still change the verdict.
        provisional?: bool,
    }

    /// The subjects of one variant.
    struct VariantResult {
        /// The variant.
        variant: String,
        /// The exact number of distinct subjects.
        subjects: u64,
        /// The number of distinct units, if the experiment buckets by an attribute.
        units?: u64,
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
        /// Of all subjects so far; for a ratio, that of its numerator. Null without subjects.
        mean: Option<f64>,
        /// The denominator of a ratio metric.
        denominator?: String,
        /// The units that comparisons use: those with a subject whose window has closed.
        matured?: u64,
        /// The mean, or the ratio, over the subjects whose window has closed. Not adjusted by CUPED.
        matured_mean?: f64,
        /// The mean, or the ratio, including the subjects whose window is open. Not in `daily` or `breakdowns`.
        mean_so_far?: f64,
        /// Present if the metric was added after the fact. It has no part in the verdict, `daily` or `breakdowns`.
        exploratory?: bool,
    }

    /// A chi-square test of the subjects per variant against the weights.
    struct SampleRatio {
        /// Null without subjects.
        p: Option<f64>,
        /// Whether p is below 0.001. For a group of a breakdown, that is divided by the number of groups.
        mismatch: bool,
    }

    /// A variant against the control, over the matured subjects.
    struct Comparison {
        /// The metric.
        metric: String,
        /// The variant.
        variant: String,
        /// From the sequential absolute difference, corrected for the number of variants. Metrics after the first are also corrected for their number.
        outcome: String [extend("enum" = ["better", "worse", "inconclusive", "not_enough_data"])],
        /// What is lacking, if there is not enough data or all exposed subjects contradict the activated ones.
        detail?: String,
        /// The difference as a fraction of the control's mean. Null if it is undefined.
        relative: Option<Estimate>,
        /// The difference of the means. Null if its variance is undefined or zero.
        absolute: Option<Estimate>,
        /// The interval of the difference that decides `outcome`: it excludes zero exactly if that is `better` or `worse`, unless `detail` says why not.
        interval?: [f64; 2],
        /// The same as a fraction of the control's mean.
        relative_interval?: [f64; 2],
        /// The fraction of the variance that CUPED removes.
        variance_reduction?: f64,
        /// Present if the variant is worse among all subjects so far. That is no verdict: it may only be slower.
        worse_so_far?: bool,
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

impl Comparison {
    /// The estimated lift. If neither group varies, only the interval has it.
    #[doc(hidden)]
    pub fn lift(&self) -> Option<f64> {
        let midpoint = self
            .relative_interval
            .map(|[low, high]| f64::midpoint(low, high));
        self.relative
            .as_ref()
            .map(|lift| lift.estimate)
            .or(midpoint)
    }
}

impl ExperimentResults {
    /// Adds a warning and its code.
    #[doc(hidden)]
    pub fn warn(&mut self, warning: pennon_evaluator::lint::Warning) {
        self.warnings.push(warning.message);
        self.warning_codes
            .get_or_insert_default()
            .push(warning.code);
    }
}
