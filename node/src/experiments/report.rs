//! Turns the sums of a phase into results and a verdict. Pure.

use std::cmp::Ordering;

use jiff::Timestamp;
use pennon_client::api::{
    Comparison, DailyResult, ExperimentResults, MetricResult, SampleRatio, VariantResult, Verdict,
};
use pennon_raft_store::values::{
    CohortSums, ExperimentConfig, ExperimentPhase, MetricDirection, MetricKind, PhaseSums,
};
use serde_json::json;

use super::statistics::{Difference, MISMATCH_P, SUBJECTS_MIN, Sample, decide, sample_ratio_p};

/// Running totals, with the control first.
struct Totals<'a> {
    config: &'a ExperimentConfig,
    phase: &'a ExperimentPhase,
    sums: &'a PhaseSums,
    variants: Vec<VariantResult>,
}

impl<'a> Totals<'a> {
    fn new(config: &'a ExperimentConfig, phase: &'a ExperimentPhase, sums: &'a PhaseSums) -> Self {
        let total: u64 = phase.weights.iter().sum();
        let metrics = sums
            .metrics
            .iter()
            .zip(&sums.definitions)
            .map(|(key, metric)| {
                build!(MetricResult {
                    metric: key.clone(),
                    kind: json!(metric.kind).as_str().unwrap_or_default().into()
                })
            });
        let others = phase
            .variants
            .iter()
            .filter(|name| **name != config.control);
        let variants = [&config.control].into_iter().chain(others).map(|name| {
            let weight = phase
                .variants
                .iter()
                .position(|one| one == name)
                .map_or(0, |at| phase.weights[at]);
            build!(VariantResult {
                variant: name.clone(),
                expected_share: weight as f64 / total.max(1) as f64,
                metrics: metrics.clone().collect()
            })
        });
        Self {
            config,
            phase,
            sums,
            variants: variants.collect(),
        }
    }

    fn add(&mut self, cohort: &CohortSums) {
        let name = self.phase.variants.get(cohort.variant);
        for total in self
            .variants
            .iter_mut()
            .filter(|one| Some(&one.variant) == name)
        {
            total.subjects += cohort.subjects;
            for (metric, [sum, squares]) in total.metrics.iter_mut().zip(&cohort.sums) {
                metric.sum += sum;
                metric.sum_squares += squares;
                metric.mean = Some(metric.sum / total.subjects as f64);
            }
        }
    }

    fn comparisons(&self) -> Vec<Comparison> {
        let (control, others) = (&self.variants[0], &self.variants[1..]);
        let mut all = Vec::new();
        for (at, metric) in self.sums.definitions.iter().enumerate() {
            for variant in others {
                let [a, b] = [control, variant].map(|one| Sample {
                    subjects: one.subjects,
                    sum: one.metrics[at].sum,
                    sum_squares: one.metrics[at].sum_squares,
                    is_proportion: metric.kind == MetricKind::Conversion,
                });
                let decided = decide(
                    a,
                    b,
                    others.len(),
                    self.config.min_subjects.unwrap_or(SUBJECTS_MIN),
                );
                let outcome = match decided {
                    Err(_) => "not_enough_data",
                    Ok(Ordering::Equal) => "inconclusive",
                    Ok(order)
                        if order.is_gt() == (metric.direction == MetricDirection::Increase) =>
                    {
                        "better"
                    }
                    Ok(_) => "worse",
                };
                all.push(build!(Comparison {
                    metric: self.sums.metrics[at].clone(),
                    variant: variant.variant.clone(),
                    outcome: outcome.into(),
                    detail: decided.err(),
                    relative: Difference::relative(a, b).map(Difference::summary),
                    absolute: Difference::absolute(a, b).map(Difference::summary)
                }));
            }
        }
        all
    }
}

