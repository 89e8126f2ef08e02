//! Reasons to be cautious about results.

use std::collections::BTreeSet;

use pennon_client::api::{Breakdown, ExperimentResults};
use pennon_editing::time::in_words;
use pennon_evaluator::Code;
use pennon_evaluator::lint::Warning;
use pennon_raft_store::values::{FindingKind, MetricKind, OutcomeSums};

use super::Report;
use crate::sums::has_many_unmatched;

pub(super) fn warnings(report: Report<'_>, results: &ExperimentResults) -> Vec<Warning> {
    let (sums, subjects) = (report.sums(), report.subjects());
    let incomplete = sums.incomplete.iter().cloned();
    let mut warnings = Vec::from_iter(incomplete.map(|why| Code::IncompleteEvents.warning(why)));
    if sums.multiple_variants > subjects / 99 {
        let text =
            "more than 1% of the subjects saw several variants; check that subject keys are stable";
        warnings.push(Code::MultipleVariants.warning(text.into()));
    }
    if sums.unknown_variant > 0 {
        warnings.push(Code::UnknownVariant.warning(format!(
            "subjects excluded because their variant is not in the experiment: {}",
            sums.unknown_variant
        )));
    }
    if sums.outdated_exposures > subjects / 100 {
        warnings.push(Code::OutdatedExposures.warning(format!(
            "{} exposures are ignored, because they name a version from before this phase; \
             check for stale clients, or omit `version` when you post exposures",
            sums.outdated_exposures
        )));
    }
    if sums.without_unit > 0 && report.flaw().is_none() {
        warnings.push(Code::MissingUnit.warning(format!(
            "subjects that count as their own unit, because their exposures name none: {}",
            sums.without_unit
        )));
    }
    if report.is_exploratory {
        let text =
            "these subjects were selected after the fact, so this is not the experiment's verdict";
        warnings.push(Code::Exploratory.warning(text.into()));
    }
    warnings.extend(about_pauses(report));
    for column in 0..sums.metrics.len() {
        warnings.extend(
            report
                .counted_zeros(column)
                .map(|why| Code::CountsZeros.warning(why)),
        );
        warnings.extend(
            report
                .unequal_units(column)
                .map(|why| Code::UnequalUnits.warning(why)),
        );
    }
    for (key, metric) in sums.metrics.iter().zip(&sums.definitions) {
        let values = report.summed.values.get(key).copied().unwrap_or_default();
        if metric.kind == MetricKind::Sum && values.ones >= 10 && values.zeros + values.others == 0
        {
            let text = format!(
                "{key} only counts events: each has the value 1, as one that is recorded without an amount does"
            );
            warnings.push(Code::Note.warning(text));
        }
    }
    warnings.extend(about_outcomes(report));
    warnings.extend(about_cuped(report, results));
    for breakdown in results.breakdowns.iter().flatten() {
        if breakdown.groups.iter().all(|group| group.value.is_none()) {
            warnings.push(Code::MissingAttribute.warning(format!(
                "no exposure has the attribute {}; subjects must have it, \
                 and custom clients must send it",
                breakdown.attribute
            )));
        }
        // The headline already tells of a mismatch in the total.
        if !results.srm.mismatch {
            warnings.extend(about_slices(breakdown));
        }
    }
    warnings
}

fn about_slices(breakdown: &Breakdown) -> Option<Warning> {
    let groups = breakdown.groups.iter();
    let mismatched = groups.filter(|group| group.srm.as_ref().is_some_and(|srm| srm.mismatch));
    let values = Vec::from_iter(mismatched.map(|group| group.value.as_deref().unwrap_or("(none)")));
    if values.is_empty() {
        return None;
    }
    Some(Code::SliceMismatch.warning(format!(
        "where {} is {}, the subjects per variant do not match the weights, \
         so they are not compared; \
         check whether a variant loses exposures there, \
         which can also distort the total",
        breakdown.attribute,
        values.join(" or ")
    )))
}

/// Whether so many outcomes match no subject that the keys are probably wrong.
fn has_suspect_keys(report: Report<'_>, key: &str, counts: &OutcomeSums) -> bool {
    /// Even a rare outcome is to be expected of so many subjects.
    const SUBJECTS_MIN: u64 = 1_000;
    if report.is_exploratory || !has_many_unmatched(counts) {
        return false;
    }
    let has_no_match = counts.in_window() == 0;
    // Most outcomes are then of people outside the test, so only a complete lack of matches is suspect.
    if report.has_partial_audience || report.config.activation.is_some() {
        let is_delayed = report
            .definition(key)
            .is_some_and(|one| one.delay_seconds.is_some());
        return has_no_match && !is_delayed && report.subjects() >= SUBJECTS_MIN;
    }
    // The subjects of an earlier phase have outcomes too.
    report.phase.number <= 1 || has_no_match
}

