//! The bucket ranges of a rollout, and how to change them while moving the fewest subjects.

use std::collections::BTreeMap;

/// Consecutive bucket ranges: a variant and a length.
pub type Ranges<'a> = Vec<(&'a str, u64)>;

/// The greatest common divisor.
pub fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// The number of buckets whose variant differs.
pub fn moved(old: &Ranges<'_>, new: &Ranges<'_>) -> u64 {
    let mut rest: Ranges<'_> = new.iter().rev().copied().collect();
    let changed = old.iter().flat_map(|(was, length)| {
        take(&mut rest, *length)
            .into_iter()
            .filter(move |(is, _)| is != was)
    });
    changed.map(|(_, length)| length).sum()
}

/// The shares of `new`, laid out so that only shrinking variants lose buckets of `old`.
/// Both must have the same total. A variant gives up its last buckets, but `rest` its first.
pub fn rebalanced<'a>(old: &Ranges<'a>, new: &Ranges<'a>, rest: Option<&str>) -> Ranges<'a> {
    reassigned(old, new, rest, take)
}

/// As [`rebalanced`], but the subjects that each variant loses join the growing ones in proportion. Otherwise an
/// experiment's next phase would also compare what its earlier variants did to them.
pub fn rebalanced_in_proportion<'a>(
    old: &Ranges<'a>,
    new: &Ranges<'a>,
    rest: Option<&str>,
) -> Ranges<'a> {
    reassigned(old, new, rest, take_in_proportion)
}

/// `fill` removes so many buckets from those that the growing variants are owed.
fn reassigned<'a>(
    old: &Ranges<'a>,
    new: &Ranges<'a>,
    rest: Option<&str>,
    fill: fn(&mut Ranges<'a>, u64) -> Ranges<'a>,
) -> Ranges<'a> {
    let mut owed: BTreeMap<&str, u64> = BTreeMap::new();
    for (variant, length) in new {
        *owed.entry(variant).or_default() += length;
    }
    let (last, first): (Vec<_>, Vec<_>) = (0..old.len()).partition(|at| Some(old[*at].0) == rest);
    let mut kept = vec![0; old.len()];
    for at in first.into_iter().chain(last.into_iter().rev()) {
        let owed = owed.entry(old[at].0).or_default();
        kept[at] = (*owed).min(old[at].1);
        *owed -= kept[at];
    }
    let mut growing: Ranges<'a> = owed.into_iter().rev().collect();
    let mut ranges = Vec::new();
    for ((variant, length), kept) in old.iter().zip(kept) {
        let mut parts = fill(&mut growing, length - kept);
        parts.insert(
            if Some(*variant) == rest {
                parts.len()
            } else {
                0
            },
            (variant, kept),
        );
        ranges.extend(parts);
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

/// Removes `length` buckets from all ranges of a stack, in proportion to their lengths.
fn take_in_proportion<'a>(stack: &mut Ranges<'a>, mut length: u64) -> Ranges<'a> {
    let mut left: u64 = stack.iter().map(|(_, available)| available).sum();
    let mut taken = Vec::new();
    for (variant, available) in stack.iter_mut().rev().filter(|range| range.1 > 0) {
        // Each takes its share of what is left, so the last one takes up the rounding.
        let part = (u128::from(length) * u128::from(*available) / u128::from(left)) as u64;
        taken.push((*variant, part));
        left -= *available;
        *available -= part;
        length -= part;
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
            for best in [rebalanced(&old, &new, None), rebalanced_in_proportion(&old, &new, None)] {
                prop_assert_eq!(shares(&best), shares(&new));
                let surplus = shares(&old).into_iter().zip(shares(&new)).map(|(a, b)| a.saturating_sub(b));
                prop_assert_eq!(moved(&old, &best), surplus.sum::<u64>());
            }
        }
    }
}