/// The results of a phase. The caller fills in the experiment's key and the backend.
pub(crate) fn results(
    config: &ExperimentConfig,
    phase: &ExperimentPhase,
    sums: &PhaseSums,
) -> ExperimentResults {
    let mut totals = Totals::new(config, phase, sums);
    let daily = sums
        .cohorts
        .chunk_by(|a, b| a.day == b.day)
        .map(|cohorts| {
            cohorts.iter().for_each(|cohort| totals.add(cohort));
            let day =
                Timestamp::from_second(i64::from(cohorts[0].day) * 86_400).unwrap_or_default();
            build!(DailyResult {
                date: day.strftime("%F").to_string(),
                variants: totals.variants.clone(),
                comparisons: totals.comparisons()
            })
        })
        .collect();
    let shares: Vec<_> = totals
        .variants
        .iter()
        .map(|one| (one.subjects, one.expected_share))
        .collect();
    let p = sample_ratio_p(&shares);
    let mut results = build!(ExperimentResults {
        description: config.description.clone(),
        flag: config.flag.clone(),
        control: config.control.clone(),
        state: config.state().into(),
        phase: phase.number,
        incomplete: !sums.incomplete.is_empty(),
        warnings: warnings(sums),
        multiple_variants: sums.multiple_variants,
        srm: build!(SampleRatio {
            p,
            mismatch: p.is_some_and(|p| p < MISMATCH_P)
        }),
        comparisons: totals.comparisons(),
        variants: totals.variants,
        daily
    });
    results.verdict = verdict(&results);
    if results.incomplete {
        results.verdict.text += " The data is incomplete.";
    }
    results
}

fn warnings(sums: &PhaseSums) -> Vec<String> {
    let PhaseSums {
        multiple_variants,
        unknown_variant,
        ..
    } = *sums;
    let mut warnings = sums.incomplete.clone();
    if multiple_variants > sums.cohorts.iter().map(|one| one.subjects).sum::<u64>() / 99 {
        warnings.push(
            "more than 1% of the subjects saw several variants; check that subject keys are stable"
                .into(),
        );
    }
    if unknown_variant > 0 {
        warnings.push(format!(
            "subjects excluded because their variant is not in the experiment: {unknown_variant}"
        ));
    }
    warnings
}

fn verdict(results: &ExperimentResults) -> Verdict {
    let verdict = |outcome: &str, winner: Option<&String>, text: String| {
        build!(Verdict {
            outcome: outcome.into(),
            winner: winner.cloned(),
            text
        })
    };
    let Some(Comparison { metric, detail, .. }) = results.comparisons.first() else {
        return verdict(
            "not_enough_data",
            None,
            "Not enough data: only the control is served.".into(),
        );
    };
    let control = &results.control;
    let (primary, secondary) = results.comparisons.split_at(results.variants.len() - 1);
    let all = |outcome| primary.iter().all(|one| one.outcome == outcome);
    if let Some(detail) = detail.as_ref().filter(|_| all("not_enough_data")) {
        return verdict(
            "not_enough_data",
            None,
            format!("Not enough data for {metric}: {detail}."),
        );
    }
    if results.srm.mismatch {
        return verdict(
            "invalid",
            None,
            "Do not trust these results: the subjects per variant do not match the weights \
             (sample ratio mismatch)."
                .into(),
        );
    }
    if all("worse") {
        return verdict(
            "winner",
            Some(control),
            format!("Keep {control}: every other variant is worse on {metric}."),
        );
    }
    let gain = |one: &Comparison| {
        one.absolute
            .as_ref()
            .map_or(0.0, |difference| difference.estimate.abs())
    };
    let better = primary.iter().filter(|one| one.outcome == "better");
    let Some(Comparison {
        variant, relative, ..
    }) = better.max_by(|a, b| gain(a).total_cmp(&gain(b)))
    else {
        return verdict(
            "inconclusive",
            None,
            format!("No winner: the data does not show which variant is best on {metric}."),
        );
    };
    let lift = relative.as_ref().map_or(String::new(), |lift| {
        format!(" ({:+.2}%)", 100.0 * lift.estimate)
    });
    let harmed = secondary
        .iter()
        .filter(|one| one.variant == *variant && one.outcome == "worse");
    let caveat = match harmed
        .map(|one| one.metric.as_str())
        .collect::<Vec<_>>()
        .join(", ")
        .as_str()
    {
        "" => String::new(),
        harmed => format!(", but worse on {harmed}"),
    };
    verdict(
        "winner",
        Some(variant),
        format!("Variant {variant} is better than {control} on {metric}{lift}{caveat}."),
    )
}
