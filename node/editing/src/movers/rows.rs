//! Puts the groups that move into words, losses first.

use std::collections::{BTreeMap, BTreeSet};

use pennon_client::api::MovedGroup;
use pennon_evaluator::SUBJECT_KEY;
use serde_json::Value;

use super::candidates::LISTED_MAX;
use super::comparison::{Comparison, Group, Place, Served, TestSubject};
use super::example::Example;
use super::{counts, search};
use crate::present::words;

/// More are shown only if they go in another direction.
const ROWS_MAX: usize = 8;
const DIRECTIONS_MAX: usize = 30;
pub(super) const TARGET: &str = "individual target";
const SAMPLE_SIZES: [u64; 2] = [200, 4_000];

/// In the order in which they are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    Loss,
    Switch,
    Gain,
    /// Between the default in the code and a variant without the feature, which are usually the same.
    Neutral,
}

/// The rows of the most general groups.
pub(super) fn of<'a>(
    comparison: &Comparison<'a>,
    found: BTreeMap<Group<'a>, TestSubject<'a>>,
    evaluations_max: u64,
) -> Vec<MovedGroup> {
    let mut found = Vec::from_iter(found);
    let order = |(group, subject): &(Group<'a>, TestSubject<'a>)| {
        (direction(comparison, group), search::size(subject))
    };
    found.sort_by_key(order);
    let mut seen = BTreeSet::new();
    let (mut shown, rest): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|(group, _)| seen.insert(group.map(|side| side.variant)));
    shown.truncate(DIRECTIONS_MAX);
    shown.extend(rest.into_iter().take(ROWS_MAX.saturating_sub(shown.len())));
    shown.sort_by_key(order);

    let each =
        evaluations_max.saturating_sub(comparison.evaluations.get()) / shown.len().max(1) as u64;
    let rows = shown.into_iter().map(|(group, subject)| {
        row(
            comparison,
            &group,
            &Example::of(comparison, &group, subject, evaluations_max),
            each,
        )
    });
    rows.collect()
}

fn boolean(comparison: &Comparison<'_>, side: usize, served: &Served<'_>) -> Option<bool> {
    comparison.flags[side]
        .as_ref()?
        .variants
        .get(served.variant?)?
        .as_bool()
}

pub(super) fn direction(comparison: &Comparison<'_>, group: &Group<'_>) -> Direction {
    let has_feature = [0, 1].map(|side| {
        let is_treated = group[side].variant? != comparison.flags[side].as_ref()?.off_variant;
        Some(boolean(comparison, side, &group[side]).unwrap_or(is_treated))
    });
    match has_feature {
        [Some(true), None | Some(false)] => Direction::Loss,
        [None | Some(false), Some(true)] => Direction::Gain,
        [Some(_), Some(_)] => Direction::Switch,
        _ => Direction::Neutral,
    }
}

fn row<'a>(
    comparison: &Comparison<'a>,
    group: &Group<'a>,
    example: &Example<'a>,
    evaluations_max: u64,
) -> MovedGroup {
    let direction = direction(comparison, group);
    let size = size(comparison, group, &example.subject, evaluations_max);
    build!(MovedGroup {
        direction: match direction {
            Direction::Loss => "loss",
            Direction::Gain => "gain",
            Direction::Switch | Direction::Neutral => "other",
        }
        .into(),
        before: group[0].variant.map(Into::into),
        after: group[1].variant.map(Into::into),
        change: change(comparison, group),
        percent: size.percent,
        share: size.text,
        was: place(comparison, 0, &group[0]),
        now: place(comparison, 1, &group[1]),
        example: example_in_words(example),
        subject: example.subject.request()
    })
}

fn change(comparison: &Comparison<'_>, group: &Group<'_>) -> String {
    let [old, new] = [0, 1].map(|side| match group[side].variant {
        Some(name) => words::name(words::label(comparison.flags[side].as_ref(), name)),
        None => "default in code".into(),
    });
    match [0, 1].map(|side| boolean(comparison, side, &group[side])) {
        [Some(true), Some(false)] => "lose it".into(),
        [None | Some(false), Some(true)] => "gain it".into(),
        _ if let [Some(name), Some(same)] = group.map(|side| side.variant)
            && name == same =>
        {
            let values = comparison
                .flags
                .iter()
                .flatten()
                .map(|flag| flag.variants[name].to_string());
            match Vec::from_iter(values).join(" → ") {
                values if values.len() <= 40 => format!("{new}: {values}"),
                _ => format!("new value of {new}"),
            }
        }
        _ => format!("{old} → {new}"),
    }
}

