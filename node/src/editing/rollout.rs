//! Changes the percentages of a serve so that the fewest subjects move.

use std::collections::BTreeMap;

use pennon_evaluator::WEIGHT_SUM_MAX;
use pennon_evaluator::ranges::{Ranges, gcd, moved, rebalanced};
use serde_json::{Value, json};

use super::list;

/// Percentages are exact to three decimals.
const PARTS: u64 = 100_000;

/// The ranges that are not empty.
pub(super) fn ranges(serve: &Value) -> Ranges<'_> {
    let weights = list(&serve["rollout"]["weights"]).iter().filter_map(|one| {
        Some((
            one["variant"].as_str()?,
            one["weight"].as_u64()?.min(WEIGHT_SUM_MAX.into()),
        ))
    });
    weights
        .chain(serve["variant"].as_str().map(|variant| (variant, 1)))
        .filter(|range| range.1 > 0)
        .collect()
}

fn total(ranges: &Ranges<'_>) -> u64 {
    ranges.iter().map(|range| range.1).sum()
}

fn scaled<'a>(ranges: &Ranges<'a>, factor: u64) -> Ranges<'a> {
    ranges
        .iter()
        .map(|(variant, length)| (*variant, length * factor))
        .collect()
}

pub(super) fn percentages(serve: &Value) -> BTreeMap<&str, f64> {
    let (ranges, mut all) = (ranges(serve), BTreeMap::new());
    let total = total(&ranges) as f64;
    for (variant, length) in ranges {
        *all.entry(variant).or_default() += length as f64 * 100.0 / total;
    }
    all
}

/// Whether buckets are remainders, so that another total would reassign everyone.
fn has_fixed_total(serve: &Value) -> bool {
    serve["rollout"]["algorithm"]
        .as_str()
        .is_some_and(|name| name.starts_with("unleash"))
}

/// The percentage of subjects whose variant differs between two valid serves.
pub(super) fn moved_percent(before: &Value, after: &Value, flag_salt: &str) -> f64 {
    let hashing = |serve: &Value| {
        [
            ("salt", flag_salt),
            ("bucket_by", "subject_key"),
            ("algorithm", "murmur3-v1"),
        ]
        .map(|(name, default)| {
            serve["rollout"]
                .get(name)
                .cloned()
                .unwrap_or(default.into())
        })
    };
    let (old, new) = (ranges(before), ranges(after));
    let (a, b) = (total(&old), total(&new));
    if hashing(before) == hashing(after) && (a == b || !has_fixed_total(before)) {
        return moved(&scaled(&old, b), &scaled(&new, a)) as f64 * 100.0 / (a * b) as f64;
    }
    let new = percentages(after);
    100.0
        - percentages(before)
            .iter()
            .map(|(variant, share)| share * new.get(variant).unwrap_or(&0.0) / 100.0)
            .sum::<f64>()
}

/// Completes the given percentages. The off variant takes up the difference if it can; else the others do, in proportion.
fn complete<'a>(
    given: &'a Value,
    serve: &'a Value,
    flag: &'a Value,
) -> Result<BTreeMap<&'a str, f64>, String> {
    let known: Vec<&str> = flag["variants"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name.as_str())
        .collect();
    let (mut all, mut others) = (BTreeMap::new(), percentages(serve));
    for (name, percent) in given
        .as_object()
        .ok_or("percentages must map variants to numbers")?
    {
        if !known.contains(&name.as_str()) {
            return Err(format!(
                "unknown variant {name:?}; the flag has {}",
                known.join(", ")
            ));
        }
        let valid = percent
            .as_f64()
            .filter(|percent| *percent == 0.0 || (0.001..=100.0).contains(percent));
        all.insert(
            name.as_str(),
            valid.ok_or_else(|| {
                format!("the percentage of {name} must be 0, or from 0.001 to 100")
            })?,
        );
        others.remove(name.as_str());
    }
    let (rest, had) = (
        100.0 - all.values().sum::<f64>(),
        others.values().sum::<f64>(),
    );
    let unnamed: Vec<_> = known
        .into_iter()
        .filter(|name| !all.contains_key(name))
        .collect();
    let buffer = unnamed
        .iter()
        .find(|name| flag["off_variant"] == **name || unnamed.len() == 1);
    match buffer.map(|name| (*name, rest - had + others.get(name).unwrap_or(&0.0))) {
        _ if rest.abs() < 1e-6 => {}
        Some((name, left)) if left >= 0.0 => all.extend(others.into_iter().chain([(name, left)])),
        _ if rest > 0.0 && had > 0.0 => all.extend(
            others
                .into_iter()
                .map(|(name, share)| (name, share * rest / had)),
        ),
        _ => {
            return Err(format!(
                "the percentages add up to {}, not 100",
                super::describe::rounded(100.0 - rest)
            ));
        }
    }
    Ok(all)
}

