//! The results of an experiment for a screen.

use pennon_client::api::{Comparison, ExperimentResults, VariantResult};
use pennon_evaluator::document::Flag;

use super::words::label;

/// The totals and breakdowns with [labels](label) in place of the names of variants.
pub fn labelled(flag: Option<&Flag>, mut results: ExperimentResults) -> ExperimentResults {
    let relabel = |variants: &mut [VariantResult], comparisons: &mut [Comparison]| {
        let names = variants.iter_mut().map(|one| &mut one.variant);
        for name in names.chain(comparisons.iter_mut().map(|one| &mut one.variant)) {
            *name = label(flag, name).into();
        }
    };
    relabel(&mut results.variants, &mut results.comparisons);
    for breakdown in results.breakdowns.iter_mut().flatten() {
        for group in &mut breakdown.groups {
            relabel(&mut group.variants, &mut group.comparisons);
        }
    }
    if let Some(activation) = &mut results.activation {
        relabel(&mut activation.variants, &mut activation.comparisons);
        for rate in &mut activation.rates {
            rate.variant = label(flag, &rate.variant).into();
        }
    }
    results.control = label(flag, &results.control).into();
    results
}
