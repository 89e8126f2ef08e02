//! Keeps a variant that only changes who activates from looking better or worse.
//!
//! Subjects are randomized when they are exposed, and activate later. So the activated groups are comparable only if
//! the variants activate the same people, and no test can rule out a small difference in that.

use pennon_client::api::{Activation, ActivationRate, ExperimentResults};

use super::Report;
use super::table::Table;
use crate::statistics::{MISMATCH_P, Sample, Test, sample_ratio_p};

pub(super) const CONTRADICTED: &str =
    "among all exposed subjects, the difference does not have the same direction";

pub(super) fn results(report: Report<'_>, activated: &Table<'_>) -> Option<Activation> {
    let exposed = activated.exposed()?;
    let rates = activated.arms.iter().zip(&exposed.arms).map(|(own, all)| {
        let activated = own.result.subjects;
        // ClickHouse sums the two one after the other.
        let exposed = all.result.subjects.max(activated);
        build!(ActivationRate {
            variant: own.result.variant.clone(),
            exposed,
            activated,
            rate: (exposed > 0).then(|| activated as f64 / exposed as f64)
        })
    });
    Some(build!(Activation {
        event: report.config.activation.clone()?,
        rates: rates.collect(),
        variants: exposed.variants(),
        comparisons: exposed.comparisons()
    }))
}

/// Widens a test by what the difference of the activation rates can explain.
///
/// A variant that activates 3% more subjects lowers its mean by 3% if those have no outcomes, and raises it by 3% if
/// they have twice the usual ones. The interval then holds for both cases, and for all between them.
pub(super) fn allowing_for_rates(test: Test, activated: [Sample; 2], exposed: [u64; 2]) -> Test {
    let mut rates = [0.0; 2];
    let mut variance = 0.0;
    for at in 0..2 {
        let count = activated[at].subjects;
        rates[at] = count as f64 / exposed[at].max(count) as f64;
        variance += (1.0 - rates[at]) / count as f64;
    }
    let difference = (rates[1] - rates[0]) / f64::midpoint(rates[0], rates[1]);
    // A test has subjects on both sides.
    let mean = activated[0].merged(activated[1]).mean().unwrap_or_default();
    test.allowing_for(mean * difference, mean.powi(2) * variance)
}

/// The verdict's text, if the sample ratio is wrong only among the activated subjects.
pub(super) fn unequal_rates(results: &ExperimentResults) -> Option<String> {
    let activation = results
        .activation
        .as_ref()
        .filter(|_| results.srm.mismatch)?;
    let exposed = activation.variants.iter();
    let shares =
        Vec::from_iter(exposed.map(|one| (one.units.unwrap_or(one.subjects), one.expected_share)));
    if sample_ratio_p(&shares)? < MISMATCH_P {
        return None;
    }
    let rates = activation.rates.iter().map(|one| {
        let percent = 100.0 * one.rate.unwrap_or_default();
        format!("{} {percent:.1}%", one.variant)
    });
    Some(format!(
        "Do not trust these results: the variants change who has {} ({}). Read the results among all exposed subjects instead.",
        activation.event,
        Vec::from_iter(rates).join(", ")
    ))
}
