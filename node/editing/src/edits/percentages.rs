//! Changes the percentages of a serve so that the fewest subjects move.

use std::collections::{BTreeMap, BTreeSet};

use pennon_evaluator::document::{Flag, Rollout, Serve};
use pennon_evaluator::ranges::{Ranges, gcd, rebalanced, rebalanced_in_proportion};
use pennon_evaluator::{SUBJECT_KEY, WEIGHT_SUM_MAX};

use super::{EditError, invalid};
use crate::present::words::{meant, rounded};
use crate::reassignment::{scaled, total};

/// Percentages are exact to three decimals.
const PARTS: u64 = 100_000;

/// The percentages that a user asks for.
#[derive(Clone, Debug, Default)]
pub struct Split {
    /// By variant. The others take up the difference to 100%.
    pub percentages: BTreeMap<String, f64>,
    /// Another attribute to hash.
    pub bucket_by: Option<String>,
}

/// The salts for those new splits in the policy of flag `key` that take no buckets from another.
pub(super) fn salts(key: &str, taken: BTreeSet<String>) -> impl Iterator<Item = String> {
    let all = (1..).map(move |n| format!("{key:.240}#{n}#"));
    all.filter(move |salt| !taken.contains(salt))
}

impl Split {
    /// The serve with these percentages. `salt` is used if it was no rollout yet.
    pub(super) fn apply(
        &self,
        before: &Serve,
        flag: &Flag,
        salt: Option<String>,
    ) -> Result<Serve, EditError> {
        let mut settings = before.rollout().cloned().unwrap_or_default();
        if let Some(attribute) = &self.bucket_by {
            settings.bucketing.bucket_by =
                Vec::from_iter((attribute != SUBJECT_KEY).then(|| attribute.clone()));
        }
        match (
            self.percentages.is_empty() && self.bucket_by.is_some(),
            before.variant(),
        ) {
            (false, _) => self.lay_out(before, settings, flag, salt),
            (true, None) => Ok(settings.into()),
            (true, Some(variant)) => Err(invalid(format!(
                "all its subjects get {variant}, so there is nothing to bucket; give percentages too"
            ))),
        }
    }

    /// The same with a percentage for each variant that would have one in `serve`.
    pub(super) fn completed(self, serve: &Serve, flag: &Flag) -> Result<Self, EditError> {
        if self.percentages.is_empty() {
            return Ok(self);
        }
        let mut percentages = BTreeMap::new();
        for (name, percent) in self.complete(serve, flag)? {
            percentages.insert(name.to_owned(), percent);
        }
        Ok(Self {
            percentages,
            ..self
        })
    }

    /// As [`Split::apply`]. Everything but the weights is taken from `rollout`.
    pub(super) fn lay_out(
        &self,
        before: &Serve,
        mut rollout: Rollout,
        flag: &Flag,
        salt: Option<String>,
    ) -> Result<Serve, EditError> {
        let off = flag.control_variant();
        let has_fixed_total = rollout.bucketing.has_fixed_total();
        let old = Some(before.ranges())
            .filter(|old| !old.is_empty())
            .unwrap_or(vec![(off, 1)]);
        // A multiple of the total keeps every boundary.
        let factor = match has_fixed_total {
            true => 1,
            false => (PARTS / gcd(PARTS, total(&old)))
                .min(u64::from(WEIGHT_SUM_MAX) / total(&old))
                .max(1),
        };
        let old = scaled(&old, factor);
        let percentages = self.complete(before, flag)?;
        let wanted = self.buckets(percentages, total(&old))?;
        // With the rest at the end, ramping down returns to the same subjects.
        let is_named = |variant| {
            self.percentages
                .keys()
                .any(|one| meant(flag, one) == variant)
        };
        let rest = old
            .last()
            .map(|last| last.0)
            .filter(|last| old.len() > 1 || flag.is_off(last) || !is_named(*last));
        let mut new = match rollout.experiment {
            Some(_) => rebalanced_in_proportion(&old, &wanted, rest),
            None => rebalanced(&old, &wanted, rest),
        };
        match (before.rollout(), &new[..]) {
            (Some(same), _) if new == old => {
                rollout.weights.clone_from(&same.weights);
                return Ok(rollout.into());
            }
            (Some(_), _) => {}
            // Only a split can keep an attribute for the next percentage.
            (None, [(only, _)]) if rollout.bucketing.bucket_by.is_empty() => {
                return Ok(Serve::Variant((*only).into()));
            }
            (None, _) => rollout.bucketing.salt = rollout.bucketing.salt.or(salt),
        }
        let is_dropped =
            |name: &str| old.iter().any(|one| one.0 == name) && new.iter().all(|one| one.0 != name);
        // A variant that drops to 0% is not served to subjects without a key either.
        rollout.if_missing.take_if(|name| is_dropped(name));
        if rollout.experiment.is_some() {
            let emptied = Vec::from_iter(
                before
                    .percentages()
                    .into_keys()
                    .filter(|name| is_dropped(name)),
            );
            new.extend(emptied.into_iter().map(|name| (name, 0)));
        }
        let divisor = match has_fixed_total {
            true => 1,
            false => new
                .iter()
                .fold(total(&new) / gcd(total(&new), 100), |all, range| {
                    gcd(all, range.1)
                }),
        };
        let weights = new
            .iter()
            .map(|(variant, length)| (*variant, (length / divisor) as u32));
        rollout.weights = Rollout::new(weights).weights;
        Ok(rollout.into())
    }