/// The serve with new percentages. `salt` is used if it was no rollout yet.
pub(super) fn apply(
    serve: &Value,
    given: &Value,
    flag: &Value,
    salt: Option<String>,
) -> Result<Value, String> {
    let (wanted, off) = (
        complete(given, serve, flag)?,
        flag["off_variant"].as_str().unwrap_or_default(),
    );
    let old = Some(ranges(serve))
        .filter(|old| !old.is_empty())
        .unwrap_or(vec![(off, 1)]);
    // A multiple of the total keeps every boundary.
    let factor = if has_fixed_total(serve) {
        1
    } else {
        (PARTS / gcd(PARTS, total(&old)))
            .min(u64::from(WEIGHT_SUM_MAX) / total(&old))
            .max(1)
    };
    let (old, mut new, mut reached) = (scaled(&old, factor), Ranges::new(), 0.0);
    let step = 100.0 / total(&old) as f64;
    for (variant, percent) in wanted {
        reached += percent;
        let length = ((reached / step).round() as u64).saturating_sub(total(&new));
        if given.get(variant).is_some() && (length as f64 * step - percent).abs() > 0.001 {
            return Err(format!(
                "this rollout uses Unleash's bucketing, so percentages must be multiples of {step}"
            ));
        }
        new.push((variant, length));
    }
    let drift = total(&old) as i64 - total(&new) as i64;
    if let Some(largest) = new.iter_mut().max_by_key(|range| range.1) {
        largest.1 = largest.1.saturating_add_signed(drift);
    }
    // With the rest at the end, ramping down returns to the same subjects.
    let rest = old
        .last()
        .map(|last| last.0)
        .filter(|last| old.len() > 1 || *last == off);
    let new = rebalanced(&old, &new, rest);
    let mut rollout = Value::from(serve["rollout"].as_object().cloned().unwrap_or_default());
    match &new[..] {
        _ if new == old && !rollout["weights"].is_null() => return Ok(serve.clone()),
        [(only, _)] if rollout["weights"].is_null() => return Ok(json!({"variant": only})),
        _ => {}
    }
    if let (Some(salt), Value::Null, Value::Null) = (salt, &rollout["weights"], &rollout["salt"]) {
        rollout["salt"] = salt.into();
    }
    let divisor = if has_fixed_total(serve) {
        1
    } else {
        new.iter()
            .fold(total(&new) / gcd(total(&new), 100), |all, range| {
                gcd(all, range.1)
            })
    };
    let emptied = percentages(serve).into_keys().filter(|name| {
        !rollout["experiment"].is_null() && new.iter().all(|range| range.0 != *name)
    });
    let weights: Value = new
        .iter()
        .copied()
        .chain(emptied.map(|name| (name, 0)))
        .map(|(variant, length)| json!({"variant": variant, "weight": length / divisor}))
        .collect();
    rollout["weights"] = weights;
    // A variant that drops to 0% is not served to subjects without a key either.
    let is_dropped = old.iter().any(|range| rollout["if_missing"] == range.0)
        && new.iter().all(|range| rollout["if_missing"] != range.0);
    if let Some(fields) = rollout.as_object_mut().filter(|_| is_dropped) {
        fields.shift_remove("if_missing");
    }
    Ok(json!({"rollout": rollout}))
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::Scheme;
    use proptest::prelude::*;

    use super::*;

    fn roll(serve: &Value, given: &Value) -> Result<Value, String> {
        apply(
            serve,
            given,
            &json!({"variants": {"a": 1, "b": 2, "off": 0}, "off_variant": "off"}),
            None,
        )
    }

    fn variant(serve: &Value, scheme: Scheme, subject: u32) -> &str {
        let (ranges, mut end) = (ranges(serve), 0);
        let bucket = scheme.bucket("s", &subject.to_string(), total(&ranges) as u32);
        ranges
            .iter()
            .find(|range| {
                end += range.1;
                end > bucket.into()
            })
            .unwrap()
            .0
    }

    #[test]
    fn unnamed_variants_keep_their_share_and_ramping_down_retraces() {
        let mut serve = json!({"variant": "off"});
        for (given, expected) in [
            (json!({"a": 10}), vec![("a", 10), ("off", 90)]),
            (json!({"a": 100}), vec![("a", 100)]),
            (json!({"a": 10}), vec![("a", 10), ("off", 90)]),
            (json!({"b": 10}), vec![("a", 10), ("b", 10), ("off", 80)]),
            (
                json!({"a": 20}),
                vec![("a", 10), ("b", 10), ("a", 10), ("off", 70)],
            ),
            (json!({"a": 10}), vec![("a", 10), ("b", 10), ("off", 80)]),
        ] {
            serve = roll(&serve, &given).unwrap();
            assert_eq!(ranges(&serve), expected);
        }
        for bad in [
            json!({"c": 1}),
            json!({"a": -1}),
            json!({"a": 60, "b": 50}),
            json!({"a": 1, "b": 1, "off": 1}),
            json!([]),
        ] {
            assert!(roll(&serve, &bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn any_series_of_rollouts_moves_the_minimum(
            scheme in prop::sample::select(Scheme::ALL),
            weight in prop_oneof![1..10_u64, 1..2_000_000_000_u64],
            steps in prop::collection::vec((0..=1_000_u32, 0..=1_000_u32), 1..8),
        ) {
            check_series(scheme, weight, steps);
        }
    }

    fn check_series((scheme, name): (Scheme, &str), weight: u64, steps: Vec<(u32, u32)>) {
        let weight = if name.starts_with("unleash") {
            998
        } else {
            weight
        };
        let weights = json!([{"variant": "b", "weight": 2}, {"variant": "a", "weight": weight}]);
        let mut before = json!({"rollout": {"algorithm": name, "weights": weights}});
        for (x, y) in steps {
            let wanted = [
                ("a", x.min(y)),
                ("b", x.abs_diff(y)),
                ("off", 1_000 - x.max(y)),
            ]
            .map(|(name, share)| (name, f64::from(share) / 10.0));
            let after = roll(&before, &Value::from_iter(wanted)).unwrap();
            let share = |serve, name: &str| percentages(serve).get(name).copied().unwrap_or(0.0);
            let growth = |name: &str| share(&after, name) - share(&before, name);
            assert!(
                wanted
                    .iter()
                    .all(|(name, percent)| (share(&after, name) - percent).abs() < 1e-4)
            );
            let least: f64 = wanted.iter().map(|(name, _)| growth(name).max(0.0)).sum();
            assert!((moved_percent(&before, &after, "s") - least).abs() < 1e-6);
            for subject in 0..100 {
                let (was, is) = (
                    variant(&before, scheme, subject),
                    variant(&after, scheme, subject),
                );
                assert!(
                    was == is || growth(was) < 0.0 && growth(is) > 0.0,
                    "{before} to {after}"
                );
            }
            before = after;
        }
    }
}
