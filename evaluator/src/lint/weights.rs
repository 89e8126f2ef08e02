//! Finds weight changes that move more subjects than the new percentages require.

use std::collections::BTreeMap;

use super::{Warnings, rollout_pointer, rollouts};
use crate::{FlagConfig, Rollout, TargetingPolicy, WEIGHT_SUM_MAX};

/// Consecutive bucket ranges: a variant and a length.
type Ranges<'a> = Vec<(&'a str, u64)>;

pub(super) fn check(
    config: &FlagConfig,
    before: &TargetingPolicy,
    after: &TargetingPolicy,
    warnings: &mut Warnings,
) {
    for (rule, new) in rollouts(after) {
        let is_same_rule = |old: Option<usize>| match old.zip(rule) {
            None => old == rule,
            Some((old, new)) => {
                let (old, new) = (&before.rules[old], &after.rules[new]);
                old.id == new.id && (old.id.is_some() || old.when == new.when)
            }
        };
        let candidates = rollouts(before).filter(|(old, _)| is_same_rule(*old));
        let Some((_, old)) = candidates.min_by_key(|(at, old)| (*old != new, *at != rule)) else {
            continue;
        };
        // A new salt or attribute is a deliberate reshuffle.
        let [old_salt, new_salt] = [old, new].map(|one| one.salt.as_ref().unwrap_or(&config.salt));
        if (old_salt, &old.bucket_by) == (new_salt, &new.bucket_by)
            && let Some(message) = compare(old, new)
        {
            warnings.add(
                "needless-reassignment",
                rollout_pointer(rule) + "/weights",
                message,
            );
        }
    }
}

fn compare(old: &Rollout, new: &Rollout) -> Option<String> {
    let (old_total, new_total) = (total(old)?, total(new)?);
    let common = old_total / gcd(old_total, new_total) * new_total;
    let (old, new) = (
        scaled(old, common / old_total),
        scaled(new, common / new_total),
    );
    let best = rebalanced(&old, &new);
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

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

fn scaled(rollout: &Rollout, factor: u64) -> Ranges<'_> {
    rollout
        .weights
        .iter()
        .map(|share| (share.variant.as_str(), u64::from(share.weight) * factor))
        .collect()
}

/// The number of buckets whose variant differs.
fn moved(old: &Ranges<'_>, new: &Ranges<'_>) -> u64 {
    let mut rest: Ranges<'_> = new.iter().rev().copied().collect();
    let changed = old.iter().flat_map(|(was, length)| {
        take(&mut rest, *length)
            .into_iter()
            .filter(move |(is, _)| is != was)
    });
    changed.map(|(_, length)| length).sum()
}

/// The shares of `new`, laid out so that only shrinking variants lose buckets of `old`.
fn rebalanced<'a>(old: &Ranges<'a>, new: &Ranges<'a>) -> Ranges<'a> {
    let mut owed: BTreeMap<&str, u64> = BTreeMap::new();
    for (variant, length) in new {
        *owed.entry(variant).or_default() += length;
    }
    let keep = |(variant, length): &(&'a str, u64)| {
        let owed = owed.entry(variant).or_default();
        let kept = (*owed).min(*length);
        *owed -= kept;
        kept
    };
    let kept: Vec<u64> = old.iter().map(keep).collect();
    let mut growing: Ranges<'a> = owed.into_iter().rev().collect();
    let mut ranges = Vec::new();
    for ((variant, length), kept) in old.iter().zip(kept) {
        ranges.push((*variant, kept));
        ranges.extend(take(&mut growing, length - kept));
    }
    ranges.retain(|(_, length)| *length > 0);
    let runs = ranges.chunk_by(|a, b| a.0 == b.0);
    runs.map(|run| (run[0].0, run.iter().map(|(_, length)| length).sum()))
        .collect()
}

/// Removes `length` buckets from the end of a stack of ranges.
fn take<'a>(stack: &mut Ranges<'a>, mut length: u64) -> Ranges<'a> {
    let mut taken = Vec::new();
    while length > 0
        && let Some((variant, available)) = stack.pop()
    {
        let part = available.min(length);
        taken.push((variant, part));
        length -= part;
        if part < available {
            stack.push((variant, available - part));
        }
    }
    taken
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rebalancing_gives_the_new_shares_and_moves_only_the_surplus(
            pairs in prop::collection::vec((0..4_usize, 0..4_usize, 0..20_u64), 1..8)
        ) {
            let names = ["a", "b", "c", "d"];
            let old: Ranges<'_> = pairs.iter().map(|p| (names[p.0], p.2)).collect();
            let new: Ranges<'_> = pairs.iter().rev().map(|p| (names[p.1], p.2)).collect();
            let shares = |ranges: &Ranges<'_>| {
                names.map(|name| ranges.iter().filter(|r| r.0 == name).map(|r| r.1).sum::<u64>())
            };
            let best = rebalanced(&old, &new);
            prop_assert_eq!(shares(&best), shares(&new));
            let surplus = shares(&old).into_iter().zip(shares(&new)).map(|(a, b)| a.saturating_sub(b));
            prop_assert_eq!(moved(&old, &best), surplus.sum::<u64>());
        }
    }
}