    /// The number of buckets for each percentage.
    fn buckets<'a>(
        &self,
        percentages: BTreeMap<&'a str, f64>,
        count: u64,
    ) -> Result<Ranges<'a>, EditError> {
        let step = 100.0 / count as f64;
        let mut ranges = Ranges::new();
        let mut reached = 0.0;
        for (variant, percent) in percentages {
            reached += percent;
            let length = ((reached / step).round() as u64).saturating_sub(total(&ranges));
            if self.percentages.contains_key(variant)
                && (length as f64 * step - percent).abs() > 0.001
            {
                return Err(invalid(format!(
                    "this rollout uses Unleash's bucketing, so percentages must be multiples \
                     of {step}"
                )));
            }
            ranges.push((variant, length));
        }
        let drift = count as i64 - total(&ranges) as i64;
        if let Some(largest) = ranges.iter_mut().max_by_key(|range| range.1) {
            largest.1 = largest.1.saturating_add_signed(drift);
        }
        Ok(ranges)
    }

    /// All percentages. The off variant takes the difference if it has a share, and otherwise the unnamed variants that
    /// have one do, in proportion. So nobody loses a variant that the edit does not name while another could take them.
    fn complete<'a>(
        &'a self,
        serve: &'a Serve,
        flag: &'a Flag,
    ) -> Result<BTreeMap<&'a str, f64>, EditError> {
        let mut all = BTreeMap::new();
        let mut others = serve.percentages();
        let known = Vec::from_iter(flag.variants.keys().map(String::as_str));
        for (name, &percent) in &self.percentages {
            let name = meant(flag, name);
            if !flag.variants.contains_key(name) {
                let known = known.join(", ");
                return Err(invalid(format!(
                    "unknown variant {name:?}; the flag has {known}"
                )));
            }
            if percent != 0.0 && !(0.001..=100.0).contains(&percent) {
                return Err(invalid(format!(
                    "the percentage of {name} must be 0, or from 0.001 to 100"
                )));
            }
            if all.insert(name, percent).is_some() {
                return Err(invalid(format!("variant {name} has two percentages")));
            }
            others.remove(name);
        }
        let rest = 100.0 - all.values().sum::<f64>();
        if rest.abs() < 1e-6 {
            return Ok(all);
        }
        let wrong_sum = || {
            let sum = rounded(100.0 - rest);
            invalid(format!("the percentages add up to {sum}, not 100"))
        };
        if rest < 0.0 {
            return Err(wrong_sum());
        }
        let had = others.values().sum::<f64>();
        // In an experiment the off variant is the control, which must stay comparable with the others.
        let is_experiment = serve.rollout().is_some_and(|one| one.experiment.is_some());
        let off = others.iter_mut().find(|(name, _)| flag.is_off(name));
        if let Some((_, share)) = off.filter(|_| !is_experiment)
            && *share + rest - had >= 0.0
        {
            *share += rest - had;
            all.extend(others);
            return Ok(all);
        }
        if had > 0.0 {
            let scaled = |(name, share)| (name, share * rest / had);
            all.extend(others.into_iter().map(scaled));
            return Ok(all);
        }
        // Nobody is moved to the caller's default: with `true` in the code, that would not take the feature from them.
        let mut unnamed = known;
        unnamed.retain(|name| !all.contains_key(name) && !flag.is_caller_default(name));
        let taker = match unnamed[..] {
            [] => return Err(wrong_sum()),
            [only] => Some(only),
            _ => unnamed.iter().copied().find(|name| flag.is_off(name)),
        };
        let taker = taker.ok_or_else(|| {
            invalid(format!(
                "no variant is given for the other {}%; add a percentage for one of: {}",
                rounded(rest),
                unnamed.join(", ")
            ))
        })?;
        all.insert(taker, rest);
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use pennon_evaluator::Scheme;
    use pennon_evaluator::document::Document;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::reassignment::moved_percent;

    fn roll(serve: &Serve, given: &Value) -> Result<Serve, EditError> {
        let flag =
            json!({"type": "number", "variants": {"a": 1, "b": 2, "off": 0}, "off_variant": "off"});
        let split = Split {
            percentages: serde_json::from_value(given.clone()).map_err(invalid)?,
            bucket_by: None,
        };
        split.apply(serve, &Flag::from_json(&flag)?, None)
    }

    fn variant(serve: &Serve, scheme: Scheme, subject: u32) -> &str {
        let (ranges, mut end) = (serve.ranges(), 0);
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
        let mut serve = Serve::Variant("off".into());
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
            assert_eq!(serve.ranges(), expected);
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

    #[test]
    fn the_off_variant_takes_the_difference_only_if_it_has_a_share_or_nothing_else_is_left() {
        let split = |weights: &[(&str, u32)]| Serve::from(Rollout::new(weights.iter().copied()));
        for (before, given, expected) in [
            (
                vec![("a", 1)],
                json!({"b": 10}),
                json!({"a": 90., "b": 10.}),
            ),
            (
                vec![("b", 1), ("a", 9)],
                json!({"b": 0}),
                json!({"a": 100.}),
            ),
            (
                vec![("a", 1), ("b", 1)],
                json!({"b": 40}),
                json!({"a": 60., "b": 40.}),
            ),
            (
                vec![("a", 1)],
                json!({"a": 10}),
                json!({"a": 10., "off": 90.}),
            ),
            (
                vec![("a", 1), ("off", 1)],
                json!({"b": 10}),
                json!({"a": 50., "b": 10., "off": 40.}),
            ),
        ] {
            let after = roll(&split(&before), &given).unwrap();
            assert_eq!(
                json!(after.percentages()),
                expected,
                "{given} on {before:?}"
            );
        }
    }

    #[test]
    fn nobody_is_moved_to_the_callers_default() {
        let boolean = json!({"on": true, "off": false, "code": null});
        let letters = json!({"a": 1, "b": 2, "c": 3, "code": null});
        let fixed = |name: &str| Serve::Variant(name.into());
        let thirds = Serve::from(Rollout::new([("a", 34), ("b", 33), ("c", 33)]));
        for (variants, before, given, expected) in [
            (
                &boolean,
                fixed("on"),
                json!({"on": 50}),
                Some(vec![("on", 50), ("off", 50)]),
            ),
            (
                &boolean,
                fixed("off"),
                json!({"on": 10}),
                Some(vec![("on", 10), ("off", 90)]),
            ),
            (
                &boolean,
                fixed("code"),
                json!({"on": 10}),
                Some(vec![("on", 10), ("code", 90)]),
            ),
            (
                &letters,
                fixed("c"),
                json!({"a": 20}),
                Some(vec![("a", 20), ("c", 80)]),
            ),
            (
                &letters,
                thirds,
                json!({"a": 20}),
                Some(vec![("a", 20), ("b", 7), ("c", 7), ("b", 33), ("c", 33)]),
            ),
            (&letters, fixed("a"), json!({"a": 20}), None),
        ] {
            let flag = json!({"type": "json", "variants": variants, "off_variant": "code"});
            let split = Split {
                percentages: serde_json::from_value(given.clone()).unwrap(),
                bucket_by: None,
            };
            let after = split
                .apply(&before, &Flag::from_json(&flag).unwrap(), None)
                .ok();
            assert_eq!(
                after.as_ref().map(Serve::ranges),
                expected,
                "{given} on {before:?}"
            );
        }
    }

    #[test]
    fn in_an_experiment_the_subjects_of_a_dropped_variant_join_the_others_in_proportion() {
        let variants = json!({"a": 1, "b": 2, "c": 3, "d": 4});
        let flag = json!({"type": "number", "variants": variants, "off_variant": "a"});
        let weights = ["a", "b", "c", "d"].map(|name| json!({"variant": name, "weight": 1}));
        let before = json!({"rollout": {"weights": weights, "experiment": {"key": "x"}}});
        let before = Serve::from_json(&before).unwrap();
        let flag = Flag::from_json(&flag).unwrap();
        let [a, b, c] = ["a", "b", "c"].map(|name| move |length| (name, length));
        for (given, expected) in [
            (
                json!({"a": 65, "b": 35}),
                vec![a(25), b(25), a(20), b(5), a(20), b(5)],
            ),
            (
                json!({"a": 50, "b": 50}),
                vec![a(50), b(50), a(25), b(25), a(25), b(25)],
            ),
            (
                json!({"a": 33, "b": 33, "c": 33, "d": 1}),
                vec![a(25), b(25), c(25), a(8), b(8), c(8), ("d", 1)],
            ),
        ] {
            let split = Split {
                percentages: serde_json::from_value(given).unwrap(),
                bucket_by: None,
            };
            let after = split.apply(&before, &flag, None).unwrap();
            let mut ranges = after.ranges();
            ranges.retain(|(_, length)| *length > 0);
            assert_eq!(ranges, expected);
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
        let before = json!({"rollout": {"algorithm": name, "weights": weights}});
        let mut before = Serve::from_json(&before).unwrap();
        for (x, y) in steps {
            let wanted = [
                ("a", x.min(y)),
                ("b", x.abs_diff(y)),
                ("off", 1_000 - x.max(y)),
            ]
            .map(|(name, share)| (name, f64::from(share) / 10.0));
            let after = roll(&before, &Value::from_iter(wanted)).unwrap();
            let share =
                |serve: &Serve, name: &str| serve.percentages().get(name).copied().unwrap_or(0.0);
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
                    "{before:?} to {after:?}"
                );
            }
            before = after;
        }
    }
}