fn about_filter(report: Report<'_>, key: &str, counts: &OutcomeSums) -> Option<Warning> {
    let filter = &report.definition(key)?.filter;
    if counts.without_attribute < 10 || 5 * counts.without_attribute <= counts.in_window() {
        return None;
    }
    let names = BTreeSet::from_iter(filter.iter().map(|one| one.attribute.as_str()));
    Some(Code::MissingAttribute.warning(format!(
        "{} of {} outcomes of {key} do not count, because they lack the attribute {}; \
         send it with each outcome, and note that it is stored only since a metric names it",
        counts.without_attribute,
        counts.in_window(),
        Vec::from_iter(names).join(" or ")
    )))
}

fn about_pauses(report: Report<'_>) -> Option<Warning> {
    // One that began before the first subject, and has ended before it, affects nobody.
    let first_ms = report.sums().first_ms.unwrap_or(u64::MAX);
    let pauses = Vec::from_iter(
        report
            .pauses
            .iter()
            .filter(|pause| pause.until_ms.is_none_or(|ms| ms > first_ms)),
    );
    let (last, earlier) = pauses.split_last()?;
    let (since, cause) = (in_words(last.since_ms), &last.cause);
    let when = match last.until_ms {
        None => format!("paused since {since}, because {cause}"),
        Some(until_ms) => format!("paused from {since} to {} ({cause})", in_words(until_ms)),
    };
    let more = match earlier.len() {
        0 => String::new(),
        1 => ", and once before".into(),
        times => format!(", and {times} times before"),
    };
    let percent = 100.0 * report.paused_share().unwrap_or(0.0);
    Some(Code::Paused.warning(format!(
        "{when}{more}; pauses took {percent:.1}% of the time, and can make an effect look smaller"
    )))
}

fn about_outcomes(report: Report<'_>) -> Vec<Warning> {
    let quoted = |keys: &[String]| {
        Vec::from_iter(keys.iter().map(|key| format!("{:?}", format!("{key:.64}")))).join(", ")
    };
    let arrivals = report.summed.arrivals.clone();
    let mut warnings = Vec::from_iter(
        report
            .overdue()
            .map(|awaited| Code::AwaitingOutcomes.warning(awaited.explain())),
    );
    warnings.extend(
        arrivals
            .stalled
            .into_iter()
            .map(|why| Code::StalledOutcomes.warning(why)),
    );
    for (metric, counts) in &report.sums().outcomes {
        warnings.extend(about_filter(report, metric, counts));
        if has_suspect_keys(report, metric, counts) {
            let keys = match report.summed.unmatched_keys.get(metric) {
                Some(keys) if !report.summed.exposed_keys.is_empty() => format!(
                    ": outcomes have {}, and exposures have {}",
                    quoted(keys),
                    quoted(&report.summed.exposed_keys)
                ),
                _ => String::new(),
            };
            let unit = match &report.design.unit {
                Some(unit) if report.config.per_unit => {
                    format!(", or give outcomes the attribute {unit}")
                }
                _ => String::new(),
            };
            warnings.push(Code::UnmatchedOutcomes.warning(format!(
                "{} outcomes of {metric} match no subject, and {} are used; \
                 unless they are of users who never see this experiment, \
                 check the subject keys{unit}{keys}",
                counts.unmatched, counts.used
            )));
        }
        if counts.just_early >= 10 && counts.just_early > counts.in_window() / 5 {
            warnings.push(Code::EarlyOutcomes.warning(format!(
                "{} outcomes of {metric} are ignored, \
                 because they are dated just before their exposure; \
                 if the variant can have caused them, check the clocks",
                counts.just_early
            )));
        }
    }
    // A slow clock is the more specific cause.
    if !warnings
        .iter()
        .any(|one| one.code == Code::EarlyOutcomes.as_str())
    {
        warnings.extend(
            arrivals
                .misdated
                .into_iter()
                .map(|why| Code::EarlyOutcomes.warning(why)),
        );
    }
    warnings
}

fn about_cuped(report: Report<'_>, results: &ExperimentResults) -> Option<Warning> {
    report.config.cuped_seconds?;
    let findings = report.sums().findings.iter();
    let unbalanced = findings.filter(|one| one.kind == FindingKind::UnbalancedCovariate);
    let unbalanced = Vec::from_iter(unbalanced.map(|one| one.metric.as_str())).join(", ");
    if !unbalanced.is_empty() {
        return Some(Code::WeakCuped.warning(format!(
            "CUPED is dropped for {unbalanced}, because the variants differ before the experiment; \
             check for an earlier test with the same salt, and the times of the outcomes"
        )));
    }
    if report.summed.lacks_history {
        return Some(Code::WeakCuped.warning(
            "CUPED is weaker, because outcomes from before the exposures were evicted".into(),
        ));
    }
    let comparisons = results.comparisons.iter();
    let unadjusted =
        comparisons.filter(|one| one.interval.is_some() && one.variance_reduction.is_none());
    let mut metrics = Vec::from_iter(unadjusted.map(|one| one.metric.as_str()));
    metrics.dedup();
    (!metrics.is_empty()).then(|| {
        Code::WeakCuped.warning(format!(
            "CUPED does not apply to {}: no outcomes vary in the look-back, which \
             ends a day before the first exposure",
            metrics.join(", ")
        ))
    })
}
