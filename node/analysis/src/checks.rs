//! Finds what makes the sums of a metric misleading. Pure.

use pennon_raft_store::values::{FindingKind, PhaseSums};

use crate::moments::{self, Moments, Pair};
use crate::query::Query;
use crate::statistics::{Sample, is_mismatch};
use crate::sums::Summed;

/// Adds the findings and the watermarks to the sums of a backend.
pub fn run(summed: &mut Summed, query: &Query) {
    summed.awaited = query.awaited();
    for measure in query.measures() {
        let complete_ms = query.watermarks.get(measure.event);
        summed
            .complete_ms
            .extend(complete_ms.map(|ms| (measure.key.to_owned(), *ms)));
        let counts = summed.values.get(measure.key).copied().unwrap_or_default();
        if measure.metric.may_miscount_zeros()
            && counts.others == 0
            && counts.zeros * 99 > counts.ones
        {
            summed
                .sums
                .add_finding(measure.key, FindingKind::CountsZeros);
        }
    }
    for (at, column) in query.columns().iter().enumerate() {
        let differs = |samples| any_pair_differs(&summed.sums, query, at, samples);
        // At 0.05, the experiments that are left would have more false winners.
        let is_unbalanced = query.cuped_ms.is_some() && differs(|pair| pair.covariates());
        let is_per_subject = query.design.unit.is_some() && column.denominator.is_none();
        let has_unequal_units = is_per_subject && differs(|pair| Some(pair.subjects_per_unit()));
        if is_unbalanced {
            summed
                .sums
                .add_finding(column.value.key, FindingKind::UnbalancedCovariate);
        }
        if has_unequal_units {
            summed
                .sums
                .add_finding(column.value.key, FindingKind::UnequalUnits);
        }
    }
}

/// Whether any variant differs from the control in something that randomization should balance.
fn any_pair_differs(
    sums: &PhaseSums,
    query: &Query,
    column: usize,
    samples: fn(&Pair<'_>) -> Option<[Sample; 2]>,
) -> bool {
    let arms: Vec<Moments> = (0..query.variants.len())
        .map(|at| moments::of_variant(sums, Some(at), column))
        .collect();
    let control = query
        .variants
        .iter()
        .position(|name| *name == query.control)
        .unwrap_or(0);
    (0..arms.len()).filter(|at| *at != control).any(|at| {
        let pair = Pair::new([&arms[control], &arms[at]], sums.definitions[column].kind);
        samples(&pair)
            .is_some_and(|[control, variant]| is_mismatch(control, variant, arms.len() - 1))
    })
}
