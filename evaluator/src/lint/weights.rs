//! Finds weight changes that move more subjects than the new percentages require.

use super::{Warnings, rollout_pointer};
use crate::document::{Policy, Rollout};
use crate::operators::ranges::{Ranges, gcd, moved, rebalanced, rebalanced_in_proportion};
use crate::{Code, FlagConfig, WEIGHT_SUM_MAX};

pub(super) fn check(config: &FlagConfig, before: &Policy, after: &Policy, warnings: &mut Warnings) {
    for (rule, new) in after.rollouts() {
        let is_same_rule = |old: Option<usize>| match old.zip(rule) {
            None => old == rule,
            Some((old, new)) => {
                let (old, new) = (&before.rules[old], &after.rules[new]);
                old.id == new.id && (old.id.is_some() || old.when == new.when)
            }
        };
        let candidates = before.rollouts().filter(|(old, _)| is_same_rule(*old));
        let Some((_, old)) = candidates.min_by_key(|(at, old)| (*old != new, *at != rule)) else {
            continue;
        };
        // A new salt or attribute is a deliberate reshuffle.
        if old.bucketing.hashes_like(&new.bucketing, &config.salt)
            && let Some(message) = compare(old, new)
        {
            warnings.add(
                Code::NeedlessReassignment,
                rollout_pointer(rule) + "/weights",
                message,
            );
        }
    }
}

fn compare(old: &Rollout, new: &Rollout) -> Option<String> {
    let (old_total, new_total) = (total(old)?, total(new)?);
    if old_total != new_total && new.bucketing.has_fixed_total() {
        return Some(format!(
            "this algorithm reassigns all subjects when the sum of the weights changes; \
             keep it at {old_total}"
        ));
    }
    let mut common = old_total / gcd(old_total, new_total) * new_total;
    let is_experiment = new.experiment.is_some();
    if is_experiment && common < 100 && !new.bucketing.has_fixed_total() {
        // A range must be long enough to be divided.
        common *= 100;
    }
    let (old, new) = (
        scaled(old, common / old_total),
        scaled(new, common / new_total),
    );
    let best = match is_experiment {
        true => rebalanced_in_proportion(&old, &new, None),
        false => rebalanced(&old, &new, None),
    };
    let (actual, least) = (moved(&old, &new), moved(&old, &best));
    let percent = |buckets: u64| (buckets as f64 * 1e4 / common as f64).round() / 100.0;
    let (actual, needless) = (percent(actual), percent(actual - least));
    if needless == 0.0 {
        return None;
    }
    let fix = match common <= u64::from(WEIGHT_SUM_MAX) {
        true => {
            let ranges: Vec<_> = best
                .iter()
                .map(|(variant, length)| format!("{variant}={length}"))
                .collect();
            format!("list the weights as {}", ranges.join(" "))
        }
        false => "keep the sum of the weights and list a growing variant more than once".to_owned(),
    };
    Some(format!(
        "{actual}% of subjects change variant, {needless}% needlessly; to move the fewest, {fix}"
    ))
}

/// `None` for weights that the compiler refuses.
fn total(rollout: &Rollout) -> Option<u64> {
    let total = rollout
        .weights
        .iter()
        .map(|share| u64::from(share.weight))
        .sum();
    (1..=u64::from(WEIGHT_SUM_MAX))
        .contains(&total)
        .then_some(total)
}

fn scaled(rollout: &Rollout, factor: u64) -> Ranges<'_> {
    rollout
        .weights
        .iter()
        .map(|share| (share.variant.as_str(), u64::from(share.weight) * factor))
        .collect()
}