/// How large a group is.
pub(super) struct GroupSize {
    /// Of the subjects with the example's attributes. A list of keys has none.
    pub(super) percent: Option<f64>,
    pub(super) text: String,
    /// Its subject keys, if it consists of listed ones.
    pub(super) keys: BTreeSet<String>,
}

pub(super) fn size<'a>(
    comparison: &Comparison<'a>,
    group: &Group<'a>,
    subject: &TestSubject<'a>,
    evaluations_max: u64,
) -> GroupSize {
    let tries_max = evaluations_max.clamp(SAMPLE_SIZES[0], 2 * LISTED_MAX as u64);
    let count = match counts::of(comparison, group, subject, tries_max as usize) {
        Some(count) if count.attribute == SUBJECT_KEY => {
            return GroupSize {
                percent: None,
                text: count.text,
                keys: count.values,
            };
        }
        count => count,
    };
    let sample_size = evaluations_max.clamp(SAMPLE_SIZES[0], SAMPLE_SIZES[1]) as u32;
    let (percent, share) = share(comparison, group, subject, sample_size);
    let is_bucketed = |attribute| {
        comparison
            .plain_subject(0)
            .attributes
            .contains_key(attribute)
    };
    let text = match count {
        None => share,
        // If the split hashes that attribute, the count has only the values in the right buckets.
        Some(count) if percent >= 100.0 || is_bucketed(count.attribute) => count.text,
        Some(count) => format!("{share}, for {}", count.text),
    };
    GroupSize {
        percent: Some(percent),
        text,
        keys: BTreeSet::new(),
    }
}

fn share<'a>(
    comparison: &Comparison<'a>,
    group: &Group<'a>,
    subject: &TestSubject<'a>,
    sample_size: u32,
) -> (f64, String) {
    let shares = comparison.shares(subject, sample_size);
    let in_words = |fraction: f64| match words::rounded(fraction * 100.0) {
        100.0.. if group.iter().any(|side| side.place == Place::Target) => "all targeted".into(),
        100.0.. => "all".into(),
        percent if !shares.is_sampled && percent > 0.0 => format!("{percent}%"),
        ..1.0 => "under 1%".into(),
        percent => format!("about {:.0}%", percent.min(99.0)),
    };
    let fraction = shares.groups.get(group).copied().unwrap_or(0.0);
    let had: f64 = shares
        .groups
        .iter()
        .filter(|(other, _)| other[0] == group[0])
        .map(|(_, share)| share)
        .sum();
    let mut text: String = in_words(fraction);
    if direction(comparison, group) == Direction::Loss && fraction > 0.0 && had < 1.0 - 1e-6 {
        let whom = if fraction / had > 1.0 - 1e-6 {
            ""
        } else {
            " of those"
        };
        text += &format!(" ({}{whom} here who have it)", in_words(fraction / had));
    }
    (words::rounded(fraction * 100.0), text)
}

pub(super) fn place(comparison: &Comparison<'_>, side: usize, served: &Served<'_>) -> String {
    let Some(policy) = comparison.policy(side) else {
        return if served.place == Place::Off {
            "flag off"
        } else {
            "no policy"
        }
        .into();
    };
    let text = match served.place {
        Place::NotFound => "archived".into(),
        Place::Off => "flag off".into(),
        Place::Prerequisite => {
            let flags = Vec::from_iter(policy.prerequisites.iter().map(|one| one.flag.as_str()));
            format!("prerequisite {} not met", flags.join(" or "))
        }
        Place::PartlyOff(index) => {
            let audience = comparison.partly_off_audience(side, index);
            format!("kill switch where {}", audience.unwrap_or_default())
        }
        Place::Target => TARGET.into(),
        Place::Rule(index) => crate::present::sentence::audience(&policy.rules[index], index),
        Place::Default => "default".into(),
    };
    match comparison.split(side, served.place) {
        Some(split) if served.is_unbucketed => format!(
            "{text}, without {}",
            words::name(split.bucketing.attribute())
        ),
        _ => text,
    }
}

pub(super) fn example_in_words(Example { subject, lacking }: &Example<'_>) -> String {
    // Any other key is invented, and only puts the subject into a bucket.
    let needs_key = subject.attributes.contains_key(SUBJECT_KEY);
    let key = needs_key.then(|| ("key", Value::from(subject.key())));
    let pairs = key
        .into_iter()
        .chain(subject.values())
        .map(|(name, value)| format!("{}={}", words::name(name), words::value(&value)));
    let mut parts = vec![Vec::from_iter(pairs).join(" ")];
    parts.extend(
        lacking
            .iter()
            .map(|name| format!("no {}", words::name(name))),
    );
    parts.retain(|part| !part.is_empty());
    if parts.is_empty() {
        "no attributes".into()
    } else {
        parts.join(", ")
    }
}
