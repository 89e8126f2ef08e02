//! How many subjects get another variant when a split changes.

use pennon_evaluator::document::Serve;
use pennon_evaluator::ranges::{Ranges, moved};

pub(crate) fn total(ranges: &Ranges<'_>) -> u64 {
    ranges.iter().map(|range| range.1).sum()
}

pub(crate) fn scaled<'a>(ranges: &Ranges<'a>, factor: u64) -> Ranges<'a> {
    ranges
        .iter()
        .map(|(variant, length)| (*variant, length * factor))
        .collect()
}

/// The percentage of subjects whose variant differs between two valid serves.
pub(crate) fn moved_percent(before: &Serve, after: &Serve, flag_salt: &str) -> f64 {
    let [was, is] = [before, after].map(|serve| {
        serve
            .rollout()
            .map(|one| one.bucketing.clone())
            .unwrap_or_default()
    });
    let [old, new] = [before, after].map(Serve::ranges);
    let [a, b] = [&old, &new].map(total);
    if was.hashes_like(&is, flag_salt) && (a == b || !was.has_fixed_total()) {
        return moved(&scaled(&old, b), &scaled(&new, a)) as f64 * 100.0 / (a * b) as f64;
    }
    // The two assignments are independent, so a subject keeps its variant by chance.
    let new = after.percentages();
    let kept = |(variant, share): (&str, f64)| share * new.get(variant).unwrap_or(&0.0) / 100.0;
    100.0 - before.percentages().into_iter().map(kept).sum::<f64>()
}
